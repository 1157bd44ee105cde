"""Random programs for the gateway. Each read is also sent to the bucket, whose response is the right one.

Outside changes happen between the queries of a program. Evictions and expiry also happen between the reads of a query.
"""

import dataclasses
import random
import time
from collections.abc import Callable, Mapping

from conftest import eventually
from s3.gateway import Endpoint, listed
from stores.cluster import Cluster
from stores.s3 import ACCESS_KEY, SECRET_KEY, Bucket

KEYS = ["one", "table/a/0", "table/a/1", "table/b/0"]
# Few lengths, so that many overwrites keep the size. The larger ones have several pieces, which are cached separately.
LENGTHS = [100, 300_000, 700_000, 700_000]
RANGE_BYTES = 20
OPENINGS = ["listing", "head", "first", "last", "suffix"]
NO_LOAD = "-Dgoosefs.user.file.metadata.load.type=NEVER"


def await_next_second(since: float) -> None:
    """Waits until the master's store requests from before `since` are too old to replace the check of a version."""
    eventually(lambda: time.monotonic() > since + 1)


@dataclasses.dataclass(frozen=True)
class Outcome:
    status: int
    etag: str | None = None
    # The length, or the range with the object's length.
    extent: str | None = None
    body: bytes = dataclasses.field(default=b"", repr=False)


@dataclasses.dataclass(frozen=True)
class Finding:
    """A difference from the bucket."""

    what: str
    # Whether one query got content of two versions.
    mixes_versions: bool = False


class Program:
    """The steps of one run. `findings` collects the differences."""

    def __init__(self, cluster: Cluster, gateway: Endpoint, bucket: Bucket, seed: int) -> None:
        self.findings: list[Finding] = []
        self._rng = random.Random(seed)
        self._cluster = cluster
        self._gateway = gateway
        self._s3 = gateway.client()
        self._bucket = bucket
        self._store = Endpoint(bucket.server.port, ACCESS_KEY, SECRET_KEY)
        # The time of the last outside change of each key that no request has had to find yet.
        self._changed_at: dict[str, float] = {}
        # The versions of those keys that the gateway may still serve. None stands for a missing object.
        self._outdated: dict[str, list[bytes | None]] = {}
        self._contents: dict[str, bytes | None] = {key: self._content() for key in KEYS}
        bucket.put_many(self._contents)

    def run(self, step_count: int) -> None:
        weights: dict[Callable[[str], None], int] = {
            self._query: 5,
            self._query_around_overwrite: 5,
            self._whole_read: 2,
            self._conditional_read: 3,
            self._write: 2,
            self._conditional_write: 1,
            self._copy: 1,
            self._outside_overwrite: 2,
            self._outside_delete: 1,
            self._evict: 2,
            self._expire: 1,
        }
        for step in self._rng.choices(list(weights), list(weights.values()), k=step_count):
            step(self._rng.choice(KEYS))
        if self._bucket.contents() != {key: data for key, data in self._contents.items() if data is not None}:
            self.findings.append(Finding("the bucket does not hold the last write of each key"))

    def _query(self, key: str, opening: str | None = None) -> None:
        """Opens an object as some engine does, and reads parts of it."""
        length = len(self._contents[key] or bytes(LENGTHS[0]))
        opening = opening or self._rng.choice(OPENINGS)
        if opening != "listing" and key in self._changed_at:
            await_next_second(self._changed_at[key])
        # A client knows where the last bytes are only if the length has stayed the same.
        if opening == "last" and any(len(old or b"") != length for old in self._outdated.get(key, [])):
            opening = "suffix"
        ranges = {"first": f"0-{RANGE_BYTES}", "last": f"{length - RANGE_BYTES}-", "suffix": f"-{RANGE_BYTES}"}
        outcomes = []
        if opening == "listing":
            self._list()
        elif opening == "head":
            self._compare("HEAD", key, {})
        else:
            outcomes.append(self._compare("GET", key, {"Range": f"bytes={ranges[opening]}"}))
        self._settle(key)
        for _ in range(3):
            if self._rng.random() < 0.1:
                self._rng.choice([self._evict, self._expire])(key)
            start = self._rng.randrange(1, length - RANGE_BYTES - 1)
            outcomes.append(self._compare("GET", key, {"Range": f"bytes={start}-{start + RANGE_BYTES}"}))
        if len({outcome.etag for outcome in outcomes if outcome.body}) > 1:
            self.findings.append(Finding(f"a query of {key} that began with {opening} got {outcomes}", True))

    def _query_around_overwrite(self, key: str) -> None:
        opening = self._rng.choice(OPENINGS)
        self._query(key, opening)
        self._outside_overwrite(key)
        self._query(key, opening)

    def _whole_read(self, key: str) -> None:
        if key not in self._outdated:
            self._compare("GET", key, {})
            return
        outcome = send(self._gateway, "GET", f"/data/{key}", {})
        content = None if outcome.status == 404 else outcome.body
        if content not in [*self._outdated[key], self._contents[key]]:
            self.findings.append(Finding(f"GET {key} returned {outcome}, which is none of its versions"))

    def _conditional_read(self, key: str) -> None:
        etag = self._etag(key)
        if etag is None:
            return
        conditions = [{"If-Match": etag}, {"If-Match": '"another"'}]
        if key not in self._outdated:
            conditions += [{"If-None-Match": etag}, {"If-None-Match": '"another"'}]
        # A duration also applies to the absence of a name.
        elif None in self._outdated[key]:
            await_next_second(self._changed_at[key])
        part = self._rng.choice([{}, {"Range": "bytes=-9"}, {"Range": "bytes=5-9"}])
        self._compare("GET", key, self._rng.choice(conditions) | part)

    def _write(self, key: str) -> None:
        self._put(key, {}, 200)

    def _conditional_write(self, key: str) -> None:
        etag = self._etag(key)
        if etag and self._rng.random() < 0.5:
            self._put(key, {"If-Match": etag}, 200)
        else:
            self._put(key, {"If-None-Match": "*"}, 412 if etag else 200)

    def _copy(self, key: str) -> None:
        source = self._rng.choice([other for other in KEYS if other != key])
        status = self._gateway.request("PUT", f"/data/{key}", headers={"x-amz-copy-source": f"data/{source}"}).status
        content = self._contents[source]
        self._record_write(key, content, status, 404 if content is None else 200)

    def _outside_overwrite(self, key: str) -> None:
        content = self._content()
        self._bucket.put(key, content)
        self._record_outside_change(key, content)

    def _outside_delete(self, key: str) -> None:
        self._bucket.delete(key)
        self._record_outside_change(key, None)

    def _evict(self, key: str) -> None:
        self._on_known_file(key, "free")

    def _expire(self, key: str) -> None:
        """Drops the metadata, as a TTL does."""
        self._on_known_file(key, "rm", "--goosefsOnly")

    def _on_known_file(self, key: str, *command: str) -> None:
        done = self._cluster.run("fs", *command, f"/data/{key}", NO_LOAD)
        assert done.returncode == 0 or "does not exist" in done.stderr, done.stderr

    def _list(self) -> None:
        if (keys := listed(self._s3)[0]) != self._bucket.keys():
            self.findings.append(Finding(f"a listing returned {keys}"))

    def _compare(self, method: str, key: str, headers: Mapping[str, str]) -> Outcome:
        outcome = send(self._gateway, method, f"/data/{key}", headers)
        expected = send(self._store, method, f"/{self._bucket.name}/{key}", headers)
        if outcome != expected:
            self.findings.append(Finding(f"{method} {key} with {headers} returned {outcome} instead of {expected}"))
        return outcome

    def _put(self, key: str, headers: Mapping[str, str], expected_status: int) -> None:
        content = self._content()
        status = self._gateway.request("PUT", f"/data/{key}", content, headers).status
        self._record_write(key, content, status, expected_status)

    def _record_write(self, key: str, content: bytes | None, status: int, expected_status: int) -> None:
        if status != expected_status:
            self.findings.append(Finding(f"a write of {key} returned {status} instead of {expected_status}"))
        if status == 200:
            self._contents[key] = content
            self._settle(key)
        if self._bucket.contents(key).get(key) != self._contents[key]:
            self.findings.append(Finding(f"the bucket has other content after a write of {key}"))

    def _record_outside_change(self, key: str, content: bytes | None) -> None:
        self._outdated.setdefault(key, []).append(self._contents[key])
        self._changed_at[key] = time.monotonic()
        self._contents[key] = content

    def _settle(self, key: str) -> None:
        """Records that the gateway must know the current version from now on."""
        self._outdated.pop(key, None)
        self._changed_at.pop(key, None)

    def _etag(self, key: str) -> str | None:
        return send(self._store, "HEAD", f"/{self._bucket.name}/{key}", {}).etag

    def _content(self) -> bytes:
        return self._rng.randbytes(self._rng.choice(LENGTHS))


def send(endpoint: Endpoint, method: str, target: str, headers: Mapping[str, str]) -> Outcome:
    response = endpoint.request(method, target, headers=headers)
    if response.status not in (200, 206):
        return Outcome(response.status)
    extent = response.headers["Content-Range"] or response.headers["Content-Length"]
    return Outcome(response.status, response.headers["ETag"], extent, response.body)

"""Small writes, renames and deletes on the standard remote store, one at a time.

Each row runs with the default freshness, and with a duration, under which a listing shows that a new name is free.
The directory is listed beforehand. PUTs through the gateway alternate with direct ones.
"""

import functools
import getpass
import os
import statistics
from collections.abc import Callable, Iterator
from pathlib import Path

from bench import harness
from bench.fuse import skipped
from bench.harness import Figure, Run, timed
from fuse.mount import Mount, why_unavailable
from s3.gateway import Endpoint, local_port
from stores.s3 import ACCESS_KEY, SECRET_KEY

FILES = 100
BODY = bytes(range(256)) * 16
POLICIES = ["default", "10min"]
PUT_RATIO_MAX = 1.3
RENAME_REQUESTS_MAX = 6
REMOVE_REQUESTS_MAX = 1.1


def keys_in(run: Run, directory: str) -> list[str]:
    return [f"{directory}/{number:04}" for number in range(run.scaled(FILES))]


def put(run: Run) -> Iterator[Figure]:
    store = Endpoint(run.remote.port, ACCESS_KEY, SECRET_KEY).client()
    put_directly = functools.partial(store.put_object, Bucket=run.bucket.name, Key="direct", Body=BODY)
    for policy in POLICIES:
        run.bucket.put(f"{policy}/", b"")
        cluster = run.cluster(flags=["--freshness", policy])
        cluster.cli("fs", "ls", f"/data/{policy}")
        gateway = Endpoint.create_key(cluster.cli, local_port(cluster), getpass.getuser()).client()
        keys = keys_in(run, policy)
        for case, body in [("a new key", BODY), ("a known key", BODY[::-1])]:
            ours = []
            direct = []
            run.remote.take_traffic()
            for key in keys:
                ours.append(timed(functools.partial(gateway.put_object, Bucket="data", Key=key, Body=body))[0])
                direct.append(timed(put_directly)[0])
            each = (run.remote.take_traffic().total_requests - len(direct)) / len(keys)
            assert all(run.bucket.get(key) == body for key in keys)
            ratio = statistics.median(ours) / statistics.median(direct)
            what = f"gateway PUT of 4 KiB to {case}, freshness {policy}"
            measured = f"{ratio:.2f}× a direct PUT, {each:.2f} requests"
            yield Figure(what, measured, f"≤ {PUT_RATIO_MAX}×", ratio <= PUT_RATIO_MAX)


def requests_figure(run: Run, what: str, work: Callable[[], object], limit: float) -> Figure:
    files = run.scaled(FILES)
    run.remote.take_traffic()
    seconds, _ = timed(work)
    each = run.remote.take_traffic().total_requests / files
    measured = f"{each:.2f} requests and {1000 * seconds / files:.0f} ms per file"
    return Figure(what, measured, f"≤ {limit} requests", each <= limit)


def write_and_rename(paths: list[Path], body: bytes) -> None:
    for path in paths:
        path.with_suffix(".tmp").write_bytes(body)
        path.with_suffix(".tmp").rename(path)


def rename(run: Run) -> Iterator[Figure]:
    for policy in POLICIES:
        run.bucket.put(f"{policy}/", b"")
        keys = keys_in(run, policy)
        with Mount(run.cluster(flags=["--freshness", policy])) as mount:
            assert os.listdir(mount / policy) == []
            for case, body in [("to a new name", BODY), ("over a file", BODY[::-1])]:
                work = functools.partial(write_and_rename, [mount / key for key in keys], body)
                yield requests_figure(run, f"write and rename {case}, freshness {policy}", work, RENAME_REQUESTS_MAX)
                assert all(run.bucket.get(key) == body for key in keys)


def remove(run: Run) -> Iterator[Figure]:
    for policy in POLICIES:
        run.bucket.put_many(dict.fromkeys(keys_in(run, policy), BODY))
        with Mount(run.cluster(flags=["--freshness", policy])) as mount:
            assert len(os.listdir(mount / policy)) == run.scaled(FILES)
            work = functools.partial(mount.sh, 'rm -r "$1"', policy)
            yield requests_figure(run, f"rm -r on a mount, freshness {policy}", work, REMOVE_REQUESTS_MAX)
        assert run.bucket.keys() == []


if __name__ == "__main__":
    harness.main(
        {
            "put": put,
            "rename": skipped if why_unavailable() else rename,
            "remove": skipped if why_unavailable() else remove,
        }
    )

"""Records every version that a bucket has had, and checks the clients' results and changes against that history."""

import collections
import dataclasses
import enum
import math
import os
import time

from freshness.paths import Status

# How long a guard stays in force after its first refusal.
GUARD_SECONDS = 2


class Rule(enum.Enum):
    EFFECT = "a change does to the bucket exactly what it reports"
    AGE = "no result is older than the freshness bound"
    CONVERGENCE = "after the freshness bound, every name, length, time and header equals the bucket's"
    ORDER = "a client that has seen an outside write by name sees the earlier ones in that directory's listing"
    GUARD = "no guarded client destroys a version that had already replaced the one it was served"


@dataclasses.dataclass(eq=False)
class Version:
    """A state of a key. The default is an object that does not exist."""

    content: bytes | None = None
    status: Status | None = None
    is_outside: bool = False
    # The modification times that GooseFS may report.
    times: set = dataclasses.field(default_factory=set)
    # The steps that created and replaced the version, and a monotonic time by which it was replaced.
    created_step: int = 0
    replaced_step: float = math.inf
    replaced_at: float = math.inf

    def matches(self, status):
        """Compares existence and length."""
        if status is None or self.status is None:
            return status is self.status
        return status.length in (None, self.status.length)

    def matches_exactly(self, status):
        if status is None or not self.matches(status):
            return self.matches(status)
        return status.modified in self.times and status.headers in (None, self.status.headers)

    def __repr__(self):
        return f"{self.status or 'nothing'} since step {self.created_step}"


class Checker:
    """Call `begin` before each operation, and one of the other methods after it.

    `exercised` counts, by rule and access path, the cases in which a stale view would have broken the rule.
    """

    def __init__(self, bucket):
        self.bucket = bucket
        self.history = []
        self.exercised = collections.Counter()
        self.bound_seconds = math.inf
        self.versions = collections.defaultdict(lambda: [Version()])
        self._listing = {}
        # By access path and directory: the steps of the last listing and of the newest outside write seen by name.
        self._listed_step = {}
        self._seen_step = collections.Counter()
        # By access path and key: the version that an outdated read missed, and the time of the first refusal.
        self._guards = {}
        self._refused_at = {}

    def begin(self, description):
        self._step = len(self.history) + 1
        self._began = time.monotonic()
        self._began_second = int(time.time())
        self.history.append(f"{self._step:4} {time.time():.2f} {description}")

    def require(self, rule, holds, detail):
        if not holds:
            raise AssertionError(f"step {self._step} breaks the rule that {rule.value}: {detail}")

    def current(self, key):
        return self.versions[key][-1]

    def contents(self):
        return {key: self.current(key).content for key in self._listing}

    def is_guarded(self, path, key):
        expires_at = self._refused_at.get((path, key), math.inf) + GUARD_SECONDS
        return self._guards.get((path, key)) is self.current(key) and time.monotonic() < expires_at

    def check_read(self, path, key, content):
        self._check_lookup(path, key, content, lambda version: version.content == content)
        current = self.current(key)
        if content == current.content:
            self.end_guard(path, key)
        elif path.guarded_changes and content is not None and current.content is not None:
            self._guards[path, key] = current

    def end_guard(self, path, key):
        """Notes that the client has read or copied the current version."""
        self._guards.pop((path, key), None)
        self._refused_at.pop((path, key), None)

    def check_status(self, path, key, status):
        self._check_lookup(path, key, status, lambda version: version.matches(status))
        self._check_convergence(path, key, status)

    def check_listing(self, path, directory, entries):
        listed = {f"{directory}/{name}": status for name, status in entries.items()}
        directories = {key for key, status in listed.items() if status.is_directory}
        stored = {parent for parent in map(os.path.dirname, self._listing) if os.path.dirname(parent) == directory}
        self.require(Rule.CONVERGENCE, directories == stored, f"{path} lists directories {directories}, not {stored}")
        seen_step = self._seen_step[path, directory]
        keys = {key for key in [*self.versions, *listed] if os.path.dirname(key) == directory} - directories
        for key in sorted(keys):
            status = listed.get(key)
            self._check_convergence(path, key, status)
            matching = [version for version in self._recent(path, key) if version.matches(status)]
            detail = f"{path} lists {key} as {status}, but the bucket has {self.current(key)}"
            self.require(Rule.AGE, matching, detail)
            is_ordered = matching[-1].replaced_step > seen_step
            self.require(Rule.ORDER, is_ordered, f"after seeing the write of step {seen_step}, {detail}")
            if self._listed_step.get((path, directory), math.inf) < self.current(key).created_step < seen_step:
                self.exercised[Rule.ORDER, path] += 1
        self._listed_step[path, directory] = self._step

    def check_guard(self, path, action, target, took_effect):
        """Checks a change that names `target`. Call it before `check_bucket`."""
        if action in path.guarded_changes and self.is_guarded(path, target):
            self.exercised[Rule.GUARD, path, action] += 1
            detail = f"{action} by {path} destroyed {target}, which was {self.current(target)}"
            self.require(Rule.GUARD, not took_effect, detail)
        if not took_effect:
            self._refused_at.setdefault((path, target), self._began)

    def check_bucket(self, expected, is_outside=False, moved=None):
        """Records the bucket's new versions, and compares its contents. `moved` is the source key of a rename."""
        entries = self.bucket.client.list_objects_v2(Bucket=self.bucket.name).get("Contents", [])
        listing = {entry["Key"]: entry for entry in entries if not entry["Key"].endswith("/")}
        for key in listing.keys() | self._listing.keys():
            if listing.get(key) != self._listing.get(key):
                version = Version(is_outside=is_outside, created_step=self._step)
                if key in listing:
                    self._fetch(key, version, moved)
                self.current(key).replaced_step = self._step
                self.current(key).replaced_at = time.monotonic()
                self.versions[key].append(version)
        self._listing = listing
        self.require(Rule.EFFECT, self.contents() == expected, f"the bucket has {self.contents()}, not {expected}")

    def _fetch(self, key, version, moved):
        response = self.bucket.client.get_object(Bucket=self.bucket.name, Key=key)
        version.content = response["Body"].read()
        version.status = Status.of_object(response)
        version.times = {version.status.modified}
        if not version.is_outside:
            # GooseFS dates its own writes by its own clock, and a rename keeps the time.
            version.times.update(range(self._began_second, int(time.time()) + 1))
            version.times.update(*(it.times for it in self.versions.get(moved, []) if it.content == version.content))

    def _recent(self, path, key):
        """Returns the versions that the freshness bound allows, oldest first."""
        oldest = self._began - self.bound_seconds - path.cache_seconds
        return [version for version in self.versions[key] if version.replaced_at >= oldest]

    def _check_lookup(self, path, key, result, matches):
        # If several versions give the same result, the client may have seen only the oldest.
        seen = next(filter(matches, self._recent(path, key)), None)
        self.require(Rule.AGE, seen, f"{path} got {result} for {key}, but the bucket has {self.current(key)}")
        if seen.is_outside:
            view = (path, os.path.dirname(key))
            self._seen_step[view] = max(self._seen_step[view], seen.created_step)

    def _check_convergence(self, path, key, status):
        if len(self._recent(path, key)) > 1 or status == Status():
            return
        current = self.current(key)
        detail = f"{path} reports {key} as {status}, but the bucket has {current}"
        self.require(Rule.CONVERGENCE, current.matches_exactly(status), detail)
        if current.is_outside and current.content == self.versions[key][-2].content:
            self.exercised[Rule.CONVERGENCE, path] += 1

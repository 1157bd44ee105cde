"""Runs single operations, through GooseFS or directly on the bucket, and passes each outcome to the checker."""

import itertools
import time

from conftest import eventually
from freshness.checker import Checker, Rule
from freshness.paths import Gateway, Official
from freshness.support import keys, metric
from s3.gateway import restart

BOUND_SECONDS = {"default": 60, "1s": 1}
# GooseFS takes an object's time for that of its own write if they are this close (FRESH-8).
OWN_WRITE_SECONDS = 2


class Lake:
    def __init__(self, cluster, bucket, s3):
        self.cluster = cluster
        self.bucket = bucket
        self.gateway = Gateway(s3)
        self.official = Official(cluster)
        self.checker = Checker(bucket)
        self._numbers = itertools.count(1)
        self._stale_answers = 0

    def set_freshness(self, policy):
        self.checker.begin(f"set the freshness to {policy}")
        self.cluster.cli("ns", "setPolicy", "--freshness", policy, "data")
        self.checker.bound_seconds = BOUND_SECONDS[policy]

    def restart(self):
        self.checker.begin("restart the servers")
        self.gateway.s3 = restart(self.cluster)
        self.official.connect()

    def put_outside(self, key, content=None):
        """Writes an object with new headers, and by default with new content."""
        content = content or self._new_content()
        number = next(self._numbers)
        self.checker.begin(f"outside: put {key}, {len(content)} bytes")
        headers = {"ContentType": f"text/x-{number}", "CacheControl": f"max-age={number}"}
        self.bucket.put(key, content, Metadata={"number": str(number)}, **headers)
        self.checker.check_bucket(self.checker.contents() | {key: content}, is_outside=True)

    def rewrite_outside(self, key):
        """Writes the same bytes again, in a later second, because nothing else tells the two writes apart."""
        current = self.checker.current(key)
        last_second = max(current.times, default=0) + (0 if current.is_outside else OWN_WRITE_SECONDS)
        time.sleep(max(0, last_second + 1 - time.time()))
        self.put_outside(key, current.content)

    def delete_outside(self, key):
        self.checker.begin(f"outside: delete {key}")
        self.bucket.delete(key)
        expected = self.checker.contents()
        expected.pop(key, None)
        self.checker.check_bucket(expected, is_outside=True)

    def read(self, path, key):
        self.checker.check_read(path, key, self._query(path, "read", key))

    def status(self, path, key):
        self.checker.check_status(path, key, self._query(path, "status", key))

    def list(self, path, directory):
        self.checker.check_listing(path, directory, self._query(path, "list", directory))

    def list_bucket(self):
        self.checker.begin("Gateway: list the bucket")
        listed = keys(self.gateway.s3)
        stored = sorted(self.checker.contents())
        self.checker.require(Rule.AGE, listed == stored, f"the gateway lists {listed}, but the bucket has {stored}")

    def change(self, path, action, target, source):
        """Writes, appends to or deletes `target`, or copies or moves `source` to it."""
        content = self._new_content()
        arguments = {"delete": [target], "copy": [source, target], "move": [source, target]}.get(action)
        self.checker.begin(f"{path}: {action} {' to '.join(arguments or [f'{len(content)} bytes', target])}")
        took_effect = getattr(path, action)(*arguments or [target, content])
        self.checker.history[-1] += " -> done" if took_effect else " -> refused"
        self.checker.check_guard(path, action, target, took_effect)
        expected = self.checker.contents()
        match action if took_effect else None:
            case "write":
                expected[target] = content
            case "append":
                expected[target] = expected.get(target, b"") + content
            case "delete":
                expected.pop(target, None)
            case "copy":
                expected[target] = expected.get(source)
                self.checker.end_guard(path, source)
            case "move":
                expected[target] = expected.pop(source, None)
        self.checker.check_bucket(expected, moved=source if action == "move" else None)

    def _new_content(self):
        """Returns bytes of a new length, so that listings tell versions apart."""
        number = next(self._numbers)
        return f"<{number}>".encode() + b"." * number

    def _query(self, path, action, name):
        """Repeats a call that got the last known state, as it does if a busy machine delays the store."""

        def attempt():
            self.checker.begin(f"{path}: {action} {name}")
            result = getattr(path, action)(name)
            self.checker.history[-1] += f" -> {summary(result)}"
            before = self._stale_answers
            self._stale_answers = metric(self.cluster, "FreshnessStaleAnswers")
            return [result] if self._stale_answers == before else None

        return eventually(attempt, 60, "a result that is not counted as stale")[0]


def summary(result):
    if isinstance(result, dict):
        return {name: status.length for name, status in result.items()}
    return f"{len(result)} bytes" if isinstance(result, bytes) else result

"""Runs the operations of a seed through boto3 and through a mount, each on its own store, and compares the outcomes."""

import contextlib
import dataclasses
import io
import itertools
import random
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from fuse.account import Account, Detached
from stores.generator.catalogue import Quirk, Setup
from stores.generator.clients import Boto3, Client, Mounted
from stores.generator.exclusions import EXCLUSIONS
from stores.generator.operations import PROPERTIES, Operation, digest, operations_of
from stores.generator.scale import MIB, Scale
from stores.generator.store import QuirkyStore
from stores.s3 import Bucket, Server

# The fields of GetObject that must agree, besides the content and the tags.
COMPARED_FIELDS = (*PROPERTIES, "ServerSideEncryption", "SSEKMSKeyId")
# From this many bytes on, a mount may transfer only this multiple of boto3's bytes in each direction.
BOUNDED_BYTES_MIN = 8 * MIB
BYTES_RATIO_MAX = 1.3
SHOWN_REQUESTS_MAX = 40
# A mount can take minutes to give up an operation, so a run ends after this many.
MOUNT_FAILURES_MAX = 3
OPERATION_SECONDS_MAX = 900
# How long a request of the mount may be silent by default.
ATTEMPT_SECONDS = 15


@dataclasses.dataclass(frozen=True)
class Outcome:
    result: object = None
    error: Exception | None = None


@dataclasses.dataclass(frozen=True)
class Difference:
    # "success", "result", "keys", "content", "tags", "sent", "received", or one of `COMPARED_FIELDS`.
    aspect: str
    details: str


@dataclasses.dataclass
class Report:
    faults: list[str] = dataclasses.field(default_factory=list)
    # The operations that boto3 has finished.
    compared: set[str] = dataclasses.field(default_factory=set)
    # The quirks that have met no request of either client.
    idle_quirks: set[str] = dataclasses.field(default_factory=set)


class LongLivedMount(Detached):
    def note_progress(self) -> None:
        """Restarts the time limit, so that it bounds one operation instead of their sum."""
        self._watchdog.cancel()
        self._watchdog = threading.Timer(OPERATION_SECONDS_MAX, self.kill)
        self._watchdog.daemon = True
        self._watchdog.start()


class Side:
    """One client's bucket, and the store before it."""

    def __init__(self, store: QuirkyStore, seed: int, quirks: list[Quirk], scale: Scale) -> None:
        self.store = store
        self.bucket = store.bucket
        self.rules = {it.name: it.install(Setup(store, scale, random.Random(f"{seed} {it.name}"))) for it in quirks}
        self.outcomes: dict[str, Outcome] = {}

    def fill(self, operations: list[Operation]) -> None:
        objects = {key: stored for operation in operations for key, stored in operation.objects.items()}
        is_plain = {key: not stored.properties and len(stored.data) < MIB for key, stored in objects.items()}
        self.bucket.put_many({key: stored.data for key, stored in objects.items() if is_plain[key]})
        for key, stored in objects.items():
            if not is_plain[key]:
                # A large object gets the ETag of a multipart upload, without which it is never copied in parts.
                data = io.BytesIO(stored.data)
                self.bucket.client.upload_fileobj(data, self.bucket.name, key, ExtraArgs=dict(stored.properties))

    def free_space(self) -> None:
        """Deletes the large objects, because the server lives through many seeds."""
        client = self.bucket.client
        pages = client.get_paginator("list_object_versions").paginate(Bucket=self.bucket.name)
        for version in [it for page in pages for it in page.get("Versions", []) if it["Size"] >= BOUNDED_BYTES_MIN]:
            client.delete_object(Bucket=self.bucket.name, Key=version["Key"], VersionId=version["VersionId"])

    def run(self, client: Client, operation: Operation) -> None:
        try:
            self.outcomes[operation.name] = Outcome(result=operation.run(client))
        except Exception as error:
            self.outcomes[operation.name] = Outcome(error=error)

    def failures(self) -> set[str]:
        return {name for name, outcome in self.outcomes.copy().items() if outcome.error}

    def transferred(self, operation: Operation) -> dict[str, int]:
        directory = operation.directory
        return {"sent": self.store.sent_bytes(directory), "received": self.store.received_bytes(directory)}

    def keys(self, operation: Operation) -> list[str]:
        """Omits directory markers, with which a mount keeps an emptied directory."""
        return [key for key in self.bucket.keys(operation.directory) if not key.endswith("/")]

    def describe(self, key: str) -> dict[str, Any]:
        """Reads an object from MinIO itself."""
        client = self.bucket.client
        response = client.get_object(Bucket=self.bucket.name, Key=key)
        described = {name: response.get(name) for name in COMPARED_FIELDS}
        described["content"] = digest(response["Body"].read())
        tags = client.get_object_tagging(Bucket=self.bucket.name, Key=key)["TagSet"]
        described["tags"] = {tag["Key"]: tag["Value"] for tag in tags}
        return described

    def summarise_requests(self, operation: Operation) -> str:
        requests = self.store.requests(key=f"{operation.directory}*")
        names = [f"{request.operation} {request.status or 'unanswered'}" for request in requests]
        runs = [f"{len(list(run))} x {name}" for name, run in itertools.groupby(names)]
        return ", ".join(runs[-SHOWN_REQUESTS_MAX:])


def differences(operation: Operation, theirs: Side, ours: Side) -> Iterator[Difference]:
    """Compares an operation that boto3 has finished."""
    outcome = ours.outcomes[operation.name]
    if outcome.error:
        yield Difference("success", repr(outcome.error))
        return
    expected = theirs.outcomes[operation.name].result
    if outcome.result != expected:
        yield Difference("result", f"{outcome.result!s:.1000}, but boto3 has read {expected!s:.1000}")
    their_bytes = theirs.transferred(operation)
    for direction, count in ours.transferred(operation).items():
        if count >= BOUNDED_BYTES_MIN and count > BYTES_RATIO_MAX * their_bytes[direction]:
            yield Difference(direction, f"{count} bytes, against {their_bytes[direction]} of boto3")
    if operation.changes_store:
        yield from stored_differences(operation, theirs, ours)


def stored_differences(operation: Operation, theirs: Side, ours: Side) -> Iterator[Difference]:
    their_keys = theirs.keys(operation)
    our_keys = ours.keys(operation)
    if our_keys != their_keys:
        yield Difference("keys", f"{our_keys}, but boto3 has left {their_keys}")
        return
    for key in their_keys:
        expected = theirs.describe(key)
        for aspect, value in ours.describe(key).items():
            if value != expected[aspect]:
                yield Difference(aspect, f"{key} has {value!r}, but boto3 has left {expected[aspect]!r}")


def judge(operations: list[Operation], theirs: Side, ours: Side) -> Report:
    report = Report()
    report.idle_quirks = {name for name, rule in ours.rules.items() if not rule.requests + theirs.rules[name].requests}
    for operation in operations:
        if error := theirs.outcomes[operation.name].error:
            print(f"{operation.name} is not compared, because boto3 has failed: {error!r}")
            continue
        report.compared.add(operation.name)
        requests = ours.summarise_requests(operation)
        lines = []
        for difference in differences(operation, theirs, ours):
            case = (set(ours.rules), operation.name, difference.aspect, requests)
            if exclusion := next((it for it in EXCLUSIONS if it.covers(*case)), None):
                print(f"{operation.name}: {difference.aspect} is excluded as {exclusion.name!r}. {exclusion.reason}")
            else:
                lines.append(f"{operation.name}: {difference.aspect}: {difference.details}")
        if lines:
            lines += [f"  mount: {requests}", f"  boto3: {theirs.summarise_requests(operation)}"]
            report.faults.append("\n".join(lines))
    return report


def compare(server: Server, home: Path, seed: int, quirks: list[Quirk], scale: Scale) -> Report:
    operations = operations_of(seed, scale, has_tags=not any(quirk.hides_tags for quirk in quirks))
    with contextlib.ExitStack() as stack:
        theirs = Side(stack.enter_context(QuirkyStore(Bucket(server))), seed, quirks, scale)
        ours = Side(stack.enter_context(QuirkyStore(Bucket(server))), seed, quirks, scale)
        for side in (theirs, ours):
            stack.callback(side.free_space)
            side.fill(operations)
        account = Account(home, ours.store.endpoint)
        if scale.time_factor != 1:
            account.environment["GOOSEFS_TEST_ATTEMPT_SECONDS"] = str(round(ATTEMPT_SECONDS * scale.time_factor))
        output = account.cli("mount", f"s3://{ours.bucket.name}", "mnt", *scale.mount_flags)
        mount = stack.enter_context(contextlib.closing(LongLivedMount(home / "mnt", output)))
        # Both clients mostly wait for their stores, so they run at the same time.
        with ThreadPoolExecutor(1) as pool:
            boto3 = Boto3(theirs.store.endpoint, theirs.bucket.name)
            for operation in operations:
                pool.submit(theirs.run, boto3, operation)
            for operation in operations:
                mount.note_progress()
                ours.run(Mounted(mount.path), operation)
                if len(ours.failures() - theirs.failures()) >= MOUNT_FAILURES_MAX:
                    break
            mount.note_progress()
        log = (mount.directory("state") / "fuse.log").read_text(errors="replace")
        print(log[-6000:])
        assert "panicked" not in log
        return judge([operation for operation in operations if operation.name in ours.outcomes], theirs, ours)

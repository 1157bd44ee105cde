"""The quirks that a seed can give the store. Most name a provider that has, or has had, that behaviour.

A quirk treats both clients alike. Whatever it does once, it does once in each operation's directory.
"""

import dataclasses
import html
import random
import re
import threading
import time
import urllib.parse
from collections.abc import Callable

from stores import quirks
from stores.generator.operations import HOME, directory_of
from stores.generator.scale import MIB, Scale
from stores.generator.store import Layer, QuirkyStore, Selection, Send
from stores.proxy import Request, Rule, error_response
from stores.quirks import WRITES, Response

# This many consecutive seeds, from a multiple of it, have every quirk exactly once.
SEEDS_PER_DEAL = 4
COPIES = ("CopyObject", "UploadPartCopy")
LOOKUPS = ("GetObject", "HeadObject")
TAGGING = ("GetObjectTagging", "PutObjectTagging", "DeleteObjectTagging")
EVERYDAY = (*WRITES, *LOOKUPS, "ListObjects", "DeleteObjects", "CreateMultipartUpload", "UploadPart", "UploadPartCopy")
TIER = "WARM-TIER"


@dataclasses.dataclass(frozen=True)
class Setup:
    store: QuirkyStore
    scale: Scale
    # Chooses among the variants of a quirk.
    rng: random.Random


@dataclasses.dataclass(frozen=True)
class Quirk:
    name: str
    # Returns the rule that records the affected requests.
    install: Callable[[Setup], Rule]
    # The existing objects then have no tags, because no client could keep them.
    hides_tags: bool


QUIRKS: list[Quirk] = []


def quirk(hides_tags: bool = False) -> Callable[[Callable[[Setup], Rule]], None]:
    """Registers a quirk. A request meets the quirks in the order of this file."""
    return lambda install: QUIRKS.append(Quirk(install.__name__, install, hides_tags))


def quirks_of(seed: int) -> list[Quirk]:
    """Draws separately for each quirk, so that a new quirk does not change the others of a seed."""
    deal, hand = divmod(seed, SEEDS_PER_DEAL)
    return [quirk for quirk in QUIRKS if random.Random(f"{deal} {quirk.name}").randrange(SEEDS_PER_DEAL) == hand]


def refusing(status: int, code: str) -> Layer:
    return lambda request, send: error_response(status, code)


def proxy_error(status: int, reason: str) -> Response:
    return status, [("Content-Type", "text/html")], f"<html><body><h1>{status} {reason}</h1></body></html>".encode()


def ignoring_query(*names: str) -> Layer:
    def layer(request: Request, send: Send) -> Response:
        for name in names:
            request.query.pop(name, None)
        return send()

    return layer


def ignoring_headers(pattern: str) -> Layer:
    """Removes the matching headers from the request and from its response."""

    def layer(request: Request, send: Send) -> Response:
        for name in list(request.headers):
            if re.fullmatch(pattern, name.lower()):
                del request.headers[name]
        status, headers, body = send()
        return status, [(name, value) for name, value in headers if not re.fullmatch(pattern, name.lower())], body

    return layer


def first_of_its_kind() -> Callable[[Request], bool]:
    """Selects the first request of each kind in each directory. Among parts, only the first has the same size."""
    seen = set()

    def is_first(request: Request) -> bool:
        kind = (request.operation, directory_of(request.keys[0]))
        if kind in seen or request.query.get("partNumber", "1") != "1":
            return False
        seen.add(kind)
        return True

    return is_first


def some_requests(setup: Setup) -> tuple[str, ...]:
    return tuple(setup.rng.sample(EVERYDAY, len(EVERYDAY) // 3))


def limit_concurrency(setup: Setup, operation: Selection, limit: int, seconds: float) -> Rule:
    """Serves `limit` requests at a time, each in at least `seconds`, and throttles the others."""
    slots = threading.Semaphore(limit)
    refusal = setup.rng.choice([error_response(429, "TooManyRequests"), error_response(503, "SlowDown")])

    def layer(request: Request, send: Send) -> Response:
        if not slots.acquire(blocking=False):
            return refusal
        try:
            setup.store.wait(seconds)
            return send()
        finally:
            slots.release()

    return setup.store.add_layer(operation, layer)


class Queue:
    """A resource that serves one request at a time."""

    def __init__(self, setup: Setup) -> None:
        self._setup = setup
        self._lock = threading.Lock()
        self._free_at = 0.0

    def use(self, seconds: float) -> None:
        with self._lock:
            self._free_at = max(self._free_at, time.monotonic()) + seconds * self._setup.scale.time_factor
            done_at = self._free_at
        self._setup.store.wait(done_at - time.monotonic())


def delaying_response(setup: Setup, seconds: float) -> Layer:
    def layer(request: Request, send: Send) -> Response:
        response = send()
        setup.store.wait(seconds * setup.scale.time_factor)
        return response

    return layer


def delaying_body(setup: Setup, seconds: float, padding: bytes = b"") -> Layer:
    def layer(request: Request, send: Send) -> Response:
        status, headers, body = send()
        if status >= 300:
            return status, headers, body
        if padding:
            body = body.replace(b"?>", b"?>" + padding, 1)
        setup.store.delay_body(seconds * setup.scale.time_factor)
        return status, headers, body

    return layer


# Proxies and load balancers before the store.


@quirk()
def buffering_proxy(setup: Setup) -> Rule:
    """nginx takes a whole request body at once, and then passes it on. Here the bodies share a link of 10 Mbit/s."""
    link = Queue(setup)
    chunk_bytes = 1 << 19

    def layer(request: Request, send: Send) -> Response:
        for start in range(0, request.request_bytes, chunk_bytes):
            link.use(min(chunk_bytes, request.request_bytes - start) * 8 / 10e6)
        return send()

    return setup.store.add_layer(("PutObject", "UploadPart"), layer)


@quirk()
def body_size_limit(setup: Setup) -> Rule:
    """nginx refuses a body above `client_max_body_size`, which is 10 MiB here."""

    def layer(request: Request, send: Send) -> Response:
        return proxy_error(413, "Request Entity Too Large") if request.request_bytes > 10 * MIB else send()

    return setup.store.add_layer(("PutObject", "UploadPart"), layer)


@quirk()
def gateway_timeouts(setup: Setup) -> Rule:
    """A load balancer answers 504, although the store has carried out the request.

    Amazon S3 accepts the repetition of a completion that has no condition, and boto3 depends on that.
    """
    is_first = first_of_its_kind()
    completions: dict[str, Response] = {}

    def layer(request: Request, send: Send) -> Response:
        upload = request.query.get("uploadId")
        if upload in completions and not quirks.is_conditional(request):
            return completions[upload]
        status, headers, body = send()
        if upload and status == 200 and b"<Error>" not in body:
            completions[upload] = (status, headers, body)
        return proxy_error(504, "Gateway Time-out") if is_first(request) else (status, headers, body)

    return setup.store.add_layer((*WRITES, "DeleteObjects"), layer)


@quirk()
def closed_connections(setup: Setup) -> Rule:
    """MinIO closes an idle connection, and a request can cross that close on its way."""

    def layer(request: Request, send: Send) -> Response:
        raise ConnectionAbortedError("the store has closed the connection")

    return setup.store.add_layer(some_requests(setup), layer, first_of_its_kind())


# Limits.


@quirk()
def throttling(setup: Setup) -> Rule:
    """Amazon S3 throttles with SlowDown, and OSS with codes of its own."""
    code = setup.rng.choice(["SlowDown", "TotalQpsLimitExceeded"])
    return setup.store.add_layer(some_requests(setup), refusing(503, code), first_of_its_kind())


@quirk()
def few_copies_at_once(setup: Setup) -> Rule:
    """Some stores and proxies allow one or two copies at a time, as nginx does with `limit_conn`."""
    return limit_concurrency(setup, COPIES, setup.rng.choice([1, 2]), max(0.1, setup.scale.time_factor / 2))


@quirk()
def few_requests_at_once(setup: Setup) -> Rule:
    """Hetzner limits the connections of a host. The limit here is the number of boto3's threads."""
    return limit_concurrency(setup, None, 10, 0.05 * setup.scale.time_factor)


@quirk()
def one_write_per_second(setup: Setup) -> Rule:
    """R2 answers 429 to a second write of a key within a second."""
    written_at: dict[str, float] = {}

    def layer(request: Request, send: Send) -> Response:
        if request.key in written_at and time.monotonic() < written_at[request.key] + 1:
            return error_response(429, "TooManyRequests")
        status, headers, body = send()
        if status < 300 and b"<Error>" not in body:
            written_at[request.key] = time.monotonic()
        return status, headers, body

    return setup.store.add_layer(WRITES, layer)


# Refusals.


@quirk()
def folder_policy(setup: Setup) -> Rule:
    """Amazon's sample policy gives each user a folder. The levels above it can be listed only with a delimiter."""

    def is_denied(request: Request) -> bool:
        is_level_above = request.keys[0] in ("", "home/") and request.query.get("delimiter") == "/"
        return not is_level_above and not all(key.startswith(HOME) for key in request.keys)

    def layer(request: Request, send: Send) -> Response:
        return error_response(403, "AccessDenied") if is_denied(request) else send()

    return setup.store.add_layer(None, layer)


@quirk(hides_tags=True)
def tagging_refused(setup: Setup) -> Rule:
    """R2 has no tags. On Amazon S3, a policy that allows reads and writes need not allow reading tags."""
    refusal = setup.rng.choice([refusing(501, "NotImplemented"), refusing(403, "AccessDenied")])
    return setup.store.add_layer(TAGGING, refusal)


@quirk()
def no_such_tag_set(setup: Setup) -> Rule:
    """OBS, Wasabi and Versity answer 404 for the tags of an object that has none."""

    def layer(request: Request, send: Send) -> Response:
        status, headers, body = send()
        if status == 200 and b"<TagSet></TagSet>" in body:
            return error_response(404, "NoSuchTagSet")
        return status, headers, body

    return setup.store.add_layer("GetObjectTagging", layer)


@quirk()
def part_copies_refused(setup: Setup) -> Rule:
    """GCS cannot copy a part. It has refused unknown requests with either code."""
    return setup.store.add_layer(
        "UploadPartCopy", refusing(400, setup.rng.choice(["NotImplemented", "InvalidArgument"]))
    )


@quirk()
def part_copy_conditions_refused(setup: Setup) -> Rule:
    """R2 does not implement the conditions on the source of a part."""
    refusal = refusing(501, "NotImplemented")
    return setup.store.add_layer(
        "UploadPartCopy", refusal, lambda request: "x-amz-copy-source-if-match" in request.headers
    )


@quirk()
def conditions_refused(setup: Setup) -> Rule:
    """OSS refuses conditional writes with 400, and Backblaze B2 with 501."""
    return setup.store.add_layer(
        WRITES, refusing(setup.rng.choice([400, 501]), "NotImplemented"), quirks.is_conditional
    )


@quirk()
def unquoted_etags(setup: Setup) -> Rule:
    """Ceph takes the quotes in the condition of a write for a part of the ETag."""
    return setup.store.add_layer(WRITES, refusing(412, "PreconditionFailed"), quirks.is_quoted)


@quirk()
def equal_parts(setup: Setup) -> Rule:
    """R2 completes an upload only if all parts but the last have one size."""
    quirks.require_equal_parts(setup.store)
    return setup.store.add_layer("CompleteMultipartUpload", lambda request, send: send())


@quirk()
def bulk_deletes_refused(setup: Setup) -> Rule:
    """GCS has no DeleteObjects, and has refused it with either code."""
    return setup.store.add_layer(
        "DeleteObjects", refusing(400, setup.rng.choice(["NotImplemented", "InvalidArgument"]))
    )


@quirk()
def errors_after_status_200(setup: Setup) -> Rule:
    """On Amazon S3, a copy or a completion can fail after its status has been sent."""
    operations = (*COPIES, "CompleteMultipartUpload")
    return setup.store.add_layer(operations, refusing(200, "InternalError"), first_of_its_kind())


@quirk()
def tiered_objects(setup: Setup) -> Rule:
    """MinIO reports an object's tier as its storage class, but refuses that name in a write."""

    def layer(request: Request, send: Send) -> Response:
        if request.headers["x-amz-storage-class"] == TIER:
            return error_response(400, "InvalidStorageClass")
        status, headers, body = send()
        has_class = any(name.lower() == "x-amz-storage-class" for name, _ in headers)
        if request.operation in LOOKUPS and status < 300 and not has_class:
            headers = [*headers, ("x-amz-storage-class", TIER)]
        if request.operation == "ListObjects":
            body = body.replace(b"<StorageClass>STANDARD<", f"<StorageClass>{TIER}<".encode())
        return status, headers, body

    return setup.store.add_layer(None, layer)


# Queries and headers that the store ignores.


@quirk(hides_tags=True)
def tagging_ignored(setup: Setup) -> Rule:
    """A server that does not know this query answers the request for tags with the object."""
    return setup.store.add_layer("GetObjectTagging", ignoring_query("tagging"))


@quirk()
def start_after_ignored(setup: Setup) -> Rule:
    """Early versions of Versity's gateway continue a listing only from its token."""
    return setup.store.add_layer("ListObjects", ignoring_query("start-after"))


@quirk()
def list_version_1(setup: Setup) -> Rule:
    """Older versions of Ceph and Swift answer ListObjectsV2 as if it were ListObjects."""
    return setup.store.add_layer("ListObjects", ignoring_query("list-type", "start-after", "continuation-token"))


@quirk()
def encoding_type_ignored(setup: Setup) -> Rule:
    """Older versions of Ceph list keys without URL encoding."""
    return setup.store.add_layer("ListObjects", ignoring_query("encoding-type"))


@quirk()
def short_pages(setup: Setup) -> Rule:
    """Amazon S3 may list fewer keys than were asked for."""
    keys_max = setup.scale.listed_files // 4

    def layer(request: Request, send: Send) -> Response:
        request.query["max-keys"] = str(min(keys_max, int(request.query.get("max-keys", keys_max))))
        return send()

    return setup.store.add_layer("ListObjects", layer)


@quirk()
def conditions_ignored(setup: Setup) -> Rule:
    """MinIO and Ceph ignore the conditions of some writes. This store ignores all of them."""
    return setup.store.add_layer(WRITES, ignoring_headers("if-match|if-none-match"))


@quirk()
def no_tag_count(setup: Setup) -> Rule:
    """OVH, NooBaa and Ozone have kept tags without announcing them in the response to a lookup."""
    return setup.store.add_layer(LOOKUPS, ignoring_headers("x-amz-tagging-count"))


@quirk()
def no_etags(setup: Setup) -> Rule:
    """Ozone once had no ETags. Here only the objects that exist beforehand lack one."""
    written = set()
    without_etag = ignoring_headers("etag")

    def strip(entry: re.Match[bytes]) -> bytes:
        key = html.unescape(entry[1].decode())
        is_written = key in written or urllib.parse.unquote_plus(key) in written
        return entry[0] if is_written else re.sub(rb"<ETag>.*?</ETag>", b"", entry[0])

    def layer(request: Request, send: Send) -> Response:
        if request.operation in LOOKUPS and request.key not in written:
            return without_etag(request, send)
        status, headers, body = send()
        if request.operation == "ListObjects":
            body = re.sub(rb"<Contents><Key>(.*?)</Key>.*?</Contents>", strip, body)
        if request.operation in WRITES and status < 300 and b"<Error>" not in body:
            written.add(request.key)
        return status, headers, body

    return setup.store.add_layer(None, layer)


# Headers that the store adds.


@quirk()
def forced_download(setup: Setup) -> Rule:
    """COS makes browsers save an object instead of showing it."""

    def layer(request: Request, send: Send) -> Response:
        status, headers, body = send()
        kept = [(name, value) for name, value in headers if name.lower() != "content-disposition"]
        return status, [*kept, ("Content-Disposition", "attachment"), ("x-cos-force-download", "true")], body

    return setup.store.add_layer(LOOKUPS, layer)


@quirk()
def versioning(setup: Setup) -> Rule:
    """In a versioned bucket of Amazon S3 or MinIO, responses carry version ids, and a delete leaves a marker."""
    bucket = setup.store.bucket
    bucket.client.put_bucket_versioning(Bucket=bucket.name, VersioningConfiguration={"Status": "Enabled"})
    return setup.store.add_layer(WRITES, lambda request, send: send())


@quirk()
def default_encryption(setup: Setup) -> Rule:
    """With a KMS key for the bucket, Amazon S3 and MinIO add encryption headers, and an ETag is no MD5."""
    bucket = setup.store.bucket
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "test-key"}}
    bucket.client.put_bucket_encryption(Bucket=bucket.name, ServerSideEncryptionConfiguration={"Rules": [rule]})
    return setup.store.add_layer(WRITES, lambda request, send: send())


# Late answers.


@quirk()
def late_parts(setup: Setup) -> Rule:
    """A server with slow disks answers each part after 18 s."""
    return setup.store.add_layer("UploadPart", delaying_response(setup, 18))


@quirk()
def serial_parts(setup: Setup) -> Rule:
    """A server with one disk writes the parts one after another."""
    disk = Queue(setup)

    def layer(request: Request, send: Send) -> Response:
        disk.use(4)
        return send()

    return setup.store.add_layer("UploadPart", layer)


@quirk()
def late_reads(setup: Setup) -> Rule:
    """A store that fetches from a slower tier sends its headers after 3 s."""
    return setup.store.add_layer("GetObject", delaying_response(setup, 3))


@quirk()
def late_bodies(setup: Setup) -> Rule:
    """Such a store may also send the headers at once, and the body after 20 s."""
    return setup.store.add_layer("GetObject", delaying_body(setup, 20))


@quirk()
def late_results(setup: Setup) -> Rule:
    """Amazon S3 answers a long copy or completion at once, and sends white space before the result."""
    layer = delaying_body(setup, 20, padding=b" \n" * 4)
    return setup.store.add_layer(setup.rng.choice([COPIES, ("CompleteMultipartUpload",)]), layer, first_of_its_kind())

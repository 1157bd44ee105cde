"""Makes a `Proxy` behave like the stores in which a copy in parts fails, or loses something."""

import dataclasses
import threading
from collections.abc import Callable
from email.message import Message

import pytest

from stores.proxy import Proxy, Request, Rule, error_response
from stores.s3 import Bucket

Response = tuple[int, list[tuple[str, str]], bytes]
Forward = Callable[[], Response]

MIB = 1 << 20
THRESHOLD = "goosefs.underfs.s3.copy.multipart.threshold"
COS_HEADERS = {"Content-Disposition": "attachment", "x-cos-force-download": "true"}
CEPH_HEADERS = {"x-rgw-object-type": "Normal"}
WAIT_SECONDS = 60


@dataclasses.dataclass
class Scale:
    """The length of an object that is copied in this many parts, with these flags of `ns create`."""

    length: int
    parts: int
    flags: list[str]


SMALL = Scale(11 * MIB, 3, [f"--attribute={THRESHOLD}=10MB"])
DEFAULT = Scale(140 * MIB, 3, [])
SCALES = [pytest.param(SMALL, id="small"), pytest.param(DEFAULT, id="default", marks=pytest.mark.full)]


def intercept(proxy: Proxy, handle: Callable[[Request, Forward], Response]) -> None:
    """Passes each request that no rule has answered to `handle`, with a function that forwards it."""
    forward = proxy._forward

    def intercepted(method: str, target: str, headers: Message, body: bytes) -> Response:
        return handle(Request(method, target, headers, body), lambda: forward(method, target, headers, body))

    proxy._forward = intercepted  # type: ignore[method-assign]


def add_headers(proxy: Proxy, added: dict[str, str], key: str | None = None) -> None:
    """Sets headers in the responses to HEAD and GET requests for objects."""
    names = {name.lower() for name in added}

    def handle(request: Request, forward: Forward) -> Response:
        status, headers, body = forward()
        if request.matches(("HeadObject", "GetObject"), key, None):
            headers = [header for header in headers if header[0].lower() not in names] + list(added.items())
        return status, headers, body

    intercept(proxy, handle)


def lack_tag_sets(proxy: Proxy) -> Rule:
    """As OBS, Wasabi and Versity have done for an object without tags."""
    rule: Rule = proxy.refuse("GetObjectTagging", status=404, code="NoSuchTagSet")
    return rule


def ignore_tagging(proxy: Proxy, bucket: Bucket) -> Rule:
    """Sends the object instead of its tags."""

    def respond(request: Request) -> Response:
        return 200, [("ETag", bucket.head(request.key)["ETag"])], bucket.get(request.key)

    rule: Rule = proxy.compute("GetObjectTagging", respond)
    return rule


def limit_copies(proxy: Proxy, limit: int, status: int, arrivals: int) -> None:
    """Throttles the part copies beyond `limit`. The accepted ones last until `arrivals` have arrived in all."""
    slots = threading.Semaphore(limit)
    have_arrived = threading.Event()
    arrived = []

    def handle(request: Request, forward: Forward) -> Response:
        if request.operation != "UploadPartCopy":
            return forward()
        is_accepted = slots.acquire(blocking=False)
        arrived.append(request)
        if len(arrived) >= arrivals:
            have_arrived.set()
        if not is_accepted:
            return status, [], b""
        try:
            have_arrived.wait(WAIT_SECONDS)
            return forward()
        finally:
            slots.release()

    intercept(proxy, handle)


def keep_annotations(proxy: Proxy, annotated: set[str], *, is_denied: bool = False) -> None:
    """As Amazon S3 does: only CopyObject passes them on. `annotated` holds the keys that have some."""
    add_headers(proxy, {"Server": "AmazonS3"})

    def handle(request: Request, forward: Forward) -> Response:
        if "annotation" in request.query and is_denied:
            denial: Response = error_response(403, "AccessDenied")
            return denial
        if "annotation" in request.query:
            entry = "<AnnotationEntry><AnnotationName>labels</AnnotationName><Size>2</Size></AnnotationEntry>"
            listed = f"<Annotations>{entry if request.key in annotated else ''}</Annotations>"
            return 200, [], f"<ListObjectAnnotationsOutput>{listed}</ListObjectAnnotationsOutput>".encode()
        if request.operation == "CopyObject" and request.headers["x-amz-copy-source"].split("/")[-1] in annotated:
            annotated.add(request.key)
        return forward()

    intercept(proxy, handle)


def exaggerate_length(proxy: Proxy, key: str, actual: int, claimed: int) -> None:
    """Makes lookups and listings report another length for the objects that match `key`."""

    def handle(request: Request, forward: Forward) -> Response:
        status, headers, body = forward()
        if request.matches("HeadObject", key, None):
            headers = [(name, str(claimed) if name.lower() == "content-length" else value) for name, value in headers]
        return status, headers, body.replace(b"<Size>%d<" % actual, b"<Size>%d<" % claimed)

    intercept(proxy, handle)


def move_to_tier(proxy: Proxy, key: str) -> None:
    """Reports a tier as the class of an object, as MinIO does. MinIO itself then refuses that class in a write."""
    add_headers(proxy, {"x-amz-storage-class": "WARM-TIER"}, key)

"""Makes a `Proxy` behave like other stores, and reads the quirks that a cluster has recorded."""

import gzip
import json
import re
import threading
from email.message import Message
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from botocore.exceptions import ClientError

from conftest import eventually
from stores.proxy import Proxy, Request, error_response
from stores.s3 import Bucket

Response = tuple[int, list[tuple[str, str]], bytes]

# The flag of a namespace or mount whose proxy has been given to `enforce_conditions`.
CONDITIONS_ENFORCED = "--attribute=goosefs.underfs.s3.conditions.enforced=true"
WRITES = ("PutObject", "CompleteMultipartUpload", "CopyObject", "DeleteObject")


def is_conditional(request):
    return "if-match" in request.headers or "if-none-match" in request.headers


def is_quoted(request):
    return '"' in request.headers.get("if-match", "")


def match_only_unquoted_etags(proxy):
    """As Ceph does."""
    return proxy.refuse(WRITES, where=is_quoted, status=412, code="PreconditionFailed")


def refuse_conditions(proxy):
    """As OSS does."""
    return proxy.refuse(WRITES, where=is_conditional, status=400, code="NotImplemented")


def enforce_conditions(proxy: Proxy, bucket: Bucket) -> None:
    """As Amazon S3 does. MinIO ignores the conditions of a delete, and those on the target of a copy."""
    forward = proxy._forward
    lock = threading.Lock()

    def failed_condition(key: str, if_match: str | None, must_be_absent: bool = False) -> tuple[int, str] | None:
        try:
            current = bucket.head(key)["ETag"]
        except ClientError as error:
            if error.response["Error"]["Code"] != "404":
                raise
            return (404, "NoSuchKey") if if_match else None
        has_failed = must_be_absent or (if_match is not None and if_match.strip('"') != current.strip('"'))
        return (412, "PreconditionFailed") if has_failed else None

    # The request is signed, so it cannot be forwarded with fewer keys.
    def delete_objects(body: bytes) -> Response:
        errors = ""
        for entry in ElementTree.fromstring(body).iterfind("{*}Object"):
            key = entry.findtext("{*}Key", "")
            if failure := failed_condition(key, entry.findtext("{*}ETag")):
                errors += f"<Error><Key>{escape(key)}</Key><Code>{failure[1]}</Code></Error>"
            else:
                bucket.delete(key)
        return 200, [], f"<DeleteResult>{errors}</DeleteResult>".encode()

    def check_and_forward(method: str, target: str, headers: Message, body: bytes) -> Response:
        request = Request(method, target, headers, body)
        response: Response
        if request.operation not in (*WRITES, "DeleteObjects"):
            response = forward(method, target, headers, body)
            return response
        with lock:
            if request.operation == "DeleteObjects":
                return delete_objects(body)
            failure = failed_condition(request.key, headers["if-match"], "if-none-match" in headers)
            response = error_response(*failure) if failure else forward(method, target, headers, body)
            return response

    proxy._forward = check_and_forward  # type: ignore[method-assign]


def refuse_part_copies(proxy):
    """As GCS does."""
    return proxy.refuse("UploadPartCopy", status=400, code="NotImplemented")


def conflict_once(proxy):
    """Refuses every completion of the first upload."""
    uploads = []

    def is_first(request):
        uploads.append(request.query["uploadId"])
        return uploads[-1] == uploads[0]

    return proxy.refuse("CompleteMultipartUpload", where=is_first, status=409, code="ConditionalRequestConflict")


def require_equal_parts(proxy):
    """As R2 does, at the completion."""
    uploads = {}

    def is_uneven_completion(request):
        parts = uploads.setdefault(request.query["uploadId"], {})
        if request.operation == "CompleteMultipartUpload":
            sizes = [size for _, size in sorted(parts.items())]
            return len(set(sizes[:-1])) > 1 or sizes[-1] > sizes[0]
        copied = re.fullmatch(r"bytes=(\d+)-(\d+)", request.headers.get("x-amz-copy-source-range", ""))
        size = int(copied[2]) - int(copied[1]) + 1 if copied else request.request_bytes
        parts[int(request.query["partNumber"])] = size
        return False

    message = b"All non-trailing parts must have the same length."
    body = b"<Error><Code>InvalidPart</Code><Message>%s</Message></Error>" % message
    operations = ("UploadPart", "UploadPartCopy", "CompleteMultipartUpload")
    return proxy.respond(operations, where=is_uneven_completion, status=400, body=body)


def decompress(proxy, bucket, key, headers):
    """Serves an object decompressed, whole and with these headers unless the request accepts gzip, as GCS does."""

    def rejects_gzip(request):
        return "gzip" not in request.headers.get("accept-encoding", "")

    headers = headers | {"ETag": "W/" + bucket.head(key)["ETag"]}
    body = gzip.decompress(bucket.get(key))
    return proxy.respond(("GetObject", "HeadObject"), key, rejects_gzip, headers=headers, body=body)


def use_opaque_etags(proxy):
    """Gives objects ETags that a writer cannot compute, as KMS encryption does. The server must ignore signatures."""
    forward = proxy._forward

    def reverse(text):
        return re.sub("[0-9a-f]{32}", lambda found: found[0][::-1], text)

    def in_document(body):
        return re.sub(rb"<ETag>.*?</ETag>", lambda found: reverse(found[0].decode()).encode(), body)

    def in_headers(headers):
        names = ("etag", "if-match")
        return [(name.lower(), reverse(value) if name.lower().endswith(names) else value) for name, value in headers]

    def translate(method, target, headers, body):
        status, headers, body = forward(method, target, dict(in_headers(headers.items())), in_document(body))
        return status, in_headers(headers), in_document(body)

    proxy._forward = translate


def recorded(cluster):
    stores = json.loads(cluster.cli("fsadmin", "doctor", "capabilities", "--json"))["capabilities"]
    return {quirk for store in stores for quirk in store["quirks"]}


def wait_until_recorded(cluster, *quirks):
    eventually(lambda: recorded(cluster) == set(quirks), 60, f"the mount to record {quirks}")

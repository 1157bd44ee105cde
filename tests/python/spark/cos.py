"""A COS front for an S3 server, which lets Tencent's connector run on loopback.

COS clients put the bucket in the host name, so they reach the front as their HTTP proxy. The front replaces their
signature without checking it. Logged requests and rules see the S3 form of each request.
"""

import urllib.parse

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from stores.proxy import HOP_HEADERS, Proxy
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY

DROPPED_HEADERS = HOP_HEADERS | {"authorization", "date", "host", "proxy-connection"}


class CosFront(Proxy):
    def exchange(self, method, target, headers, body):
        url = urllib.parse.urlsplit(target)
        query = urllib.parse.parse_qsl(url.query, keep_blank_values=True)
        target = f"{s3_path(headers['host'], url.path)}?{urllib.parse.urlencode(query, quote_via=urllib.parse.quote)}"
        host = f"127.0.0.1:{self.server_port}"
        headers = s3_headers(headers) | {"host": host, "content-length": str(len(body))}
        request = AWSRequest(method, f"http://{host}{target}", headers, body)
        S3SigV4Auth(Credentials(ACCESS_KEY, SECRET_KEY), "s3", REGION).add_auth(request)
        status, headers, body = super().exchange(method, target, request.headers, body)
        return status, [(cos_header_name(name), value) for name, value in headers], body


def s3_path(host, path):
    return f"/{host.partition('.')[0]}{urllib.parse.quote(urllib.parse.unquote(path))}"


def s3_headers(cos_headers):
    headers = {name.lower().replace("x-cos-", "x-amz-"): value for name, value in cos_headers.items()}
    if source := headers.get("x-amz-copy-source"):
        host, _, key = source.lstrip("/").partition("/")
        headers["x-amz-copy-source"] = s3_path(host, f"/{key}")
    if directive := headers.get("x-amz-metadata-directive"):
        headers["x-amz-metadata-directive"] = "REPLACE" if directive.lower() == "replaced" else "COPY"
    if headers.pop("x-amz-forbid-overwrite", None) == "true":
        headers["if-none-match"] = "*"
    return {name: value for name, value in headers.items() if name not in DROPPED_HEADERS}


def cos_header_name(name):
    """Returns COS's spelling of a response header. Tencent's Java SDK compares names case-sensitively."""
    name = name.lower()
    if name.startswith("x-amz-"):
        return name.replace("x-amz-", "x-cos-")
    return "ETag" if name == "etag" else name.title()

"""Builds requests with `aws-chunked` bodies, in chunks of any size."""

import base64
import hashlib
import re

import botocore.credentials
from botocore.awsrequest import AWSRequest

from s3.gateway import Signer
from stores.s3 import REGION

TRAILER = "x-amz-checksum-sha1"


def trailer_line(data):
    return f"{TRAILER}:{base64.b64encode(hashlib.sha1(data).digest()).decode()}"


def unsigned_chunks(endpoint, target, chunks, method="PUT"):
    """Returns the bytes of a request whose body has only a trailing checksum."""
    data = b"".join(chunks)
    body = b"".join(b"%x\r\n%s\r\n" % (len(chunk), chunk) for chunk in chunks)
    body += f"0\r\n{trailer_line(data)}\r\n\r\n".encode()
    headers = {"x-amz-decoded-content-length": str(len(data)), "x-amz-trailer": TRAILER}
    return endpoint.sign(method, target, body, headers, "STREAMING-UNSIGNED-PAYLOAD-TRAILER")


def signed_chunks(endpoint, target, chunks, trailer=False):
    """Returns the bytes of a PUT whose chunks and optional trailer are signed."""
    data = b"".join(chunks)
    signer, context = Signer(botocore.credentials.Credentials("", endpoint.secret), "s3", REGION), AWSRequest()

    def encode(date, signature):
        context.context["timestamp"] = date

        def sign(kind, *contents):
            nonlocal signature
            hashes = [hashlib.sha256(content).hexdigest() for content in contents]
            lines = [f"AWS4-HMAC-SHA256-{kind}", date, signer.credential_scope(context), signature, *hashes]
            signature = signer.signature("\n".join(lines), context)
            return signature

        body = b""
        for chunk in [*chunks, b""]:
            body += f"{len(chunk):x};chunk-signature={sign('PAYLOAD', b'', chunk)}\r\n".encode()
            body += chunk + b"\r\n" if chunk else b""
        if trailer:
            line = trailer_line(data)
            signed = sign("TRAILER", f"{line}\n".encode())
            body += f"{line}\r\nx-amz-trailer-signature:{signed}\r\n".encode()
        return body + b"\r\n"

    headers = {"Content-Length": str(len(encode("0" * 16, ""))), "x-amz-decoded-content-length": str(len(data))}
    headers |= {"x-amz-trailer": TRAILER} if trailer else {}
    payload = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" + ("-TRAILER" if trailer else "")
    head = endpoint.sign("PUT", target, b"", headers, payload)
    return head + encode(*(re.search(rf"{name}(\w+)", head.decode())[1] for name in ["X-Amz-Date: ", "Signature="]))

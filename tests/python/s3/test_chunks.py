"""Bodies in `aws-chunked` encoding."""

import functools
import random
import re

import pytest

from conftest import eventually
from s3.chunks import signed_chunks, unsigned_chunks
from s3.gateway import MIB, Response, Upload


def send(gateway, request):
    with gateway.connect(request) as connection:
        return Response.read(connection)


@pytest.mark.parametrize("encode", [unsigned_chunks, functools.partial(signed_chunks, trailer=True)])
def test_a_chunk_larger_than_the_memory_budget_streams(start_cluster, connect, bucket, encode):
    gateway = connect(start_cluster({"goosefs.proxy.s3.memory.size": "32MB"}))
    data = random.Random(1).randbytes(40 * MIB)
    request = encode(gateway, "/data/k", [data])
    with gateway.connect(request[:-MIB]) as connection:
        eventually(lambda: gateway.metric("received_bytes_total") > 38 * MIB, 60, "the chunk to stream")
        assert gateway.metric("reserved_bytes") <= 3 * MIB
        connection.sendall(request[-MIB:])
        assert Response.read(connection).status == 200
    assert bucket.get("k") == data
    assert send(gateway, encode(gateway, "/data/k", [data[::-1]]).replace(data[:-9:-1], bytes(8))).status in (400, 403)
    assert bucket.get("k") == data


def test_a_part_with_a_wrong_chunk_signature_is_not_kept(gateway, s3, bucket):
    upload = Upload(s3, "k")
    request = signed_chunks(gateway, f"/data/k?partNumber=1&uploadId={upload.at['UploadId']}", [b"good" * 2 * MIB])
    upload.parts[1] = send(gateway, request).headers["etag"]
    assert send(gateway, request.replace(b"good", b"evil", 1)).code == "SignatureDoesNotMatch"
    upload.complete()
    assert bucket.get("k") == b"good" * 2 * MIB


def test_an_xml_body_can_be_chunked(gateway, bucket):
    bucket.put("k", b"1")
    chunks = [b"<Delete><Object><Key>k", b"</Key></Object></Delete>"]
    assert send(gateway, unsigned_chunks(gateway, "/data?delete", chunks, "POST")).status == 200
    assert bucket.keys() == []


def test_an_anonymous_client_can_send_only_unsigned_chunks(start_cluster, connect, bucket):
    cluster = start_cluster({"goosefs.proxy.s3.anonymous.user": "guest"})
    cluster.cli("fs", "chmod", "777", "/data")
    gateway = connect(cluster)
    for encode, code in [(unsigned_chunks, None), (signed_chunks, "InvalidRequest")]:
        request = re.sub(rb"Authorization: .*\r\n", b"", encode(gateway, "/data/k", [b"a", b"b"]))
        assert send(gateway, request).code == code
    assert bucket.contents() == {"k": b"ab"}

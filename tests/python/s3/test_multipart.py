"""Multipart uploads."""

import base64
import concurrent.futures
import contextlib
import dataclasses
import getpass
import hashlib
import http.client
import io
import os
import random
import zlib
from xml.etree import ElementTree

import pytest

from conftest import eventually, free_ports
from s3.gateway import MIB, Endpoint, Response, Upload, fails, listed, proxy_process, read
from stores.cluster import store_flags

pytestmark = pytest.mark.shared_cluster

PART = random.Random(1).randbytes(5 * MIB)
# This holds one part, but not two.
SMALL_CACHE = {"goosefs.worker.tieredstore.level0.dirs.quota": "8MB"}


def used_bytes(cluster):
    return int(cluster.cli("fs", "getUsedBytes").split()[-1])


def open_uploads(bucket):
    """Counts the store's uploads to `k`. Without a prefix, MinIO lists those of all buckets."""
    return len(bucket.client.list_multipart_uploads(Bucket=bucket.name, Prefix="k").get("Uploads", []))


@pytest.mark.own_cluster
def test_managed_transfers(s3, bucket):
    s3.upload_fileobj(io.BytesIO(PART * 2), "data", "k", {"Metadata": {"a": "1"}})
    s3.copy({"Bucket": "data", "Key": "k"}, "data", "copy")
    s3.download_fileobj("data", "copy", received := io.BytesIO())
    assert received.getvalue() == bucket.get("k") == bucket.get("copy") == PART * 2
    assert bucket.head("k")["Metadata"] == {"a": "1"}
    assert "Uploads" not in s3.list_multipart_uploads(Bucket="data")


def test_failed_completions_keep_the_object_and_the_parts(s3, bucket):
    s3.put_object(Bucket="data", Key="k", Body=b"old")
    upload = Upload(s3, "k", ChecksumAlgorithm="CRC32", ChecksumType="FULL_OBJECT")
    upload.put(10000, b"end").put(2, b"replaced").put(2, PART).put(1, b"small")
    pages = s3.get_paginator("list_parts").paginate(**upload.at, MaxParts=2)
    assert list(pages.search("Parts[].[PartNumber, Size]")) == [[1, 5], [2, len(PART)], [10000, 3]]
    with fails("InvalidArgument"):
        upload.put(10001, b"")
    for code, numbers, arguments in [
        ("EntityTooSmall", [1, 2], {}),
        ("InvalidPartOrder", [2, 1], {}),
        ("InvalidPart", [2, 3], {}),
        ("PreconditionFailed", [2], {"IfNoneMatch": "*"}),
        ("BadDigest", [1], {"ChecksumCRC32": "AAAAAA=="}),
    ]:
        with fails(code):
            upload.complete(*numbers, **arguments)
    assert (read(s3, "k"), listed(s3)[0], bucket.keys()) == (b"old", ["k"], ["k"])
    crc = base64.b64encode(zlib.crc32(PART + b"end").to_bytes(4, "big")).decode()
    etag = hashlib.md5(hashlib.md5(PART).digest() + hashlib.md5(b"end").digest()).hexdigest()
    for _retry in range(2):
        assert upload.complete(2, 10000, ChecksumCRC32=crc)["ETag"] == f'"{etag}-2"'
    assert read(s3, "k") == bucket.get("k") == PART + b"end"
    with fails("NoSuchUpload"):
        upload.put(1, b"late")


def test_staged_parts_must_fit_in_the_cache_but_need_no_second_copy_there(start_local, connect):
    cluster = start_local(SMALL_CACHE)
    s3 = connect(cluster).client()
    s3.create_bucket(Bucket="local")
    upload = Upload(s3, "k", "local").put(1, PART).put(2, PART[:MIB])
    with fails("InsufficientStorage"):
        upload.put(3, PART)
    upload.complete()
    assert (cluster.store / "local/k").read_bytes() == PART + PART[:MIB]


def test_a_cache_only_policy_stages_the_parts(start_cluster, connect, bucket):
    s3 = connect(start_cluster(flags=["--wPolicy", "MUST_CACHE"])).client()
    upload = Upload(s3, "k").put(1, PART).put(2, b"end")
    assert open_uploads(bucket) == 0
    upload.complete()
    assert (read(s3, "k"), bucket.keys()) == (PART + b"end", [])


@pytest.mark.parametrize("policy", ["ASYNC_THROUGH", "MUST_CACHE"])
def test_an_upload_completes_after_the_deletion_of_the_object_that_it_replaces(start_cluster, connect, bucket, policy):
    bucket.put("k", b"old")
    s3 = connect(start_cluster(flags=["--wPolicy", policy])).client()
    upload = Upload(s3, "k").put(1, PART).put(2, b"end")
    assert open_uploads(bucket) == 1
    s3.delete_object(Bucket="data", Key="k")
    upload.complete()
    assert read(s3, "k") == bucket.get("k") == PART + b"end"
    assert open_uploads(bucket) == 0


@pytest.mark.parametrize(("before", "after"), [("THROUGH", "ASYNC_THROUGH"), ("ASYNC_THROUGH", "THROUGH")])
def test_an_upload_completes_after_a_change_of_the_write_policy(start_cluster, connect, bucket, before, after):
    cluster = start_cluster(flags=["--wPolicy", before])
    s3 = connect(cluster).client()
    upload = Upload(s3, "k").put(1, PART)
    cluster.cli("ns", "setPolicy", "--wPolicy", after, "data")
    upload.put(2, b"end").complete()
    assert read(s3, "k") == bucket.get("k") == PART + b"end"


def test_parts_reach_the_store_as_they_arrive_and_need_no_cache_space(start_cluster, connect, bucket, proxy):
    s3 = connect(start_cluster(SMALL_CACHE)).client()
    upload = Upload(s3, "k", Tagging="a=b%20c%3D", ContentType="text/x").put(1, PART * 2).put(2, PART[::-1])
    upload.put(3, b"")
    sent = [
        part.headers.get("x-amz-decoded-content-length", part.request_bytes) for part in proxy.requests("UploadPart")
    ]
    assert list(map(int, sent)) == [10 * MIB, 5 * MIB, 0]
    proxy.clear()
    upload.complete()
    assert sum(request.request_bytes for request in proxy.requests()) < 1000 and len(proxy.requests()) <= 5
    assert read(s3, "k") == bucket.get("k") == PART * 2 + PART[::-1]
    assert bucket.client.get_object_tagging(Bucket=bucket.name, Key="k")["TagSet"] == [{"Key": "a", "Value": "b c="}]
    assert (bucket.head("k")["ContentType"], open_uploads(bucket)) == ("text/x", 0)


@pytest.mark.parametrize("block_size", ["64MB", "3000001", "1088KB"])
def test_the_completed_object_is_cached_from_the_chosen_parts(start_cluster, connect, proxy, block_size):
    cluster = start_cluster({"goosefs.user.block.size.bytes.default": block_size})
    s3, parts = connect(cluster).client(), {1: PART + b"odd", 3: PART[::-1] + PART[:70_001], 4: b"end"}
    upload = Upload(s3, "k").put(3, b"x" * len(parts[3])).put(2, b"unused")
    for number, data in parts.items():
        upload.put(number, data)
    upload.complete(*parts)
    content = b"".join(parts.values())
    assert read(s3, "k", Range="bytes=-9") == content[-9:] and read(s3, "k") == content
    assert proxy.requests("GetObject") == []
    eventually(lambda: used_bytes(cluster) == len(content), 60, "only the object to be cached")


@pytest.mark.own_cluster
def test_unequal_repeated_omitted_and_reordered_parts_over_two_gateways(cluster, gateway, bucket, proxy):
    parts = {2: PART + b"odd", 5: PART[::-1] + PART[:70_001], 9: b"end"}
    content = b"".join(parts.values())
    with proxy_process(cluster, cluster.address) as (_, port):
        clients = [gateway.client(), dataclasses.replace(gateway, port=port).client()]
        upload = Upload(clients[0], "k")
        sent = [(9, parts[9]), (5, PART), (3, b"omitted"), (2, b"replaced"), (5, parts[5]), (2, parts[2])]
        for index, (number, data) in enumerate(sent):
            upload.client = clients[index % 3 % 2]
            assert upload.put(number, data).parts[number] == f'"{hashlib.md5(data).hexdigest()}"'
        upload.client = clients[1]
        upload.complete(*parts)
        assert [read(client, "k") for client in clients] == [content, content]
        eventually(lambda: used_bytes(cluster) == len(content), 60, "only the object to be cached")
    assert bucket.get("k") == content
    assert len(proxy.requests("UploadPart")) == len(sent) and proxy.requests("GetObject") == []


@pytest.mark.own_cluster
def test_only_the_gaps_between_cached_parts_are_fetched(s3, bucket, proxy):
    bucket.put("source", PART[::-1] + b"odd")
    upload = Upload(s3, "k").put(1, PART + b"1").put(3, PART)
    response = s3.upload_part_copy(**upload.at, PartNumber=2, CopySource="data/source")
    upload.parts[2] = response["CopyPartResult"]["ETag"]
    upload.complete()
    assert read(s3, "k") == PART + b"1" + PART[::-1] + b"odd" + PART
    assert 5 * MIB < sum(request.response_bytes for request in proxy.requests("GetObject")) < 10 * MIB


@pytest.mark.own_cluster
@pytest.mark.parametrize("rule", ["policy", "restriction"])
def test_parts_obey_the_rules_of_the_cache(cluster, s3, bucket, proxy, tmp_path, rule):
    if rule == "policy":
        cluster.cli("ns", "setPolicy", "--wPolicy", "THROUGH", "data")
    else:
        (tmp_path / "hot").write_text("/data/hot\n")
        cluster.cli("ns", "cacheRestrict", "--apply", tmp_path / "hot")
    upload = Upload(s3, "k").put(1, PART)
    assert open_uploads(bucket) == 1
    upload.complete()
    assert read(s3, "k") == PART
    assert sum(request.response_bytes for request in proxy.requests("GetObject")) == len(PART)


@pytest.mark.minio
def test_uploads_and_copies_have_the_encryption_of_the_namespace(start_cluster, connect, bucket, proxy):
    s3 = connect(start_cluster(flags=["--attribute", "fs.s3a.encryption.algorithm=SSE-KMS"])).client()
    bucket.put("plain", b"plain")
    Upload(s3, "k").put(1, PART).put(2, PART).put(3, b"end").complete()
    s3.copy_object(Bucket="data", Key="copy", CopySource="data/plain")
    assert {bucket.head(key)["ServerSideEncryption"] for key in ["k", "copy"]} == {"aws:kms"}
    assert bucket.get("k") == PART * 2 + b"end"
    # Such ETags confirm nothing, so only the first part is sent twice.
    assert ["Content-MD5" in request.headers for request in proxy.requests("UploadPart")] == [False, True, True, True]


def test_a_rejected_part_does_not_replace_the_earlier_one(s3, gateway, bucket):
    upload = Upload(s3, "k").put(1, PART)
    with fails("BadDigest"):
        s3.upload_part(**upload.at, PartNumber=1, Body=PART[::-1], ChecksumCRC32="AAAAAA==")
    request = gateway.sign("PUT", f"/data/k?partNumber=1&uploadId={upload.at['UploadId']}", PART[::-1])
    gateway.connect(request[:-1]).close()
    with gateway.connect(request[:-1] + bytes([request[-1] ^ 1])) as connection:
        assert Response.read(connection).code == "XAmzContentSHA256Mismatch"
    upload.complete()
    assert read(s3, "k") == bucket.get("k") == PART


@pytest.mark.parametrize("fault", [{"status": 500}, {"headers": {"ETag": f'"{"0" * 32}"'}}], ids=["error", "corrupt"])
def test_the_worker_repeats_a_part_that_the_store_did_not_confirm(s3, bucket, proxy, fault):
    proxy.respond("UploadPart", times=1, **fault)
    Upload(s3, "k").put(1, PART).complete()
    assert bucket.get("k") == PART and len(proxy.requests("UploadPart")) == 2


@pytest.mark.own_cluster
def test_refusals_by_the_store_leave_the_upload_open(s3, bucket, proxy):
    with proxy.refuse("CreateMultipartUpload"), fails("AccessDenied"):
        Upload(s3, "k")
    upload = Upload(s3, "k").put(1, b"1")
    for operation, call in [
        ("UploadPart", lambda: upload.put(2, PART)),
        ("CompleteMultipartUpload", upload.complete),
        ("AbortMultipartUpload", lambda: s3.abort_multipart_upload(**upload.at)),
    ]:
        with proxy.refuse(operation), fails("AccessDenied"):
            call()
    upload.complete()
    assert bucket.get("k") == b"1" and "Uploads" not in s3.list_multipart_uploads(Bucket="data")


@pytest.mark.minio
def test_direct_changes_to_the_upload_and_its_key_are_noticed(s3, bucket, proxy):
    upload = Upload(s3, "k").put(1, b"ours")
    with concurrent.futures.ThreadPoolExecutor() as pool, proxy.hold("CompleteMultipartUpload") as held:
        done = pool.submit(upload.complete, IfNoneMatch="*")
        (request,) = held.wait()
        bucket.put("k", b"theirs")
    with fails("PreconditionFailed"):
        done.result()
    in_store = {"Bucket": bucket.name, "Key": "k", "UploadId": request.query["uploadId"]}
    bucket.client.upload_part(**in_store, PartNumber=1, Body=b"else")
    with fails("InvalidPart"):
        upload.complete()
    bucket.client.abort_multipart_upload(**in_store)
    for call in [upload.complete, lambda: upload.put(2, PART)]:
        with fails("NoSuchUpload"):
            call()
    s3.abort_multipart_upload(**upload.at)
    assert read(s3, "k") == b"theirs"


@pytest.mark.minio
def test_an_older_object_with_the_same_content_does_not_pass_for_a_completion(s3, bucket, proxy):
    Upload(s3, "k", Metadata={"version": "old"}).put(1, b"same").complete()
    upload = Upload(s3, "k", Metadata={"version": "new"}).put(1, b"same")
    in_store = proxy.requests("UploadPart")[-1].query["uploadId"]
    bucket.client.abort_multipart_upload(Bucket=bucket.name, Key="k", UploadId=in_store)
    for _ in range(2):
        with fails("NoSuchUpload"):
            upload.complete()
    assert s3.head_object(Bucket="data", Key="k")["Metadata"] == {"version": "old"}


def test_checksums_have_their_standard_check_values(gateway):
    data = b"123456789"
    expected = {"crc32": "cbf43926", "crc32c": "e3069283", "crc64nvme": "ae8b14860a799888"}
    expected |= {name: hashlib.new(name, data).hexdigest() for name in ("sha1", "sha256")}
    for name, value in expected.items():
        response = gateway.request("PUT", "/data/k", data, {"x-amz-checksum-algorithm": name.upper()})
        assert base64.b64decode(response.headers[f"x-amz-checksum-{name}"]).hex() == value


@pytest.mark.parametrize("algorithm", ["CRC32", "CRC32C", "CRC64NVME", "SHA256"])
def test_full_object_checksums_equal_those_of_a_single_put(s3, gateway, algorithm):
    header, requested = f"x-amz-checksum-{algorithm.lower()}", {"x-amz-checksum-algorithm": algorithm}
    expected = gateway.request("PUT", "/data/whole", PART + b"end", requested).headers[header]
    upload = Upload(s3, "k", ChecksumAlgorithm=algorithm, ChecksumType="FULL_OBJECT")
    for number, data in [(1, PART), (2, b"end")]:
        response = gateway.request("PUT", f"/data/k?partNumber={number}&uploadId={upload.at['UploadId']}", data)
        upload.parts[number] = response.headers["ETag"]
    assert upload.complete()[f"Checksum{algorithm}"] == expected


@pytest.mark.own_cluster
@pytest.mark.minio
def test_a_completion_can_be_repeated_after_a_crash_hid_its_outcome(cluster, connect, bucket, proxy):
    gateway = connect(cluster)
    upload = Upload(gateway.client(), "k").put(1, PART).put(2, b"end")
    with concurrent.futures.ThreadPoolExecutor() as pool, proxy.hold("CompleteMultipartUpload", after=True) as held:
        pool.submit(upload.complete)
        held.wait()
        cluster.restart()
    with proxy_process(cluster, cluster.address) as (_, port):
        upload.client = dataclasses.replace(gateway, port=port).client()
        assert upload.complete()["ETag"] == bucket.head("k")["ETag"]
        assert read(upload.client, "k") == PART + b"end"


@pytest.mark.full
def test_an_upload_begun_by_release_0_2_stays_in_the_cache(start_cluster, connect, bucket, second_binary):
    cluster = start_cluster(binary=second_binary)
    gateway = connect(cluster)
    upload = Upload(gateway.client(), "k").put(1, PART)
    cluster.stop()
    cluster.binary = os.environ["GOOSEFS_BIN"]
    cluster.start()
    with proxy_process(cluster, cluster.address) as (_, port):
        upload.client = dataclasses.replace(gateway, port=port).client()
        upload.put(2, b"end")
        assert open_uploads(bucket) == 0
        upload.complete()
    assert bucket.get("k") == PART + b"end"


@pytest.mark.own_cluster
def test_uploads_are_listed_in_key_order(s3):
    uploads = [Upload(s3, key).at for key in ["z", "d/1", "a", "d/2", "a"]]
    pages = s3.get_paginator("list_multipart_uploads").paginate(Bucket="data", Delimiter="/", MaxUploads=1)
    result = pages.build_full_result()
    assert [it["UploadId"] for it in result["Uploads"]] == [uploads[n]["UploadId"] for n in [2, 4, 0]]
    assert result["CommonPrefixes"] == [{"Prefix": "d/"}]
    for wrong in [{"Key": "a"}, {"UploadId": "../data"}]:
        with fails("NoSuchUpload"):
            s3.abort_multipart_upload(**uploads[0] | wrong)


@pytest.mark.own_cluster
@pytest.mark.parametrize("end", ["abort", pytest.param("expiry", marks=pytest.mark.full)])
def test_unfinished_uploads_free_their_space(cluster, connect, bucket, end):
    gateway = connect(cluster)
    upload = Upload(gateway.client(), "k").put(1, PART)
    eventually(lambda: used_bytes(cluster) >= len(PART), 60, "the part to be counted")
    assert open_uploads(bucket) == 1
    if end == "abort":
        upload.client.abort_multipart_upload(**upload.at)
    else:
        cluster.overrides["goosefs.master.staging.lifetime"] = "1s"
        cluster.restart()
    with proxy_process(cluster, cluster.address) as (_, port):
        s3 = dataclasses.replace(gateway, port=port).client()
        eventually(lambda: "Uploads" not in s3.list_multipart_uploads(Bucket="data"), 90, "the upload to go")
    eventually(lambda: used_bytes(cluster) == 0, 60, "the part to be freed")
    assert open_uploads(bucket) == 0


def test_upload_survives_a_gateway_restart_and_a_master_failover(group):
    with proxy_process(group, group.addresses("rpc")) as (_, port):
        gateway = Endpoint.create_key(group.run, port, getpass.getuser())
        gateway.client().create_bucket(Bucket="data")
        upload = Upload(gateway.client(), "k").put(1, PART)
    with proxy_process(group, group.addresses("rpc")) as (_, port):
        upload.client = dataclasses.replace(gateway, port=port).client()
        upload.put(2, PART[::-1])
        group.kill(group.leader())
        upload.put(3, b"end").complete()
        assert read(upload.client, "k") == (group.directory / "ufs/data/k").read_bytes() == PART + PART[::-1] + b"end"


def test_relayed_upload_survives_restarts_and_a_master_failover(group, bucket, proxy):
    group.run("ns", "create", "data", f"s3://{bucket.name}/", *store_flags(proxy.endpoint))
    with proxy_process(group, group.addresses("rpc")) as (_, port):
        gateway = Endpoint.create_key(group.run, port, getpass.getuser())
        upload = Upload(gateway.client(), "k").put(1, PART)
    with proxy_process(group, group.addresses("rpc")) as (_, port):
        upload.client = dataclasses.replace(gateway, port=port).client()
        upload.put(2, PART[::-1])
        group.processes.pop("worker").close()
        group.start_worker("worker", *group.worker_ports)
        upload.put(3, PART)
        group.kill(group.leader())
        upload.put(4, b"end").complete()
        assert read(upload.client, "k") == bucket.get("k") == PART + PART[::-1] + PART + b"end"
    assert len(proxy.requests("UploadPart")) == 4 and proxy.requests("AbortMultipartUpload") == []


@pytest.mark.full
def test_uploads_continue_without_their_worker_and_are_cached_among_several(group, bucket, proxy):
    group.start_worker("second", *free_ports(2))
    group.run("ns", "create", "data", f"s3://{bucket.name}/", *store_flags(proxy.endpoint))
    eventually(lambda: group.metric(group.leader(), "Cluster_Workers") == 2, 60, "two workers")
    with proxy_process(group, group.addresses("rpc")) as (_, port):
        s3 = Endpoint.create_key(group.run, port, getpass.getuser()).client()
        for n in range(4):
            Upload(s3, f"cached{n}").put(1, PART).put(2, b"end").complete()
            eventually(lambda n=n: "100%" in group.run("fs", "ls", f"/data/cached{n}"), 60, "the cached object")
            assert read(s3, f"cached{n}") == PART + b"end"
        assert proxy.requests("GetObject") == []
        uploads = [Upload(s3, str(n)).put(1, PART) for n in range(6)]
        group.processes.pop("second").close()
        for n, upload in enumerate(uploads):
            upload.put(2, b"end").complete()
            assert read(s3, str(n)) == PART + b"end"


def test_slow_completion_keeps_the_connection_alive(s3, gateway, proxy, bucket):
    upload = Upload(s3, "k").put(1, b"1")
    part = f"<Part><PartNumber>1</PartNumber><ETag>{upload.parts[1]}</ETag></Part>"
    body = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
    request = gateway.sign("POST", f"/data/k?uploadId={upload.at['UploadId']}", body)
    with contextlib.ExitStack() as stack:
        with proxy.hold("CompleteMultipartUpload"):
            response = http.client.HTTPResponse(stack.enter_context(gateway.connect(request)))
            response.begin()
        assert ElementTree.fromstring(response.read()).findtext("{*}ETag").endswith('-1"')
    assert bucket.get("k") == b"1"

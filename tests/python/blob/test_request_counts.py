"""Each operation costs at most as many requests on Azure as on S3."""

import os
import time

import pytest

from s3.gateway import MIB, Upload, read
from stores.azure import azure_flags
from stores.cluster import store_flags

pytestmark = [pytest.mark.full, pytest.mark.minio]

EXISTING = {"stat": b"x", "read": b"x"} | {f"tree/{number}": b"x" for number in range(20)}


def operations(cluster, s3, mount):
    def put(key, size):
        s3.put_object(Bucket="data", Key=key, Body=bytes(size))

    def append(name):
        with open(mount / name, "ab") as file:
            file.write(b"line")

    def upload_in_parts():
        upload = Upload(s3, "parts").put(1, bytes(8 * MIB)).put(2, b"x")
        # Within a second of its start, the completion would reuse the first lookup of the key.
        time.sleep(1)
        upload.complete()

    return {
        "stat": lambda: cluster.cli("fs", "stat", "/data/stat"),
        "stat of a missing name": lambda: os.path.exists(mount / "missing"),
        "cold read": lambda: read(s3, "read"),
        "warm read": lambda: read(s3, "read"),
        "listing": lambda: s3.list_objects_v2(Bucket="data", Prefix="tree/"),
        "mkdir": lambda: cluster.cli("fs", "mkdir", "/data/directory"),
        "create": lambda: (mount / "created").write_bytes(b"x"),
        "small write": lambda: put("small", 1),
        "large write": lambda: put("large", 20 * MIB),
        "multipart upload": upload_in_parts,
        "small append": lambda: append("small"),
        "large append": lambda: append("large"),
        "copy": lambda: s3.copy_object(Bucket="data", Key="copy", CopySource="data/read"),
        "file rename": lambda: cluster.cli("fs", "mv", "/data/large", "/data/renamed"),
        "tree rename": lambda: cluster.cli("fs", "mv", "/data/tree", "/data/moved"),
        "file delete": lambda: cluster.cli("fs", "rm", "/data/renamed"),
        "tree delete": lambda: cluster.cli("fs", "rm", "-R", "/data/moved"),
    }


def test_azure_needs_no_more_requests_than_s3(start_local, connect, start_mount, bucket, proxy, container, front):
    def count(store, log, uri, flags):
        store.put_many(EXISTING)
        cluster = start_local()
        # Rechecks would make the counts depend on the time.
        cluster.cli("ns", "create", "data", uri, *flags, "--freshness", "never")
        s3 = connect(cluster).client()
        # The first use detects the kind of store.
        s3.put_object(Bucket="data", Key="first", Body=b"x")
        counts = {}
        for name, operation in operations(cluster, s3, start_mount(cluster)).items():
            log.clear()
            operation()
            counts[name] = len(log.requests())
        return counts

    on_s3 = count(bucket, proxy, f"s3://{bucket.name}", store_flags(proxy.endpoint))
    on_azure = count(container, front, container.uri, azure_flags(front.endpoint))
    for name in on_s3:
        print(f"{name}: {on_s3[name]} on S3, {on_azure[name]} on Azure")
    assert container.contents() == bucket.contents()
    assert [name for name in on_s3 if on_azure[name] > on_s3[name]] == []
    assert [name for name in on_azure if on_azure[name] == 0] == ["warm read"]

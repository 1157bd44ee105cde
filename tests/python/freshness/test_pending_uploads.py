"""Conditional changes of a file that awaits its first upload."""

import errno
import os

import pytest

from conftest import eventually
from fuse.conftest import SMALL_STREAM_LIMIT, fails
from fuse.test_checkpoints import ASYNC, PROMPT_UPLOADS


@pytest.fixture
def cluster(start_cluster):
    settings = {"goosefs.master.persistence.initial.wait.time": "1h"}
    return start_cluster(settings, ASYNC)


def test_a_change_before_the_first_upload_keeps_another_programs_object(bucket, mount):
    for name, mode in {"appended": "ab", "edited": "r+b"}.items():
        (mount / name).write_bytes(b"ours")
        assert name not in bucket.keys()
        bucket.put(name, b"theirs")
        with fails(errno.ESTALE), open(mount / name, mode) as file:
            file.write(b"++")
        assert bucket.get(name) == b"theirs"
        assert (mount / name).read_bytes() == b"ours"

    mount.sh("printf first >free; printf ' second' >>free")
    assert bucket.get("free") == b"first second"


def test_a_conditional_put_before_the_first_upload_keeps_another_programs_object(bucket, s3):
    etag = s3.put_object(Bucket="data", Key="f", Body=b"ours")["ETag"]
    assert bucket.keys() == []
    bucket.put("f", b"theirs")
    with pytest.raises(s3.exceptions.ClientError, match="PreconditionFailed"):
        s3.put_object(Bucket="data", Key="f", Body=b"changed", IfMatch=etag)
    assert bucket.get("f") == b"theirs"


def test_a_streaming_append_outlasts_the_first_upload(start_cluster, bucket, proxy, start_mount):
    cluster = start_cluster(PROMPT_UPLOADS, ASYNC)
    mount = start_mount(cluster, f"{SMALL_STREAM_LIMIT},goosefs.user.file.persistence.initial.wait.time=1h")
    data = bytes(20 << 20)
    with open(mount / "f", "wb", buffering=0) as file:
        file.write(b"first")
        os.fsync(file)
        file.write(data)
        eventually(lambda: proxy.requests("UploadPart", "f"), what="the append to reach the store")
        assert bucket.keys() == []
        cluster.cli("fs", "persist", "/data/f")
        assert bucket.get("f") == b"first"
    assert bucket.get("f") == b"first" + data
    assert len(proxy.requests("CreateMultipartUpload", "f")) == 1

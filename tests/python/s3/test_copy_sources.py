"""A raw plus in `x-amz-copy-source` is a space for s5cmd, and a plus for some other clients."""

import pytest

from s3.gateway import Upload, listed, read

pytestmark = pytest.mark.shared_cluster


def copy(gateway, source, query=""):
    return gateway.request("PUT", f"/data/copy{query}", headers={"x-amz-copy-source": f"data/{source}"})


@pytest.mark.parametrize(
    "stored, header, expected",
    [
        (["a b"], "a+b", "a b"),
        (["a b", "a+b"], "a+b", "a b"),
        (["a+b"], "a+b", "a+b"),
        (["a b", "a+b"], "a%2Bb", "a+b"),
        (["a b c", "a+b c"], "a+b%20c", "a+b c"),
        (["a b+c", "a+b+c"], "a+b%2Bc", "a b+c"),
    ],
)
def test_a_plus_names_a_space_first(gateway, bucket, stored, header, expected):
    bucket.put_many({key: key.encode() for key in stored})
    assert copy(gateway, header).status == 200
    assert bucket.get("copy") == expected.encode()


def test_the_source_of_a_part_is_read_in_the_same_way(gateway, s3, bucket):
    bucket.put_many({"a b": b"space", "a+b": b"plus"})
    upload = Upload(s3, "copy")
    assert copy(gateway, "a+b", f"?partNumber=1&uploadId={upload.at['UploadId']}").status == 200
    upload.parts[1] = s3.list_parts(**upload.at)["Parts"][0]["ETag"]
    upload.complete()
    assert bucket.get("copy") == b"space"


def test_the_store_decides_whether_the_key_with_a_space_exists(start_cluster, connect, bucket):
    gateway = connect(start_cluster(flags=["--freshness", "1h"]))
    assert copy(gateway, "a+b").code == "NoSuchKey"
    bucket.put("a+b", b"plus")
    assert listed(gateway.client())[0] == ["a+b"]
    bucket.put("a b", b"space")
    assert copy(gateway, "a+b").status == 200
    assert bucket.get("copy") == read(gateway.client(), "a b") == b"space"
    bucket.delete("a b")
    assert copy(gateway, "a+b").status == 200
    assert bucket.get("copy") == b"plus"


def test_a_denial_or_an_error_does_not_select_the_other_key(cluster, connect, gateway, bucket, proxy):
    bucket.put_many({"a b": b"space", "a+b": b"plus"})
    cluster.cli("fs", "chmod", "777", "/data")
    cluster.cli("fs", "chmod", "600", "/data/a b")
    assert copy(connect(cluster, "stranger"), "a+b").code == "AccessDenied"
    with proxy.refuse("HeadObject", "a b", status=400, code="InvalidRequest"):
        assert copy(gateway, "a+b").status >= 400
    assert bucket.keys() == ["a b", "a+b"]

"""What works while the store fails, as listed in docs/operate/errors.md."""

import pytest
from goosefs import WriteType, exceptions


def test_known_files_stay_usable_and_new_names_fail(cluster, fs, bucket, proxy):
    bucket.put("d/stored", b"stored")
    cluster.cli("fs", "load", "/data/d")
    fs.write_file("/data/d/cached", b"cached", write_type=WriteType.MustCache)
    with proxy.refuse(status=503, code="ServiceUnavailable"):
        assert "/data/d/stored" in cluster.cli("fs", "ls", "/data/d")
        for name in ["stored", "cached"]:
            assert cluster.cli("fs", "cat", f"/data/d/{name}") == name
        cluster.cli("fs", "chmod", "600", "/data/d/stored")
        cluster.cli("fs", "rm", "/data/d/cached")
        for write_type in [WriteType.MustCache, WriteType.AsyncThrough, WriteType.CacheThrough]:
            with pytest.raises(exceptions.GoosefsError, match="503"):
                fs.write_file("/data/d/new", b"new", write_type=write_type)
    fs.write_file("/data/d/new", b"new", write_type=WriteType.CacheThrough)
    assert bucket.contents()["d/new"] == b"new"


def test_a_write_to_a_silent_store_blames_the_store_and_not_the_worker(cluster, proxy, tmp_path):
    (tmp_path / "f").write_bytes(bytes(9 << 20))
    limits = ["-Dgoosefs.user.streaming.data.timeout=3s", "-Dgoosefs.user.master.polling.timeout=1s"]
    with proxy.hold("UploadPart"):
        done = cluster.run("fs", "copyFromLocal", tmp_path / "f", "/data/f", *limits)
    assert "its under store has been silent for 3 s" in done.stderr

"""`fs persist` uploads every file that it can before it reports the others."""

from goosefs import WriteType


def test_an_open_file_and_a_missing_path_do_not_stop_the_other_uploads(cluster, fs, bucket):
    for name in "az":
        fs.write_file(f"/data/{name}", name.encode(), write_type=WriteType.MustCache)
    writer = fs.create_file("/data/open", write_type=WriteType.MustCache)
    writer.write(b"unfinished")
    done = cluster.run("fs", "persist", "/data/missing", "/data")
    writer.close()
    assert done.returncode == 1
    assert bucket.contents() == {"a": b"a", "z": b"z"}
    assert done.stdout.count("persisted file") == 2
    assert "/data/open" in done.stderr and "/data/missing" in done.stderr

    cluster.cli("fs", "persist", "/data")
    assert bucket.contents()["open"] == b"unfinished"


def test_every_file_that_times_out_is_reported(cluster, fs, proxy):
    for name in "abc":
        fs.write_file(f"/data/{name}", b"x", write_type=WriteType.MustCache)
    with proxy.refuse("PutObject"):
        done = cluster.run("fs", "persist", "-t", "1ms", "/data")
    assert done.returncode == 1
    assert all(f"/data/{name} is not persisted" in done.stderr for name in "abc"), done.stderr

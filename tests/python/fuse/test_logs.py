"""Appends from several mounts, readers that follow them, and the commits of files that stay open."""

import itertools
import os
import subprocess
import time

import pytest

from conftest import eventually
from fuse.conftest import (
    APPEND,
    MIB,
    NO_PERIODIC_COMMITS,
    NO_TIMEOUTS,
    REWRITE,
    SMALL_STREAM_LIMIT,
    UPDATE,
    content,
)
from fuse.process import together

pytestmark = pytest.mark.shared_cluster

SHORT_INTERVAL = "goosefs.fuse.commit.interval=500ms"


def sent_bytes(proxy):
    return sum(request.request_bytes for request in proxy.requests())


def wait_for_periodic_commits(writer, reader, count=2, meanwhile=lambda: None):
    """Waits until the writer's mount has committed a new log `count` times, so any earlier change was due too."""

    def committed_ticks():
        meanwhile()
        return len(reader.read_file("clock"))

    fd = writer.create("clock", APPEND)
    for ticks in range(1, count + 1):
        writer.write(fd, b".")
        eventually(lambda ticks=ticks: committed_ticks() == ticks, what="a periodic commit")


@pytest.fixture
def start_pair(start_scratch, start_process):
    """Starts a writer in a mount with the given options, and a reader in another mount."""
    return lambda options="": (start_process(start_scratch(options)), start_process(start_scratch(NO_TIMEOUTS)))


def test_shell_loops_on_two_mounts_lose_no_line(hosts):
    script = "for n in $(seq 50); do echo {} $n >>log; done"
    a, b = hosts
    assert together((a, "system", script.format("a")), (b, "system", script.format("b"))) == [0, 0]
    lines = a.read_file("log").decode().splitlines()
    assert sorted(lines, key=lambda line: line[0]) == [f"{host} {n}" for host in "ab" for n in range(1, 51)]


@pytest.mark.parametrize("sync_every", [None, 4, 1000], ids=["reopened", "synced", "open"])
def test_concurrent_appends_are_whole_and_in_order(cluster, bucket, start_mount, start_process, sync_every):
    first, second = (start_mount(cluster, options=SHORT_INTERVAL) for _ in range(2))
    writers = [start_process(mount) for mount in (first, first, second)]
    count = 12 if sync_every is None else 40
    # Many lines cross a page boundary, where the kernel may split a write.
    lines = [[b"%d %d %s\n" % (writer, n, b"x" * (n * 997 % 6000)) for n in range(count)] for writer in range(3)]
    together(*((writer, "append_lines", "log", own, sync_every) for writer, own in zip(writers, lines, strict=True)))
    log = bucket.get("log")
    assert sorted(log.splitlines(keepends=True), key=lambda line: line[0]) == list(itertools.chain(*lines))
    assert [writer.read_file("log") for writer in writers] == [log] * 3


def test_open_writers_take_turns(hosts):
    logs = [(host, host.create("log", APPEND)) for host in hosts]
    for n, (host, fd) in enumerate(logs * 3):
        host.write(fd, b"%d\n" % n)
        host.fsync(fd)
    assert [host.read_file("log") for host in hosts] == [b"0\n1\n2\n3\n4\n5\n"] * 2


def test_an_append_lands_at_the_end_of_another_programs_object(mount, bucket):
    (mount / "f").write_bytes(b"old")
    mount.wait_until_closed()
    with open(mount / "f", "ab", buffering=0) as file:
        file.write(b" appended")
        bucket.put("f", b"outside")
    assert (mount / "f").read_bytes() == bucket.get("f") == b"outside appended"


def test_tail_follows_appends_and_rotation(hosts, tmp_path):
    a, b = hosts
    a.write_file("log", b"first\n")
    output, expected = tmp_path / "output", b"first\n"
    with open(output, "wb") as stdout:
        tail = subprocess.Popen(["tail", "-F", "-s", "0.05", b.mount / "log"], stdout=stdout)
    try:
        eventually(lambda: output.read_bytes() == expected, what="the first line")
        rotations = [("renamed", "mv log log.1"), ("truncated", "truncate -s 0 log"), ("rewritten", ": >log")]
        for word, before in [("second", ":"), ("third", ":"), *rotations]:
            assert a.system(f"{before}; echo {word} >>log") == 0
            expected += f"{word}\n".encode()
            eventually(lambda expected=expected: output.read_bytes() == expected, what=f"the line {word}")
    finally:
        tail.kill()
        tail.wait(30)


@pytest.mark.parametrize("options", ["", "direct_io"])
def test_an_open_reader_follows_appends_but_not_a_rewrite(start_scratch, start_process, options):
    writer, reader = start_process(start_scratch()), start_process(start_scratch(f"{NO_TIMEOUTS},{options}"))
    writer.write_file("log", b"first\n")
    fd = reader.open("log", os.O_RDONLY)
    assert (reader.read(fd, 100), reader.read(fd, 100)) == (b"first\n", b"")
    for line in [b"second\n", b"third\n"]:
        writer.write_file("log", line, "ab")
        assert eventually(lambda: reader.read(fd, 100)) == line
    writer.write_file("log", b"a new version that is longer than the old one\n")
    assert reader.read_all(fd) == b"first\nsecond\nthird\n"


@pytest.mark.not_about_open
def test_a_synchronous_append_is_committed_when_it_returns(start_pair):
    writer, reader = start_pair()
    writer.create("log", APPEND | os.O_DSYNC, b"durable\n")
    assert reader.read_file("log") == b"durable\n"


@pytest.mark.parametrize(
    ("old", "flags"), [(None, REWRITE), (b"", REWRITE), (None, APPEND), (b"old", APPEND)], ids=["w", "empty", "a", "a+"]
)
def test_a_new_file_or_an_append_is_committed_while_it_stays_open(start_pair, old, flags):
    writer, reader = start_pair(SHORT_INTERVAL)
    if old is not None:
        reader.write_file("events", old)
    fd, expected = writer.create("events", flags), old or b""
    for line in [b"one\n", b"two\n"]:
        writer.write(fd, line)
        expected += line
        eventually(lambda expected=expected: reader.read_file("events") == expected, 20, "a periodic commit")
    writer.close(fd)
    assert reader.read_file("events") == expected


@pytest.mark.full
def test_the_default_interval_commits_and_a_negative_one_does_not(start_pair, start_scratch, start_process):
    disabled = start_process(start_scratch(NO_PERIODIC_COMMITS))
    disabled.create("never", REWRITE, b"line\n")
    writer, reader = start_pair("")
    writer.create("events", REWRITE, b"line\n")
    assert reader.read_file("events") == b""
    eventually(lambda: reader.read_file("events") == b"line\n", 60, "a periodic commit")
    assert reader.read_file("never") == b""


def test_part_of_a_new_file_does_not_replace_another_mounts_version(start_pair):
    writer, reader = start_pair("goosefs.fuse.commit.interval=2s")
    fd = writer.create("checkpoint", REWRITE)
    reader.write_file("checkpoint", b"whole")
    writer.write(fd, b"ha")
    wait_for_periodic_commits(writer, reader)
    assert reader.read_file("checkpoint") == b"whole"
    writer.write(fd, b"lves")
    writer.close(fd)
    assert reader.read_file("checkpoint") == b"halves"


@pytest.mark.not_about_open
def test_a_rewrite_is_committed_only_by_fsync_or_close(start_pair):
    writer, reader = start_pair(SHORT_INTERVAL)
    for name in ["truncated", "patched"]:
        reader.write_file(name, b"whole")
    truncated, patched = writer.create("truncated", REWRITE, b"half"), writer.create("patched", UPDATE, b"W")
    wait_for_periodic_commits(writer, reader)
    assert (reader.read_file("truncated"), reader.read_file("patched")) == (b"whole", b"whole")
    writer.fsync(truncated)
    writer.close(patched)
    assert (reader.read_file("truncated"), reader.read_file("patched")) == (b"half", b"Whole")


@pytest.mark.parametrize(
    ("options", "size", "seconds"),
    [
        pytest.param(SMALL_STREAM_LIMIT, 8 * MIB, 2, id="without-a-copy"),
        pytest.param("", 66 * MIB, 8, id="large", marks=pytest.mark.full),
    ],
)
@pytest.mark.not_about_open
def test_a_large_stream_is_committed_only_at_close(start_pair, options, size, seconds):
    writer, reader = start_pair(f"goosefs.fuse.commit.interval={seconds}s,{options}")
    data, began = content(size), time.monotonic()
    fd = writer.create("f", REWRITE, data)
    if time.monotonic() - began >= seconds:
        pytest.skip("a commit was due before the stream had become large")
    wait_for_periodic_commits(writer, reader)
    assert reader.stat("f").st_size == 0
    writer.close(fd)
    assert reader.read_file("f") == data


@pytest.mark.full
def test_a_file_is_committed_less_often_as_it_grows(start_pair):
    writer, reader = start_pair("goosefs.fuse.commit.interval=8s")
    fd = writer.create("large", APPEND, bytes(256 * MIB))
    writer.fsync(fd)
    written = time.monotonic()
    writer.write(fd, b"line\n")

    def check_not_early():
        # This length doubles the interval. A slow machine only adds to the delay.
        assert reader.stat("large").st_size == 256 * MIB or time.monotonic() - written > 14

    # Commits start early, so three of a small file take more than two intervals and, unless delayed, less than three.
    wait_for_periodic_commits(writer, reader, 3, check_not_early)
    # A write waits for a commit that has started.
    writer.write(fd, b"line\n")
    assert reader.stat("large").st_size > 256 * MIB


@pytest.mark.not_about_open
def test_child_processes_do_not_commit_their_parents_file(cluster, bucket, proxy, start_mount, start_process):
    parent, data = start_process(start_mount(cluster, options=NO_PERIODIC_COMMITS)), content(MIB)
    fd = parent.create("f", REWRITE)
    for n in range(10):
        parent.write_all(fd, data)
        # The child closes the descriptor either at `exec` or when it exits.
        parent.set_inheritable(fd, n % 2 == 0)
        assert parent.system("true") == 0
    assert bucket.keys() == []
    parent.close(fd)
    assert bucket.get("f") == data * 10
    assert sent_bytes(proxy) < 11 * MIB


@pytest.mark.not_about_open
def test_a_child_that_writes_an_inherited_descriptor_commits_it(start_pair):
    parent, reader = start_pair(NO_PERIODIC_COMMITS)
    fd = parent.create("f", REWRITE, b"parent ")
    parent.set_inheritable(fd, True)
    assert parent.system(f"/bin/echo child >&{fd}") == 0
    assert reader.read_file("f") == b"parent child\n"


@pytest.mark.not_about_open
def test_an_append_sends_only_new_bytes_and_keeps_the_cached_prefix(cluster, bucket, proxy, start_mount):
    writer, reader, data = start_mount(cluster), start_mount(cluster), content(20 * MIB)
    (writer / "log").write_bytes(data)
    for _ in range(2):
        proxy.clear()
        writer.sh("echo line >>log")
        data += b"line\n"
        assert sent_bytes(proxy) < 6 * MIB
        assert (reader / "log").read_bytes() == data
        assert proxy.requests("GetObject") == []
    assert bucket.get("log") == data


@pytest.mark.own_cluster
@pytest.mark.full
@pytest.mark.minio
def test_an_append_to_a_gibibyte_log_sends_little(mount, bucket, proxy):
    part, client, log = content(64 * MIB), bucket.client, {"Bucket": bucket.name, "Key": "log"}
    bucket.put("part", part)
    upload = log | {"UploadId": client.create_multipart_upload(**log)["UploadId"]}
    copies = (client.upload_part_copy(**upload, PartNumber=n, CopySource=f"{bucket.name}/part") for n in range(1, 17))
    parts = [{"PartNumber": n, "ETag": copy["CopyPartResult"]["ETag"]} for n, copy in enumerate(copies, 1)]
    client.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    try:
        mount.sh("echo line | tee -a log")
        assert sent_bytes(proxy) < 6 * MIB
        assert bucket.head("log")["ContentLength"] == 1024 * MIB + 5
        assert client.get_object(**log, Range="bytes=-105")["Body"].read() == part[-100:] + b"line\n"
    finally:
        bucket.delete("log")


@pytest.mark.parametrize("size", [1, 6 * MIB], ids=["sent again", "copied"])
@pytest.mark.not_about_open
def test_an_append_keeps_the_tags_of_the_object(cluster, bucket, start_mount, start_process, size):
    bucket.put("log", b"x" * size, Tagging="expires=soon")
    writer = start_process(start_mount(cluster))
    assert writer.system("echo line >>log") == 0
    assert bucket.get("log") == b"x" * size + b"line\n"
    found = bucket.client.get_object_tagging(Bucket=bucket.name, Key="log")["TagSet"]
    assert found == [{"Key": "expires", "Value": "soon"}]

"""Appends beside the kernel's page cache. They bypass it or not, depending on the kernel and on the descriptor."""

import contextlib
import fcntl
import mmap
import os

import pytest

from fuse.conftest import APPEND, NO_TIMEOUTS, content
from fuse.process import together

PAGE = mmap.PAGESIZE
LONG_INTERVAL = "goosefs.fuse.commit.interval=1h"
# The flags of `open`, and then those of `F_SETFL`.
APPENDERS = {
    "a": (os.O_WRONLY | os.O_APPEND, os.O_APPEND),
    "a+": (os.O_RDWR | os.O_APPEND, os.O_APPEND),
    "F_SETFL": (os.O_WRONLY, os.O_APPEND),
}


@contextlib.contextmanager
def opened(path, flags, later_flags):
    fd = os.open(path, flags)
    try:
        fcntl.fcntl(fd, fcntl.F_SETFL, later_flags)
        yield fd
    finally:
        os.close(fd)


def test_an_append_to_a_file_that_was_read_is_not_read_and_stored_as_zeros(scratch, scratch_store):
    assert scratch.sh("echo one >f; cat f; echo two >>f; cat f; sed -i s/one/ONE/ f") == "one\none\ntwo\n"
    assert (scratch_store / "f").read_bytes() == b"ONE\ntwo\n"


def test_an_open_reader_and_a_mapping_show_each_append(scratch):
    for name, flags in APPENDERS.items():
        path, expected = scratch / name, b"first"
        path.write_bytes(expected)
        with open(path, "rb", buffering=0) as reader, opened(path, *flags) as writer:
            for size in [1, PAGE - 6, PAGE, 7, 3 * PAGE]:
                with mmap.mmap(reader.fileno(), 0, prot=mmap.PROT_READ) as mapping:
                    assert mapping[:] == os.pread(reader.fileno(), len(expected), 0) == expected, name
                    os.write(writer, content(size))
                    expected += content(size)
                    assert os.pread(reader.fileno(), len(expected), 0) == expected, name


def test_an_append_and_a_changed_mapping_of_the_last_page_are_both_stored(scratch, scratch_store):
    for name, flags in APPENDERS.items():
        (scratch / name).write_bytes(b"one\n")
        with open(scratch / name, "r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
            with opened(scratch / name, *flags) as writer:
                mapping[0:1] = b"O"
                os.write(writer, b"two\n")
                mapping[1:2] = b"N"
            mapping.flush()
    assert {(scratch_store / name).read_bytes() for name in APPENDERS} == {b"ONe\ntwo\n"}


def test_a_write_after_clearing_o_append_is_read_back_and_outlasts_a_changed_mapping(scratch, scratch_store):
    (scratch / "f").write_bytes(b"abc")
    with open(scratch / "f", "r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
        mapping[0:1] = b"A"
        with opened(scratch / "f", os.O_WRONLY | os.O_APPEND, 0) as writer:
            os.pwrite(writer, b"B", 1)
        assert mapping[:] == b"ABc"
    assert (scratch_store / "f").read_bytes() == b"ABc"


def test_an_append_after_a_restart_is_not_read_as_zeros(scratch):
    (scratch / "f").write_bytes(b"one\n")
    with open(scratch / "f", "rb", buffering=0) as reader, opened(scratch / "f", *APPENDERS["a"]) as writer:
        assert reader.read() == b"one\n"
        scratch.replace_daemon("restart")
        assert os.pread(reader.fileno(), 4, 0) == b"one\n"
        os.write(writer, b"two\n")
        assert reader.read(4) == b"two\n"


def test_a_reader_gets_the_lines_of_two_hosts_in_their_stored_order(start_scratch):
    here, there = start_scratch(LONG_INTERVAL), start_scratch(NO_TIMEOUTS)
    for name, flags in APPENDERS.items():
        (here / name).write_bytes(b"first\n")
        with open(here / name, "rb", buffering=0) as reader, opened(here / name, *flags) as writer:
            lines = reader.read()
            for n in range(3):
                with open(there / name, "ab") as other:
                    other.write(b"there %d\n" % n)
                os.write(writer, b"here %d\n" % n)
                # The writer's own process reads without a commit, until the file is known to be shared.
                if n == 0:
                    os.fsync(writer)
                lines += reader.read()
            os.fsync(writer)
            lines += reader.read()
        assert lines == (there / name).read_bytes(), name
        assert lines == b"first\n" + b"".join(b"there %d\nhere %d\n" % (n, n) for n in range(3)), name


@pytest.mark.full
@pytest.mark.parametrize("mode", ["ab", "a+b"])
def test_followers_beside_two_hosts_appends_read_whole_lines(start_scratch, start_process, mode):
    mounts = [start_scratch(LONG_INTERVAL) for _ in range(2)]
    writers, followers = ([start_process(mount) for mount in mounts] for _ in range(2))
    # Most lines cross a page boundary, where the page cache may split a write.
    lines = [[b"%d %d %s\n" % (host, n, b"x" * (n * 997 % 6000)) for n in range(60)] for host in range(2)]
    length = sum(len(line) for own in lines for line in own)
    os.close(os.open(mounts[0] / "log", APPEND))
    for follower in followers:
        follower.start("follow", follower.open("log", os.O_RDONLY), length)
    together(*((writer, "append_lines", "log", own, 7, mode) for writer, own in zip(writers, lines, strict=True)))
    log = (start_scratch() / "log").read_bytes()
    assert sorted(log.splitlines(keepends=True), key=lambda line: line[0]) == lines[0] + lines[1]
    assert [follower.result() for follower in followers] == [log, log]

"""Files that are bound into a container, as by `docker -v FILE` or `subPath`. The kernel never looks them up again."""

import concurrent.futures
import errno
import os
import tempfile

import numpy
import pytest

from conftest import eventually
from fuse.conftest import LONG_TIMEOUTS, NO_TIMEOUTS, REWRITE, content, fails, needs_root

pytestmark = [needs_root, pytest.mark.shared_cluster]
USER = 45678


def send(path):
    """Reads like BusyBox's `cat`, without a call that makes the kernel ask for the length."""
    fd = os.open(path, os.O_RDONLY)
    with tempfile.TemporaryFile() as copy:
        try:
            while os.sendfile(copy.fileno(), fd, None, 1 << 20):
                pass
        finally:
            os.close(fd)
        return os.pread(copy.fileno(), 1 << 24, 0)


@pytest.fixture
def remote(scratch):
    scratch.sh("chmod 755 .; printf old >f")
    return scratch


@pytest.mark.parametrize("options", [LONG_TIMEOUTS, f"allow_other,{NO_TIMEOUTS}", "direct_io", "ro,passthrough"])
def test_a_bound_file_shows_every_change_at_its_next_open(remote, start_scratch, options):
    mount = start_scratch(options)
    bound = mount.bind("f")
    changes = ["true", "seq 9 >>f", "seq 50000 >>f", "echo short >f", "echo SHORT >f", "seq 60000 >f", ": >f"]
    for change in [*changes, "seq 7 >t; mv t f", "rm f; seq 3000 >f", "echo >>f"]:
        remote.sh(change)
        expected = (remote / "f").read_bytes()
        assert send(bound) == expected, change
        assert bound.read_bytes() == (mount / "f").read_bytes() == expected, change
        mount.wait_until_closed()


@pytest.mark.parametrize("options", ["", ",allow_other"])
def test_a_bound_open_does_not_rely_on_the_lookup_of_another_call(remote, start_scratch, start_process, options):
    mount = start_scratch(f"attr_timeout=600,entry_timeout=0{options}")
    writer = start_process(remote)
    os.setxattr(remote / "f", "user.a", b"1")
    bound = mount.bind("f")
    for call, *arguments in [("stat",), ("access", os.F_OK), ("listxattr",), ("getxattr", "user.a")]:
        reader = start_process(mount)
        # The mount now expects the thread's next lookup to start an `open`.
        reader.read_file(bound)
        fd = writer.create("f", REWRITE, call.encode())
        getattr(reader, call)("f", *arguments)
        writer.close(fd)
        assert reader.read_file(bound) == call.encode()


def test_a_bound_open_does_not_rely_on_the_retry_of_another_call(remote, start_scratch):
    mount = start_scratch("allow_other,attr_timeout=600,entry_timeout=0")
    (remote / "g").touch()
    bound = mount.bind("f")
    other = mount.bind("g")
    (remote / "g").unlink()
    with fails(errno.ENOENT):
        other.chmod(0o600)
    (mount / "f").stat()
    (remote / "f").write_bytes(b"newer")
    assert bound.read_bytes() == b"newer"


def test_a_bound_log_is_sent_whole_beside_its_writer(remote, start_scratch):
    bound = start_scratch(LONG_TIMEOUTS).bind("f")
    # The last byte is then alone in its page.
    remote.sh("head -c 4093 /dev/urandom >>f")
    writer = os.open(bound, os.O_WRONLY | os.O_APPEND | os.O_SYNC)
    try:
        for _ in range(2):
            os.write(writer, b"x")
            assert send(bound) == (remote / "f").read_bytes()
            remote.sh("seq 9 >>f")
            assert send(bound) == (remote / "f").read_bytes()
    finally:
        os.close(writer)


@pytest.mark.parametrize("how", ["restart", "kill"])
def test_bound_files_survive_the_daemon(remote, start_scratch, how):
    mount = start_scratch(LONG_TIMEOUTS)
    first = mount.bind("f")
    (remote / "f").write_bytes(b"second")
    assert (mount / "f").read_bytes() == b"second"
    # The first bind mount has the file's usual node id, so this one gets an alias.
    second = mount.bind("f")
    for change in ["true", "echo more >>f", "echo x >f", "seq 9 >t; mv t f", "true"]:
        mount.wait_until_closed()
        mount.replace_daemon(how)
        remote.sh(change)
        assert send(first) == send(second) == (remote / "f").read_bytes(), change


@pytest.mark.parametrize("is_local", [False, True])
def test_calls_on_a_bound_file_reach_its_replacement(remote, start_scratch, is_local):
    mount = start_scratch(NO_TIMEOUTS)
    bound = mount.bind("f")
    for change in ["printf 12345 >f", "printf 12345 >t; mv t f"]:

        def replace(change=change):
            (mount if is_local else remote).sh(change)
            mount.wait_until_closed()
            return bound

        assert replace().stat().st_size == 5
        assert os.access(replace(), os.R_OK)
        os.truncate(replace(), 2)
        assert (remote / "f").read_bytes() == b"12"
        os.setxattr(replace(), "user.a", b"1")
        assert os.getxattr(mount / "f", "user.a") == b"1"
        replace().chmod(0o640)
        assert (mount / "f").stat().st_mode & 0o777 == 0o640
        with open(replace(), "ab") as file:
            file.write(b"6")
        assert (remote / "f").read_bytes() == b"123456"
        mount.wait_until_closed()


def test_a_bound_file_follows_a_rename_and_is_missing_once_removed(remote, start_scratch):
    mount = start_scratch(LONG_TIMEOUTS)
    bound = mount.bind("f")
    remote.sh("mv f rotated; printf er >>rotated; printf new >f")
    assert (bound.read_bytes(), (mount / "f").read_bytes()) == (b"older", b"new")
    mount.wait_until_closed()
    (remote / "rotated").unlink()
    with fails(errno.ENOENT):
        bound.read_bytes()


@pytest.mark.parametrize("name", ["f", "sub/f"])
@pytest.mark.parametrize("is_cached", [False, True])
def test_opens_stay_in_a_bound_directory_whose_path_another_has_taken(remote, start_scratch, name, is_cached):
    mount = start_scratch(LONG_TIMEOUTS)

    def bind_and_replace(run):
        remote.sh(f"mkdir -p {run}/sub; printf ours >{run}/{name}")
        bound = mount.bind(run) / name
        if is_cached:
            assert bound.read_bytes() == b"ours"
        remote.sh(f"mv {run} {run}.old; mkdir -p {run}/sub; printf theirs >{run}/{name}")
        return bound

    assert bind_and_replace("read").read_bytes() == b"ours"
    bind_and_replace("written").write_bytes(b"changed")
    for host in (remote, mount):
        assert (host / "written" / name).read_bytes() == b"theirs"
        assert (host / "written.old" / name).read_bytes() == b"changed"


def test_a_known_file_opens_in_a_bound_directory_that_was_renamed(remote, start_scratch):
    remote.sh("mkdir run; mv f run")
    bound = start_scratch(LONG_TIMEOUTS).bind("run") / "f"
    assert bound.read_bytes() == b"old"
    remote.sh("mv run moved")
    assert bound.read_bytes() == b"old"


def test_the_descriptors_of_a_bound_file_share_one_version(remote, start_scratch):
    bound = start_scratch(LONG_TIMEOUTS).bind("f")
    with open(bound, "rb") as file:
        (remote / "f").write_bytes(b"rewritten")
        assert os.pread(file.fileno(), 99, 0) == b"old"
        assert bound.read_bytes() == os.pread(file.fileno(), 99, 0) == b"rewritten"
        remote.sh("printf other >t; mv t f")
        assert bound.read_bytes() == b"rewritten"
    eventually(lambda: bound.read_bytes() == b"other")


def test_an_open_does_not_mix_another_version_into_a_rewrite(remote, start_scratch):
    bound = start_scratch().bind("f")
    with open(bound, "wb", buffering=0) as file:
        file.write(b"one")
        os.fsync(file)
        (remote / "f").write_bytes(b"a much longer text")
        with fails(errno.ESTALE):
            bound.read_bytes()
        file.write(b" two")
    assert (remote / "f").read_bytes() == b"one two"


def test_the_creator_of_a_bound_array_reads_the_other_hosts_part(remote, start_scratch):
    bound = start_scratch().bind("f")
    ours = numpy.memmap(bound, mode="w+", shape=2)
    theirs = numpy.memmap(remote / "f", mode="r+")
    for value in (1, 2, 3):
        ours[0] = value
        theirs[1] = value
        theirs.flush()
        ours.flush()
        assert bound.read_bytes() == bytes(ours) == (remote / "f").read_bytes() == bytes([value, value])


def test_opens_of_a_mapped_bound_file_undo_no_merge(remote, start_scratch, start_process):
    (remote / "f").write_bytes(bytes(2))
    mount = start_scratch()
    bound = mount.bind("f")
    ranks = [start_process(), start_process()]
    for offset, path in enumerate([bound, remote / "f"]):
        ranks[offset].map_file(path, is_writable=True)
        ranks[offset].start("count_in_mapping", path, offset, 50)
    while not all(rank.is_done() for rank in ranks):
        os.close(os.open(bound, os.O_RDONLY))
    for rank in ranks:
        rank.result()
    assert bound.read_bytes() == (remote / "f").read_bytes() == bytes([50, 50])
    assert mount.metric("lost_writes_total") == remote.metric("lost_writes_total") == 0


def test_threads_open_a_bound_file_after_each_rewrite(remote, start_scratch):
    bound = start_scratch().bind("f")
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        for seed in range(20):
            data = content(5000 * (1 + seed % 3), seed)
            (remote / "f").write_bytes(data)
            assert all(pool.map(lambda read, data=data: read(bound) == data, [send, type(bound).read_bytes] * 2))


@pytest.mark.parametrize("options", ["allow_other", "allow_other,uid=7"])
def test_a_bound_file_has_the_permissions_of_its_current_version(remote, start_scratch, start_process, options):
    mount = start_scratch(f"{options},{LONG_TIMEOUTS}")
    bound = mount.bind("f")
    user = start_process(mount)
    user.become(USER, USER)
    for change in ["chmod 600 f", "chmod 600 f; echo secret >f", "umask 77; echo secret >t; mv t f"]:
        remote.sh("printf public >f; chmod 644 f")
        assert bound.read_bytes() == user.read_file(bound) == b"public"
        mount.wait_until_closed()
        remote.sh(change)
        with fails(errno.EACCES):
            user.read_file(bound)


def test_a_bound_file_follows_the_store_after_the_cache_has_forgotten_it(cluster, bucket, mount):
    bucket.put("f", b"first")
    bound = mount.bind("f")
    bucket.put("f", b"the second")
    assert send(bound) == b"the second"
    mount.wait_until_closed()
    cluster.cli("fs", "rm", "--goosefsOnly", "/data/f")
    bucket.put("f", b"third")
    assert send(bound) == b"third"

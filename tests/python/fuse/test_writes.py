"""Writes, their durability, and attributes."""

import concurrent.futures
import errno
import fcntl
import getpass
import mmap
import os
import stat

import pytest

from conftest import eventually
from fuse.conftest import MIB, NO_TIMEOUTS, NOBODY, REWRITE, SMALL_SPOOL, UPDATE, content, fails, needs_root
from s3.gateway import Endpoint, local_port

pytestmark = pytest.mark.shared_cluster


@needs_root
@pytest.mark.not_about_open
def test_redirected_output_stores_no_empty_object_first_if_fdinfo_has_no_inode(mount, bucket, proxy, tmp_path):
    # Linux before 5.14 shows only these lines.
    (tmp_path / "1").write_text("pos:\t0\nflags:\t0100001\nmnt_id:\t30\n")
    if not mount.sh('mount --bind "$1" /proc/$$/fdinfo || exit 0; echo data >f; echo done', tmp_path):
        pytest.skip("this kernel does not allow a mount over fdinfo")
    eventually(lambda: bucket.contents() == {"f": b"data\n"})
    assert len(proxy.requests("PutObject")) == 1


@pytest.mark.not_about_open
def test_close_and_fsync_upload_the_file(mount, bucket, proxy):
    with open(mount / "f", "wb", buffering=0) as file:
        file.write(b"one")
        assert (os.listdir(mount.path), (mount / "f").read_bytes(), bucket.keys()) == (["f"], b"one", [])
        os.fsync(file)
        assert bucket.get("f") == b"one"
        file.write(b" two")
    assert bucket.get("f") == b"one two"
    assert len(proxy.requests("PutObject")) == 2
    mount.sh("printf ' three' >>f; printf O | dd of=f conv=notrunc; touch empty")
    os.truncate(mount / "f", 9)
    assert bucket.contents() == {"f": b"One two t", "empty": b""}
    eventually(lambda: mount.metric("spool_bytes") == 0)


@pytest.mark.parametrize("redirection", [">", ">>"])
@pytest.mark.not_about_open
def test_a_write_drops_the_headers_that_describe_the_old_content(cluster, mount, bucket, redirection):
    gateway = Endpoint.create_key(cluster.cli, local_port(cluster), getpass.getuser())
    gateway.client().put_object(Bucket="data", Key="f", Body=b"old", Metadata={"mtime": "1"})
    assert bucket.head("f")["Metadata"] == {"mtime": "1"}
    mount.sh(f"printf new {redirection}f")
    assert (bucket.get("f")[-3:], bucket.head("f")["Metadata"]) == (b"new", {})


def test_other_clients_do_not_read_a_link_as_an_empty_file(cluster, mount):
    mount.sh("printf data >f; ln -s f link")
    assert cluster.cli("fs", "ls", "/data/link").startswith("l")
    refused = cluster.run("fs", "cat", "/data/link")
    assert refused.returncode == 1 and 'symbolic link to "f"' in refused.stderr


@pytest.mark.not_about_open
def test_only_sequential_files_may_exceed_the_spool(cluster, bucket, start_mount):
    mount, data = start_mount(cluster, options="goosefs.fuse.spool.quota=1MB"), content(10 * MIB)
    (mount / "d").mkdir()
    with open(mount / "d/f", "wb", buffering=0) as file:
        file.write(data[: 3 * MIB])
        with fails(errno.ENOSPC):
            os.pwrite(file.fileno(), b"x", 0)
        (mount / "d").rename(mount / "e")
        file.write(data[3 * MIB :])
    mount.wait_until_closed()
    with open(mount / "e/f", "r+b", buffering=0) as file, fails(errno.ENOSPC):
        file.write(b"x")
    assert bucket.contents() == {"e/f": data}
    os.truncate(mount / "e/f", 5)
    assert bucket.get("e/f") == data[:5]


@pytest.mark.parametrize("quota", ["1GB", "8MB"])
@pytest.mark.not_about_open
def test_a_stream_can_be_read_and_patched(start_scratch, quota):
    mount, data = start_scratch(f"direct_io,goosefs.fuse.spool.quota={quota}"), content(7 * MIB)
    with open(mount / "f", "w+b", buffering=0) as file:
        file.write(data[: 6 * MIB])
        assert os.pread(file.fileno(), 10, 5) == data[5:15]
        file.write(data[6 * MIB :])
        os.pwrite(file.fileno(), b"header", 0)
    assert (start_scratch() / "f").read_bytes() == b"header" + data[6:]


@pytest.mark.not_about_open
def test_a_refused_upload_fails_close_and_keeps_the_old_content(mount, bucket, proxy):
    (mount / "f").write_bytes(b"old")
    with proxy.refuse("PutObject"), fails(errno.EACCES, errno.EIO):
        (mount / "f").write_bytes(b"refused")
    assert (mount / "f").stat().st_size == 3
    assert (mount / "f").read_bytes() == bucket.get("f") == b"old"
    (mount / "f").write_bytes(b"new")
    assert bucket.get("f") == b"new"


def test_a_patch_does_not_overwrite_another_programs_object(mount, bucket):
    (mount / "f").write_bytes(b"old")
    mount.wait_until_closed()
    with fails(errno.ESTALE), open(mount / "f", "r+b", buffering=0) as file:
        file.write(b"O")
        bucket.put("f", b"outside")
    assert bucket.get("f") == b"outside"
    eventually(lambda: (mount / "f").read_bytes() == b"outside")


@pytest.mark.parametrize("writes_first", [True, False])
def test_the_last_of_several_rewrites_wins(hosts, start_process, writes_first):
    first, remote = hosts
    second = start_process(first.mount)
    remote.write_file("config.json", b"oldest")
    early, late = first.create("config.json", REWRITE), second.create("config.json", REWRITE)
    first.write(early, b"first")
    first.close(early)
    steps = [lambda: second.write(late, b"second"), lambda: remote.write_file("config.json", b"other")]
    for step in steps if writes_first else reversed(steps):
        step()
    second.close(late)
    assert remote.read_file("config.json") == first.read_file("config.json") == b"second"


def test_a_rewrite_of_an_empty_file_does_not_patch_another_mounts_content(start_scratch, start_process):
    local, remote = start_process(start_scratch(NO_TIMEOUTS)), start_process(start_scratch())
    remote.write_file("f", b"")
    fd = local.create("f", REWRITE)
    remote.write_file("f", b"a much longer text")
    local.stat("f")
    local.write(fd, b"short")
    local.close(fd)
    assert remote.read_file("f") == b"short"


def test_only_its_writer_can_rename_a_rewrite_without_a_copy(start_scratch, start_process):
    mount, data = start_scratch(SMALL_SPOOL), content(24 * MIB)
    writer, other = start_process(mount), start_process(mount)
    writer.write_file("f", b"whole")
    fd = writer.create("f", REWRITE, data)
    with fails(errno.EBUSY):
        other.rename("f", "g")
    assert (start_scratch() / "f").read_bytes() == b"whole"
    writer.close(fd)
    assert other.read_file("f") == data


@pytest.mark.not_about_open
def test_bytes_that_the_spool_refuses_are_not_read_back(start_scratch):
    mount, data = start_scratch("goosefs.fuse.spool.quota=4MB"), content(6 * MIB)
    (mount / "f").write_bytes(data)
    assert (mount / "f").read_bytes() == data
    with open(mount / "f", "r+b", buffering=0) as file, fails(errno.ENOSPC):
        file.write(b"lost")
    assert (mount / "f").read_bytes() == data
    mount.sh("cp f copy")
    assert (start_scratch() / "copy").read_bytes() == data


@pytest.mark.parametrize("written", [0, 10 * MIB, 24 * MIB])
@pytest.mark.parametrize("extend", ["ftruncate", "fallocate"])
@pytest.mark.not_about_open
def test_a_presized_file_may_exceed_the_spool(start_scratch, start_process, extend, written):
    writer, size, data = start_process(start_scratch("goosefs.fuse.spool.quota=16MB")), 24 * MIB, content(written)
    fd = writer.create("f", REWRITE)
    writer.ftruncate(fd, size) if extend == "ftruncate" else writer.fallocate(fd, 0, 0, size)
    assert (writer.fstat(fd).st_size, writer.pread(fd, 10, size - 4)) == (size, bytes(4))
    writer.write_all(fd, data)
    writer.close(fd)
    assert (start_scratch() / "f").read_bytes() == data.ljust(size, b"\0")


@pytest.mark.not_about_open
def test_fallocate_only_extends(hosts):
    a, b = hosts
    keep_size, punch_hole, collapse_range, zero_range = 1, 2, 8, 16
    assert a.system("fallocate -l 1M new") == 0
    assert b.read_file("new") == bytes(MIB)
    fd = a.create("f", UPDATE, b"data")
    a.fallocate(fd, 0, 0, 2)
    a.fallocate(fd, 0, 2, 4)
    a.fallocate(fd, keep_size, 0, MIB)
    for mode in [keep_size | punch_hole, zero_range, collapse_range]:
        with fails(errno.EOPNOTSUPP):
            a.fallocate(fd, mode, 0, 4096)
    a.close(fd)
    assert b.read_file("f") == b"data\0\0"


@pytest.mark.not_about_open
def test_an_impossible_length_is_refused_before_any_upload(scratch, start_process):
    process = start_process(scratch)
    process.write_file("f", b"data")
    process.start("truncate", "f", 1 << 60)
    with fails(errno.ENOSPC, errno.EFBIG):
        process.result(10)
    assert process.read_file("f") == b"data"


def test_a_killed_mount_leaves_the_last_committed_content(mount, cluster, bucket, start_mount):
    bucket.put("streamed", b"old")
    streamed, spooled, new = files = [open(mount / name, "wb", buffering=0) for name in ["streamed", "spooled", "new"]]
    streamed.write(content(10 * MIB))
    spooled.write(b"synced")
    os.fsync(spooled)
    spooled.write(b"lost")
    new.write(b"lost")
    mount.kill()
    for file in files:
        with fails(errno.ENOTCONN, errno.ECONNABORTED):
            file.close()
    again = start_mount(cluster)
    assert bucket.contents() == {"streamed": b"old", "spooled": b"synced"}
    assert {path.name: path.read_bytes() for path in again.path.iterdir()} == bucket.contents() | {"new": b""}
    (again / "streamed").write_bytes(b"next")
    assert bucket.get("streamed") == b"next"


def test_open_files_survive_rename_and_unlink(mount, bucket):
    bucket.put_many({"target": b"replaced", "doomed": b"removed", "cold": b"moved"})
    with (
        open(mount / "target", "rb") as target,
        open(mount / "cold", "rb") as cold,
        open(mount / "doomed", "a+b", buffering=0) as doomed,
        open(mount / "temporary", "wb", buffering=0) as temporary,
    ):
        temporary.write(b"before")
        (mount / "temporary").replace(mount / "target")
        temporary.write(b" after")
        (mount / "cold").rename(mount / "elsewhere")
        (mount / "doomed").unlink()
        doomed.write(b"!")
        assert (target.read(), cold.read(), os.pread(doomed.fileno(), 99, 0)) == (b"replaced", b"moved", b"removed!")
        assert os.fstat(doomed.fileno()).st_nlink == 0
    assert bucket.contents() == {"target": b"before after", "elsewhere": b"moved"}
    eventually(lambda: mount.metric("spool_bytes") == 0)


@pytest.mark.parametrize("size", [10, 6 * MIB])
def test_descriptors_follow_a_rename_by_another_mount(start_scratch, size):
    mount, other = start_scratch("attr_timeout=600,entry_timeout=600"), start_scratch()
    mount.sh("mkdir d; touch d/doomed")
    directory = os.open(mount / "d", os.O_RDONLY)
    with open(mount / "d/f", "wb", buffering=0) as file:
        file.write(content(size))
        (other / "d").rename(other / "moved")
        (other / "d").mkdir()
        for name in ["d/f", "d/doomed"]:
            (other / name).touch(0o600)
        os.fchmod(file.fileno(), 0o666)
        os.unlink("doomed", dir_fd=directory)
    os.close(directory)
    assert other.sh("stat -c %n:%a:%s */*").split() == ["d/doomed:600:0", "d/f:600:0", f"moved/f:666:{size}"]
    assert (other / "moved/f").read_bytes() == content(size)


def test_close_does_not_bring_back_a_file_that_was_removed_elsewhere(mount, bucket, fs):
    with fails(errno.ESTALE), open(mount / "f", "wb", buffering=0) as file:
        file.write(b"data")
        fs.delete("/data/f")
    (mount / "g").write_bytes(b"old")
    with fails(errno.ESTALE), open(mount / "g", "ab", buffering=0) as file:
        file.write(b" appended")
        bucket.delete("g")
    assert bucket.keys() == []
    mount.sh("printf new >>g")
    assert bucket.contents() == {"g": b"new"}


def test_exclusive_creation_has_one_winner_across_mounts(start_scratch):
    def create(path):
        try:
            with open(path, "x") as file:
                file.write(str(path))
        except FileExistsError:
            return None
        return str(path)

    mounts = [start_scratch(), start_scratch()]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        for name in map(str, range(10)):
            [winner] = filter(None, pool.map(create, [mount / name for mount in mounts]))
            assert [(mount / name).read_text() for mount in mounts] == [winner] * 2
            list(pool.map(lambda path: path.write_text("same"), [mount / f"shared{name}" for mount in mounts]))


@pytest.mark.not_about_open
def test_attributes_reach_other_mounts(scratch, start_scratch):
    path = scratch / "f"
    with open(path, "w+b", buffering=0) as file:
        file.truncate(4)
        with mmap.mmap(file.fileno(), 0) as mapping:
            mapping[:] = b"data"
        file.write(b"D")
        os.utime(path, (1_000_000_000, 1_234_567_890.5))
        path.chmod(0o1640)
        os.setxattr(path, "user.kept", b"\0\xff")
    os.setxattr(path, "user.gone", b"")
    os.removexattr(path, "user.gone")
    (scratch / "link").symlink_to("f")
    link = start_scratch() / "link"
    found = link.stat()
    assert (stat.S_IMODE(found.st_mode), found.st_atime, found.st_mtime) == (0o1640, 1_000_000_000, 1_234_567_890.5)
    assert (os.readlink(link), link.read_bytes()) == ("f", b"Data")
    assert {name: os.getxattr(link, name) for name in os.listxattr(link)} == {"user.kept": b"\0\xff"}


def test_conventional_errors(scratch):
    path = scratch / "f"
    scratch.sh("touch f")
    os.setxattr(path, "user.a", b"1")
    with open(path) as first, open(path) as second:
        fcntl.flock(first, fcntl.LOCK_EX)
        for expected, call, *arguments in [
            (errno.EAGAIN, fcntl.flock, second, fcntl.LOCK_EX | fcntl.LOCK_NB),
            (errno.EPERM, os.link, path, scratch / "hard"),
            (errno.EPERM, os.mkfifo, scratch / "fifo"),
            (errno.EPERM, os.mknod, scratch / "null", stat.S_IFCHR, os.makedev(1, 3)),
            (errno.ENAMETOOLONG, os.mkdir, scratch / ("n" * 256)),
            (errno.EILSEQ, os.mkdir, bytes(scratch.path) + b"/\xff"),
            (errno.EEXIST, os.setxattr, path, "user.a", b"2", os.XATTR_CREATE),
            (errno.ENODATA, os.setxattr, path, "user.b", b"2", os.XATTR_REPLACE),
            (errno.ENODATA, os.removexattr, path, "user.b"),
            (errno.ENOTSUP, os.setxattr, path, "innerWriteType", b"MUST_CACHE"),
        ]:
            with fails(expected):
                call(*arguments)


@pytest.mark.moto
@pytest.mark.not_about_open
def test_a_path_above_the_stores_limit_is_too_long(mount, bucket):
    parent = mount.path.joinpath(*["d" * 250] * 4)
    parent.mkdir(parents=True)
    (mount / "f").write_bytes(b"data")
    path = parent / ("n" * 100)
    for call in [path.mkdir, lambda: path.write_bytes(b"data"), lambda: (mount / "f").rename(path)]:
        with fails(errno.ENAMETOOLONG):
            call()
    assert (os.listdir(parent), bucket.contents()) == ([], {"f": b"data"})


@pytest.mark.not_about_open
def test_expected_refusals_have_specific_errors(start_local, start_mount, tmp_path):
    cluster = start_local()
    for name, flags in [("writable", []), ("frozen", ["--readonly"])]:
        (tmp_path / name / "d").mkdir(parents=True)
        (tmp_path / name / "d/f").write_bytes(b"data")
        cluster.cli("ns", "create", name, tmp_path / name, *flags)
    root = start_mount(cluster, "/").path
    writable, frozen = root / "writable", root / "frozen"
    for expected, call, *arguments in [
        ([errno.EROFS], os.mkdir, frozen / "new"),
        ([errno.EROFS], os.unlink, frozen / "d/f"),
        ([errno.EROFS], (frozen / "d/f").write_bytes, b"new"),
        ([errno.EXDEV], os.rename, writable / "d/f", root / "f"),
        ([errno.ENOTEMPTY], os.rmdir, writable / "d"),
        ([errno.EBUSY, errno.EPERM, errno.ENOTEMPTY], os.rmdir, writable),
        ([errno.EBUSY, errno.EPERM, errno.EXDEV], os.rename, writable, root / "renamed"),
    ]:
        with fails(*expected):
            call(*arguments)


@needs_root
def test_allow_other_enforces_each_callers_permissions_on_cached_data(start_scratch):
    mount, other = start_scratch("allow_other,attr_timeout=600,entry_timeout=600"), start_scratch()
    mount.sh("chmod 1777 .; mkdir -m 700 d; echo data | tee public secret d/f; chmod 600 secret; cat public secret d/f")
    assert mount.sh("cat public; umask 222; echo mine >own; stat -c %u:%g own", **NOBODY) == "data\n65534:65534\n"
    (other / "public").chmod(0o600)
    for command in ["cat public", "cat secret", "cat d/f", "ls d", "echo >>own", "rm -f secret", "chown 0 own"]:
        output = mount.sh(f"! ({command}) 2>&1", **NOBODY)
        assert "Permission denied" in output or "not permitted" in output
    mount.sh("touch setuid; chmod 4666 setuid")
    mount.sh("echo >>setuid", **NOBODY)
    assert other.sh("stat -c %a setuid") == "666\n"
    os.chown(mount / "own", 54321, 54322)
    assert other.sh("stat -c %u:%g own") == "54321:54322\n"

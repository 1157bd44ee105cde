"""`link`, which copies a file for the process that has created it."""

import errno
import os
import sys
import zipfile

import pytest

import extras
from fuse import tools
from fuse.conftest import MIB, NO_TIMEOUTS, REWRITE, content, fails, needs_root
from fuse.process import together

pytestmark = pytest.mark.shared_cluster
USER = 45678
TEAM = 34567


@pytest.mark.parametrize("size", [0, 10, 9 * MIB])
def test_a_link_commits_its_source_and_makes_an_independent_copy(mount, bucket, start_process, size):
    process = start_process(mount)
    data = content(size)
    fd = process.create("staged", REWRITE, data)
    process.link("staged", "final")
    assert bucket.contents() == {"staged": data, "final": data}
    process.write(fd, b"later")
    process.close(fd)
    process.unlink("staged")
    assert bucket.contents() == {"final": data}
    assert (process.read_file("final"), process.stat("final").st_nlink) == (data, 1)


def test_only_the_creator_of_a_file_may_link_it(hosts, start_process):
    creator, remote = hosts
    creator.write_file("f", b"data")
    creator.symlink("f", "symbolic")
    creator.mount.replace_daemon()
    for other in [remote, start_process(creator.mount)]:
        other.write_file("f", b"rewritten")
        with fails(errno.EPERM):
            other.link("f", "g")
    with fails(errno.EPERM):
        creator.link("symbolic", "g", follow_symlinks=False)
    creator.link("f", "g")
    assert remote.read_file("g") == b"rewritten"


def test_a_write_that_cannot_reach_the_target_of_a_link_fails(scratch, start_process):
    process = start_process(scratch)
    fd = process.create("staged", REWRITE, b"header")
    process.link("staged", "final")
    process.unlink("staged")
    scratch.replace_daemon()
    with fails(errno.ESTALE):
        process.write(fd, b"record")
    process.close(fd)
    assert process.read_file("final") == b"header"


@pytest.mark.parametrize("kind", ["flock", "posix"])
def test_a_locked_file_cannot_be_linked(scratch, start_process, kind):
    process = start_process(scratch)
    fd = process.create("staged", REWRITE, b"pid")
    process.lock(fd, kind)
    with fails(errno.EPERM):
        process.link("staged", "final")
    process.unlock(fd, kind)
    process.link("staged", "final")
    assert process.read_file("final") == b"pid"


def test_concurrent_links_have_one_winner(hosts):
    for number, process in enumerate(hosts):
        process.write_file(f"staged{number}", b"%d" % number)
    for name in map(str, range(10)):
        won = together(*[(process, "try_link", f"staged{number}", name) for number, process in enumerate(hosts)])
        assert sorted(won) == [False, True]
        assert [process.read_file(name) for process in hosts] == [b"%d" % won.index(True)] * 2


def test_a_link_does_not_replace_another_programs_object(mount, bucket, proxy, start_process):
    process = start_process(mount)
    process.write_file("staged", b"mine")
    with proxy.hold("PutObject", "*final") as held:
        process.start("try_link", "staged", "final")
        held.wait()
        bucket.put("final", b"outside")
    assert process.result() is False
    assert process.read_file("final") == bucket.get("final") == b"outside"


@pytest.mark.parametrize("way", ["link", "O_EXCL"])
def test_a_table_commit_has_one_winner_under_async_through(cluster, mount, bucket, proxy, start_process, way):
    cluster.cli("ns", "setPolicy", "--wPolicy", "ASYNC_THROUGH", "data")
    bucket.put("_delta_log/0.json", b"first")
    process = start_process(mount)
    process.write_file("staged", b"mine")

    def start_commit(name):
        if way == "link":
            process.start("link", "staged", name)
        else:
            process.start("write_file", name, b"mine", "xb")

    start_commit("_delta_log/1.json")
    process.result()
    assert bucket.get("_delta_log/1.json") == b"mine"
    with proxy.hold("PutObject", "*2.json") as held:
        start_commit("_delta_log/2.json")
        held.wait()
        bucket.put("_delta_log/2.json", b"outside", IfNoneMatch="*")
    with fails(errno.EEXIST, errno.ESTALE):
        process.result()
    assert process.read_file("_delta_log/2.json") == bucket.get("_delta_log/2.json") == b"outside"


def test_a_refused_link_leaves_no_name(mount, proxy, start_process):
    process = start_process(mount)
    process.write_file("staged", b"data")
    with proxy.refuse("PutObject"), fails(errno.EACCES):
        process.link("staged", "final")
    assert process.listdir(".") == ["staged"]


@pytest.mark.full
def test_a_link_that_is_killed_in_its_commit_succeeds(mount, bucket, proxy, start_process):
    if "cannot resend" in mount.log():
        pytest.skip("the kernel cannot resend requests")
    process = start_process(mount)
    process.write_file("staged", b"data")
    with proxy.hold("PutObject", "*final", after=True) as held:
        process.start("link", "staged", "final")
        held.wait()
        mount.replace_daemon()
    process.result()
    assert process.read_file("final") == bucket.get("final") == b"data"


def test_a_link_follows_the_write_policy(cluster, bucket, start_mount):
    mount = start_mount(cluster, options="goosefs.user.file.writetype.default=MUST_CACHE")
    (mount / "staged").write_bytes(b"data")
    os.link(mount / "staged", mount / "final")
    assert ((mount / "final").read_bytes(), bucket.keys()) == (b"data", [])


@needs_root
def test_a_link_keeps_the_attributes_of_its_source(start_scratch, start_process):
    tools.program("setfacl")
    mount = start_scratch(f"allow_other,{NO_TIMEOUTS}")
    mount.sh("chmod 777 .; mkdir -m 777 plain team; setfacl -dm u:99:rw team")
    user = start_process(mount)
    user.become(USER, USER, [TEAM])
    describe = 'getfacl -cn "$1"; stat -c %u:%g:%a:%y "$1"'
    for number, change in enumerate(["chmod 444", "chmod 4750", f"chgrp {TEAM}", "setfacl -m u:77:r,o::-"]):
        name = str(number)
        user.write_file(name, b"data")
        user.setxattr(name, "user.a", b"1")
        mount.sh(f"{change} {name}")
        for target in [f"plain/{name}", f"team/{name}"]:
            user.link(name, target)
            assert mount.sh(describe, target) == mount.sh(describe, name)
            assert user.getxattr(target, "user.a") == b"1"


@pytest.mark.full
@pytest.mark.parametrize("library", ["deltalake", "lance"])
def test_table_writers_on_two_mounts_lose_no_commit(cluster, start_mount, start_process, library):
    if library == "deltalake":
        extras.install(library)
    writers = [start_process(start_mount(cluster)) for _ in range(2)]
    for writer in writers:
        writer.load(str(tools.HERE / "tables.py"))
    writers[0].append_rows(library, [0])
    assert writers[1].read_rows(library) == [0]
    together((writers[0], "append_rows", library, range(1, 6)), (writers[1], "append_rows", library, range(6, 11)))
    assert [writer.read_rows(library) for writer in writers] == [list(range(11))] * 2
    assert writers[0].mount.requests("link") > 0


@pytest.mark.full
def test_uv_installs_from_a_cache_on_the_mount(scratch, tmp_path):
    wheel = tmp_path / "sample-1-py3-none-any.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        archive.writestr("sample.py", "print('installed')")
        archive.writestr("sample-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: sample\nVersion: 1\n")
        archive.writestr("sample-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        archive.writestr("sample-1.dist-info/RECORD", "sample.py,,\n")
    # The first installation fills the cache, and may link its files. The second one must copy them.
    script = """
        export UV_CACHE_DIR=$PWD/cache UV_OFFLINE=1
        for name in first second; do
            "$1" venv --python "$2" $name
            "$1" pip install --python $name/bin/python --no-index "$3"
            $name/bin/python -m sample
        done
    """
    assert scratch.sh(script, extras.environment("uv") / "uv", sys.executable, wheel) == "installed\n" * 2
    assert scratch.requests("link") > scratch.metric('errors_total{operation="link",errno="EPERM"}') > 0

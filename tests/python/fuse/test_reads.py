"""Reads, listings, caching and consistency between mounts."""

import concurrent.futures
import contextlib
import ctypes
import errno
import mmap
import os
import random
import resource
import time

import pytest

from conftest import eventually, get
from fuse.conftest import LONG_TIMEOUTS, MIB, NO_TIMEOUTS, REWRITE, content, fails, master_calls, needs_root


@pytest.mark.parametrize("options", ["", "direct_io"])
def test_threads_read_a_cold_object(cluster, bucket, start_mount, options):
    data = content(12 * MIB + 123)
    bucket.put("d/f", data)
    path = start_mount(cluster, options=options) / "d/f"
    with open(path, "rb") as file, concurrent.futures.ThreadPoolExecutor(8) as pool:
        whole = [pool.submit(path.read_bytes) for _ in range(2)]
        offsets = random.Random(1).sample(range(len(data) + MIB), 60)
        assert all(pool.map(lambda at: os.pread(file.fileno(), 70_000, at) == data[at : at + 70_000], offsets))
        assert all(read.result() == data for read in whole)


@pytest.mark.parametrize(("options", "flags"), [("direct_io", 0), ("", os.O_DIRECT)])
def test_a_direct_scan_of_a_cached_file_may_mix_large_and_small_reads(bucket, cluster, start_mount, options, flags):
    data = content(24 * MIB + 123)
    bucket.put("f", data)
    cluster.cli("fs", "load", "/data/f")
    sizes = random.Random(1)
    buffer = memoryview(mmap.mmap(-1, 2 * MIB))
    scanned = bytearray()
    with open(os.open(start_mount(cluster, options=options) / "f", os.O_RDONLY | flags), "rb", buffering=0) as file:
        while count := file.readinto(buffer[: sizes.choice([4096, MIB // 4, MIB // 2, MIB, 2 * MIB])]):
            scanned += buffer[:count]
    assert scanned == data


def test_the_page_cache_is_kept_until_another_mount_closes_a_new_version(start_scratch):
    writer, reader = start_scratch(), start_scratch(LONG_TIMEOUTS)
    inodes = set()
    for seed, size in enumerate([MIB, MIB, 2 * MIB, 10]):
        data, before = content(size, seed), reader.metric("read_bytes_total")
        (writer / "f").write_bytes(data)
        assert (reader / "f").read_bytes() == data
        with open(reader / "f", "rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as mapping:
            assert mapping[:] == data
        assert reader.metric("read_bytes_total") - before == size
        inodes |= {(mount / "f").stat().st_ino for mount in (reader, writer)}
    assert len(inodes) == 1
    (writer / "f").unlink()
    with fails(errno.ENOENT):
        (reader / "f").read_bytes()


@pytest.mark.needs_lookup("all descriptors of a bound file have one version")
def test_an_open_file_keeps_its_version(start_scratch):
    writer, reader = start_scratch(), start_scratch(NO_TIMEOUTS)
    old, new = content(6 * MIB), content(5 * MIB, 1)
    (writer / "f").write_bytes(old)
    with open(reader / "f", "rb", buffering=0) as file:
        head = file.read(100)
        (writer / "f").write_bytes(new)
        assert (reader / "f").read_bytes() == new
        assert head + file.read() == old


@pytest.mark.parametrize("change", ["echo new >t; mv t d/weights", "echo new >d/weights", "rm d/weights", "rm -r d"])
def test_a_cached_file_stays_readable_while_another_mount_replaces_or_removes_it(
    cluster, start_mount, start_process, change
):
    writer, data = start_mount(cluster), content(6 * MIB)
    mapper, reader = (start_process(start_mount(cluster, options=options)) for options in (NO_TIMEOUTS, "direct_io"))
    (writer / "d").mkdir()
    (writer / "d/weights").write_bytes(data)
    mapper.map_file("d/weights")
    fd = reader.open("d/weights", os.O_RDONLY)
    writer.sh(change)
    assert mapper.read_mapping("d/weights") == data
    assert (reader.read_all(fd) == data, reader.fstat(fd).st_size) == (True, len(data))


def test_a_removed_file_stays_cached_until_its_last_reader_closes(start_local, start_mount, start_process):
    cluster, data = start_local(), content(6 * MIB)
    writer, reader = start_mount(cluster, "/"), start_process(start_mount(cluster, "/", "direct_io"))

    def block_count():
        return len(list(cluster.directory.rglob("*.data")))

    for name in ["open", "closed"]:
        (writer / name).write_bytes(data)
    fd = reader.open("open", os.O_RDONLY)
    assert block_count() == 2
    writer.sh("rm open closed")
    eventually(lambda: block_count() < 2, 90, "the worker to free the closed file")
    assert reader.read_all(fd) == data
    reader.close(fd)
    eventually(lambda: block_count() == 0, 90, "the worker to free the open file")


@pytest.mark.parametrize(("flags", "expected"), [([], 1), (["--readonly"], 0)], ids=["writable", "read-only"])
@pytest.mark.parametrize("options", ["", "default_permissions"])
def test_master_calls_of_opening_and_reading_a_cached_file(
    start_cluster, bucket, start_mount, flags, expected, options
):
    bucket.put("f", b"data")
    cluster = start_cluster(flags=["--freshness", "1h", *flags])
    cluster.cli("fs", "load", "/data/f")
    eventually(lambda: "100%" in cluster.cli("fs", "ls", "/data/f"))
    # A permission check would also renew the root's attributes.
    mount = start_mount(cluster, options=options and f"{options},attr_timeout=600")
    for _ in range(2):
        assert (mount / "f").read_bytes() == b"data"
    # Any check of the kernel's cache would renew it, so this waits out the default timeouts.
    time.sleep(1.5)
    with master_calls(cluster) as calls:
        assert (mount / "f").read_bytes() == b"data"
        mount.wait_until_closed()
    assert calls.total() == expected, calls


@pytest.mark.parametrize("options", ["", NO_TIMEOUTS, "attr_timeout=0,entry_timeout=600"])
def test_an_open_sees_a_close_that_follows_a_stat(start_scratch, start_process, options):
    writer, reader = start_process(start_scratch()), start_process(start_scratch(options))
    writer.write_file("f", b"old")
    for n in range(10):
        data = b"%d" % n * (1 + n // 2)
        fd = writer.create("f", REWRITE, data)
        reader.stat("f")
        writer.close(fd)
        assert reader.read_file("f") == data


def test_an_uncached_range_of_an_overwritten_object_is_stale(mount, bucket):
    bucket.put("f", content(16 * MIB))
    with open(mount / "f", "rb", buffering=0) as file:
        file.read(1)
        bucket.put("f", content(16 * MIB, 1))
        with fails(errno.ESTALE):
            os.pread(file.fileno(), 1, 15 * MIB)
    assert (mount / "f").read_bytes() == content(16 * MIB, 1)


def test_opens_succeed_while_another_mount_rewrites_the_file(start_scratch):
    writer, reader = start_scratch(), start_scratch()
    (writer / "f").write_bytes(b"\1")
    versions, wanted = set(), 30

    def rewrite():
        for n in list(range(2, 256)) * 4:
            if len(versions) < wanted:
                (writer / "f").write_bytes(bytes([n]) * n)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        writing = pool.submit(rewrite)
        while not writing.done():
            data = (reader / "f").read_bytes()
            assert data == data[:1] * data[0]
            versions.add(data)
        writing.result()
    assert len(versions) >= wanted


@pytest.fixture
def mount_tree(start_local, start_mount, tmp_path):
    """Mounts a local store whose files contain their own names."""

    def start(names, options):
        for name in names:
            (tmp_path / "store" / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / "store" / name).write_text(name)
        cluster = start_local()
        cluster.cli("ns", "create", "data", tmp_path / "store")
        return start_mount(cluster, options=options)

    return start


@pytest.mark.not_about_open
def test_a_listing_carries_attributes_and_can_be_resumed(mount_tree):
    names = sorted(f"{n} é{'x' * (n % 90)}" for n in range(700))
    mount = mount_tree(names, LONG_TIMEOUTS)
    listed = [(entry.name, entry.stat().st_size) for entry in os.scandir(mount.path)]
    assert listed == [(name, len(name.encode())) for name in names]
    assert mount.requests("readdir") > 0 and mount.requests("lookup") == 0

    directory, buffer = os.open(mount.path, os.O_RDONLY), ctypes.create_string_buffer(128)
    for index in [0, 600, 3, 4, 300, 0]:
        os.lseek(directory, index + 2, os.SEEK_SET)
        assert ctypes.CDLL(None).getdents64(directory, buffer, len(buffer)) > 0
        assert buffer.raw[19:].split(b"\0")[0].decode() == names[index]
    os.close(directory)


@pytest.mark.not_about_open
def test_a_listing_fetches_each_page_once_and_follows_changes(start_local, start_mount, tmp_path):
    names, cluster = [f"{n:04}" for n in range(1600)], start_local()
    (tmp_path / "store/d").mkdir(parents=True)
    for name in names:
        (tmp_path / "store/d" / name).touch()
    cluster.cli("ns", "create", "data", tmp_path / "store")
    # A page that has waited for longer than the timeout would be fetched again.
    mount = start_mount(cluster, options="attr_timeout=600")
    with master_calls(cluster) as calls:
        assert os.listdir(mount / "d") == names
    assert calls["ListEntries"] == 4

    with os.scandir(mount / "d") as entries:
        next(entries)
        # This name is on the page that is fetched in advance.
        (mount / "d" / names.pop(800)).unlink()
        cluster.cli("fs", "mv", "/data/d", "/data/moved")
        cluster.cli("fs", "mkdir", "/data/d")
        assert [entry.name for entry in entries] == names[1:]


@pytest.mark.full
@pytest.mark.not_about_open
def test_a_pause_in_a_listing_costs_lookups_only_for_the_names_that_the_program_has(start_local, start_mount, tmp_path):
    names, cluster = [f"{n:0200}" for n in range(1000)], start_local()
    (tmp_path / "store/d").mkdir(parents=True)
    for name in names:
        (tmp_path / "store/d" / name).touch()
    cluster.cli("ns", "create", "data", tmp_path / "store")
    mount = start_mount(cluster)
    with master_calls(cluster) as calls, os.scandir(mount / "d") as entries:
        next(entries)
        time.sleep(1.5)
        assert [entry.name for entry in entries if entry.stat().st_size == 0] == names[1:]
    # One buffer of glibc has 146 of these names. The two pages that the daemon holds have all of them.
    assert calls["Lookup"] < 400, calls


@pytest.mark.full
def test_a_walk_with_a_thousand_open_files_evicts_idle_inodes(mount_tree):
    names = [f"{'d' * 250}/{'e' * 250}/{n // 10_000}/{n:0250}" for n in range(20_000)]
    mount = mount_tree(names, "goosefs.fuse.memory.budget=128MB")
    resource.setrlimit(resource.RLIMIT_NOFILE, resource.getrlimit(resource.RLIMIT_NOFILE)[1:] * 2)
    inode = (mount / names[1000]).stat().st_ino
    with contextlib.ExitStack() as stack:
        files = [stack.enter_context(open(mount / name)) for name in names[:1000]]
        unevicted_bytes = mount.metric("inode_bytes") / len(files) * len(names)
        assert sorted(mount.sh("find * -type f -size +0").split()) == names
        eventually(lambda: mount.metric("inode_bytes") < unevicted_bytes * 0.75)
        assert [file.read() for file in files] == names[:1000]
    assert (mount / names[1000]).stat().st_ino == inode


@pytest.mark.parametrize("options", ["direct_io", pytest.param("ro,passthrough", marks=needs_root)])
@pytest.mark.not_about_open
def test_only_blocks_too_large_for_packing_are_leased(cluster, bucket, start_mount, options):
    files = {"small": content(128 << 10), "large": content((128 << 10) + 1, 1)}
    bucket.put_many(files)
    cluster.cli("fs", "load", "/data")
    mount = start_mount(cluster, options=options)
    for name, data in files.items():
        assert (mount / name).read_bytes() == data
        metrics = get(cluster.ports["worker_web"], "/metrics/prometheus")
        assert ("goosefs_worker_lent_blocks_total 0\n" in metrics) == (name == "small")


@needs_root
@pytest.mark.needs_lookup("all descriptors of a bound file have one version")
def test_passthrough_serves_only_verified_single_blocks(cluster, start_mount):
    writer = start_mount(cluster, options="goosefs.user.block.size.bytes.default=2MB")
    reader = start_mount(cluster, options="ro,passthrough")
    if "passthrough is unavailable" in reader.log():
        pytest.skip("the kernel lacks FUSE passthrough")
    old, new, large = content(MIB), content(MIB + 1, 1), content(3 * MIB, 2)
    (writer / "f").write_bytes(old)
    with open(reader / "f", "rb") as file:
        assert (reader / "f").read_bytes() == old
        (writer / "f").write_bytes(new)
        assert (reader / "f").read_bytes() == new
        assert file.read() == old
    assert (reader.metric("passthrough_opens_total"), reader.metric("read_bytes_total")) == (3, 0)

    reader.wait_until_closed()
    [block] = (path for path in cluster.directory.rglob("*.data") if path.stat().st_size == len(new))
    with open(block, "r+b") as file:
        os.pwrite(file.fileno(), b"corrupt", MIB // 2)
    (writer / "large").write_bytes(large)
    assert (reader / "f").read_bytes() == new
    assert (reader / "large").read_bytes() == large
    assert reader.metric("passthrough_opens_total") == 3

"""Reads through a mount, beside a local file, `rclone mount` and the remote store; the daemon's memory and restart.

The rows for small files run with the default options and with those for training. A restart lasts from SIGKILL until a
direct read returns.
"""

import concurrent.futures
import contextlib
import functools
import http.client
import json
import mmap
import multiprocessing
import os
import random
import resource
import signal
import statistics
import subprocess
import tarfile
import tempfile
import zlib
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from bench import harness, rclone
from bench.driver import MIB, peak_bytes
from bench.harness import Figure, Run
from fuse.mount import Mount, why_unavailable
from stores.cluster import Cluster

LOADERS = 8
CACHE = {"goosefs.worker.tieredstore.level0.dirs.quota": "8GB"}
TUNED = "ro,nocto,local_lock,attr_timeout=3600,entry_timeout=3600"
BUDGET_MIB = 512
# On some x86 CPUs, a copy is several times slower if its buffer starts just after a page boundary, as a `bytearray`
# may. This offset avoids that, and still leaves the buffer unaligned, as in most programs.
BUFFER_OFFSET = 2048


def mount(run: Run, cluster: Cluster, options: str = "") -> Mount:
    mounted = Mount(cluster, options=options, lifetime=1200)
    run.cleanup.enter_context(mounted)
    return mounted


def baselines(run: Run) -> dict[str, Path]:
    """Mounts the remote bucket with rclone, if it is installed."""
    if not os.environ.get("GOOSEFS_TEST_RCLONE"):
        return {}
    rclone.mount(run, run.directory / "rclone")
    return {"rclone": run.directory / "rclone"}


def medians(run: Run, paths: Mapping[str, Path], work: Callable[[Path], object]) -> dict[str, float]:
    """Returns the median seconds of `work` on each path. The rounds are interleaved."""
    os.sync()
    rounds = [
        {name: harness.timed(functools.partial(work, path))[0] for name, path in paths.items()}
        for _ in range(run.rounds)
    ]
    return {name: statistics.median(seconds[name] for seconds in rounds) for name in paths}


def chunks(path: Path, size: int = MIB) -> Iterator[memoryview]:
    buffer = memoryview(mmap.mmap(-1, BUFFER_OFFSET + size, mmap.MAP_PRIVATE))[BUFFER_OFFSET:]
    with open(path, "rb", buffering=0) as file:
        while count := file.readinto(buffer):
            yield buffer[:count]


def checksum(path: Path, size: int = 64 << 10) -> int:
    return functools.reduce(lambda crc, chunk: zlib.crc32(chunk, crc), chunks(path, size), 0)


def drop_pages(path: Path) -> None:
    """Removes a file's clean pages from the page cache."""
    with open(path, "rb", buffering=0) as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def samples(count: int, size: int, per_directory: int = 1000) -> dict[str, bytes]:
    rng = random.Random(0)
    return {f"{number // per_directory}/{number}": rng.randbytes(size) for number in range(count)}


def sequential(run: Run) -> Iterator[Figure]:
    mebibytes, rng, cluster = run.scaled(512), random.Random(0), run.cluster(CACHE)
    # Passthrough needs a file of one block.
    writer = mount(run, cluster, "goosefs.user.block.size.bytes.default=512MB")
    with open(run.directory / "f", "wb") as local, open(writer / "f", "wb") as remote:
        for data in map(rng.randbytes, [MIB] * mebibytes):
            local.write(data)
            remote.write(data)
    options = {"kernel cache": "", "passthrough": "ro,passthrough", "daemon": "direct_io"}
    mounts = {name: mount(run, cluster, option) for name, option in options.items()}
    paths = {"local": run.directory} | {name: mounted.path for name, mounted in mounts.items()} | baselines(run)
    # Reads must fill the page cache of the local file too, because written pages can be laid out differently.
    os.sync()
    drop_pages(run.directory / "f")
    assert len({checksum(path / "f", MIB) for path in paths.values()}) == 1
    if not mounts["passthrough"].metric("passthrough_opens_total"):
        del paths["passthrough"]
        yield Figure("warm sequential read, passthrough", "skipped: needs root and Linux 6.9")
    passes = 4
    seconds = medians(run, paths, lambda path: [sum(map(len, chunks(path / "f"))) for _ in range(passes)])
    for name, took in seconds.items():
        yield Figure(f"warm sequential read, {name}", f"{passes * mebibytes / took:,.0f} MiB/s")
    targets = [("kernel cache", "local", 0.9), ("passthrough", "local", 0.9), ("daemon", "kernel cache", 0.5)]
    for name, baseline, target in targets:
        if name in seconds:
            what, share = f"warm sequential read, {name}, share of {baseline}", seconds[baseline] / seconds[name]
            yield Figure(what, f"{share:.0%}", f"≥ {target:.0%}", share >= target)


def small(run: Run) -> Iterator[Figure]:
    files, cluster = samples(run.scaled(1000), 64 << 10), run.cluster(CACHE)
    run.bucket.put_many(files)
    for name, data in files.items():
        (run.directory / name).parent.mkdir(exist_ok=True)
        (run.directory / name).write_bytes(data)
    paths = {"local": run.directory, "default": mount(run, cluster).path, "nocto": mount(run, cluster, TUNED).path}
    paths |= baselines(run)

    def read(root: Path, name: str) -> None:
        file = os.open(f"{root}/{name}", os.O_RDONLY)
        assert os.read(file, 64 << 10) == files[name]
        os.close(file)

    with concurrent.futures.ThreadPoolExecutor(LOADERS) as pool:
        for path in paths.values():
            list(pool.map(functools.partial(read, path), files))
    seconds = medians(run, paths, lambda path: list(map(functools.partial(read, path), files)))
    for name, took in seconds.items():
        what, rate = f"open, read and close of 64 KiB, {name}", f"{len(files) / took:,.0f} files/s"
        if name in ("default", "nocto") and "rclone" in seconds:
            ratio = seconds["rclone"] / took
            yield Figure(what, f"{rate}, {ratio:.1f}× rclone", "≥ 2×", ratio >= 2)
        else:
            yield Figure(what, rate)


def load_files(root: Path, share: list[tuple[str, int]]) -> None:
    for name, crc in share:
        assert zlib.crc32((root / name).read_bytes()) == crc


def transfer(port: int, bucket: str, share: list[tuple[str, int]] | list[tuple[str, bytes]]) -> None:
    """Uploads contents, or downloads and compares checksums. An SDK would add its own CPU time to the baseline."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        for name, value in share:
            body = value if isinstance(value, bytes) else None
            connection.request("PUT" if body else "GET", f"/{bucket}/{name}", body)
            response = connection.getresponse()
            data = response.read()
            assert response.status == 200 and (body or zlib.crc32(data) == value)


def make_public(run: Run) -> None:
    """Lets `transfer` use the bucket without signatures."""
    bucket = run.bucket
    public = {"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": f"arn:aws:s3:::{bucket.name}/*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [public]})
    bucket.client.put_bucket_policy(Bucket=bucket.name, Policy=policy)


def first_epoch(run: Run) -> Iterator[Figure]:
    loaders = 4
    files = samples(run.scaled(3000), 16 << 10, per_directory=100)
    make_public(run)
    pool = run.cleanup.enter_context(multiprocessing.get_context("spawn").Pool(loaders))
    uploads = [list(files.items())[n::loaders] for n in range(loaders)]
    pool.map(functools.partial(transfer, run.bucket.server.port, run.bucket.name), uploads)
    order = [(name, zlib.crc32(data)) for name, data in files.items()]
    random.Random(0).shuffle(order)
    shares = [order[n::loaders] for n in range(loaders)]
    download = functools.partial(transfer, run.remote.port, run.bucket.name)
    direct = harness.timed(lambda: pool.map(download, shares))[0]
    load = functools.partial(load_files, mount(run, run.cluster(CACHE)).path)
    took = harness.timed(lambda: pool.map(load, shares))[0]
    what = f"first shuffled epoch of {len(files):,} files with {loaders} loaders"
    yield Figure(f"{what}, remote store", f"{direct:.1f} s")
    yield Figure(what, f"{took:.1f} s, {took / direct:.2f}× direct", "≤ 0.4×", took <= 0.4 * direct)


def time_tar(run: Run, cluster: Cluster, files: Mapping[str, bytes]) -> float:
    """Returns the seconds to archive a new mount, which must hold exactly `files`."""
    path = mount(run, cluster).path
    archive = run.directory / "files.tar"
    took = harness.timed(lambda: subprocess.run(["tar", "-cf", archive, "-C", path, "."], check=True))[0]
    with tarfile.open(archive) as packed:
        assert {entry.name[2:]: file.read() for entry in packed if (file := packed.extractfile(entry))} == files
    return took


def tar(run: Run) -> Iterator[Figure]:
    files = samples(run.scaled(500), 16 << 10, per_directory=100)
    run.bucket.put_many(files)
    each = time_tar(run, run.cluster(CACHE), files) / len(files) * 1000
    yield Figure(f"tar -c of {len(files)} cold files", f"{each:.1f} ms per file", "≤ 4 ms", each <= 4)


def epoch(run: Run) -> Iterator[Figure]:
    files, bucket, rng = samples(run.scaled(20_000), 16 << 10), run.bucket, random.Random(0)
    make_public(run)
    order = [(name, zlib.crc32(data)) for name, data in files.items()]
    pool = run.cleanup.enter_context(multiprocessing.get_context("spawn").Pool(LOADERS))
    uploads = [list(files.items())[n::LOADERS] for n in range(LOADERS)]
    pool.map(functools.partial(transfer, bucket.server.port, bucket.name), uploads)

    def one_epoch(load: Callable[[list[tuple[str, int]]], None]) -> float:
        rng.shuffle(order)
        return harness.timed(lambda: pool.map(load, [order[n::LOADERS] for n in range(LOADERS)]))[0]

    direct = one_epoch(functools.partial(transfer, run.remote.port, bucket.name))
    yield Figure(f"epoch of {len(files):,} files with {LOADERS} loaders, remote store", f"{direct:.1f} s")
    cluster = run.cluster(CACHE)
    for name, options in {"default": "", "nocto": TUNED}.items():
        path = mount(run, cluster, options).path
        # The first epoch is not timed, so it may use more readers.
        with concurrent.futures.ThreadPoolExecutor(64) as warmers:
            assert len(list(warmers.map(checksum, path.glob("*/*")))) == len(files)
        took = one_epoch(functools.partial(load_files, path))
        yield Figure(
            f"second epoch, {name}", f"{took:.1f} s, {direct / took:.1f}× faster", "≥ 10×", direct >= 10 * took
        )


def memory(run: Run) -> Iterator[Figure]:
    entries, handles = run.scaled(1_000_000), run.scaled(1000)
    store = Path(run.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="goosefs-", dir="/dev/shm")))
    for number in range(entries):
        if number % 10_000 == 0:
            (store / str(number // 10_000)).mkdir()
        os.mknod(f"{store}/{number // 10_000}/{number}")
    data = random.Random(0).randbytes(16 * MIB)
    (store / "large").write_bytes(data)
    cluster = run.start(Cluster(run.directory / "cluster", CACHE))
    cluster.cli("ns", "create", "data", store)
    mounted = mount(run, cluster, "direct_io")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    files = [run.cleanup.enter_context(open(mounted / "large", "rb", buffering=0)) for _ in range(handles)]
    assert sum(len(names) for _, _, names in os.walk(mounted.path)) == entries + 1
    with concurrent.futures.ThreadPoolExecutor(64) as pool:
        assert all(pool.map(lambda file: file.read(4 * MIB) == data[: 4 * MIB], files))
    what, peak = (
        f"peak resident memory, {entries:,} entries and {handles:,} open files",
        peak_bytes([mounted.pid]) / MIB,
    )
    yield Figure(what, f"{peak:.0f} MiB", f"≤ {BUDGET_MIB} MiB", peak <= BUDGET_MIB)


def restart(run: Run) -> Iterator[Figure]:
    data, cluster = random.Random(0).randbytes(16 * MIB), run.cluster(CACHE)
    mounted = mount(run, cluster, "direct_io")
    (mounted / "f").write_bytes(data)
    files = [run.cleanup.enter_context(open(mounted / "f", "rb", buffering=0)) for _ in range(run.scaled(100))]

    def read() -> None:
        assert os.pread(files[0].fileno(), 4096, MIB) == data[MIB : MIB + 4096]

    pauses = []
    for _ in range(run.rounds):
        read()
        old = mounted.pid
        os.kill(old, signal.SIGKILL)
        pauses.append(harness.timed(read)[0])
        assert mounted.pid != old
    measured = f"median {statistics.median(pauses) * 1000:.0f} ms, longest {max(pauses) * 1000:.0f} ms"
    yield Figure(f"pause of a reader after SIGKILL, {len(files)} open files", measured, "< 1 s", max(pauses) < 1)


def skipped(_: Run) -> Iterator[Figure]:
    yield Figure("FUSE", f"skipped: {why_unavailable()}")


if __name__ == "__main__":
    rows = (sequential, small, first_epoch, tar, epoch, memory, restart)
    harness.main({row.__name__: skipped if why_unavailable() else row for row in rows})

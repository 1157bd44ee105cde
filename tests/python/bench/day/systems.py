"""Starts each system, and connects Spark, the data loaders and the outside writer to it."""

import concurrent.futures
import dataclasses
import functools
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from bench.day.loader import RemoteBucket
from bench.harness import Run
from bench.peers.system import CacheConfig, System, Work
from bench.peers.systems.alluxio import Alluxio
from bench.peers.systems.goosefs import GooseFs
from bench.peers.systems.juicefs import JuiceFsOnRedis
from engines.manual import documented
from spark.connectors import BARE, accelerated, connector_settings
from stores.s3 import Bucket

# Hadoop's default for local paths would write and read a checksum file beside each file on a mount.
WITHOUT_CHECKSUM_FILES = {"fs.file.impl": "org.apache.hadoop.fs.RawLocalFileSystem"}


@dataclasses.dataclass(frozen=True)
class SecondMount:
    """Takes the place of the bucket for a system whose objects have a format of their own."""

    path: Path

    def put_many(self, files: Mapping[str, bytes]) -> None:
        with concurrent.futures.ThreadPoolExecutor(8) as threads:
            list(threads.map(self._put, files.keys(), files.values()))

    def contents(self, prefix: str) -> dict[str, bytes]:
        return {str(file.relative_to(self.path)): file.read_bytes() for file in self.path.glob(f"{prefix}*")}

    def _put(self, key: str, content: bytes) -> None:
        """Replaces a file atomically, as a PUT does."""
        file = self.path / key
        file.parent.mkdir(parents=True, exist_ok=True)
        staged = self.path / key.replace("/", "-")
        staged.write_bytes(content)
        staged.replace(file)


@dataclasses.dataclass(frozen=True)
class Access:
    # The root of the data for Spark.
    uri: str
    hadoop_settings: Mapping[str, str]
    sample_root: Path | RemoteBucket
    # Reaches the store without the cache and without the counting proxy.
    outside: Bucket | SecondMount
    servers: Sequence[int] = ()
    cache_directory: Path | None = None


class MountedAlluxio(Alluxio):
    def mount_servers(self) -> list[int]:
        return self._fuse.servers


class AcceleratedGooseFs(GooseFs):
    name = "GooseFS-accelerated"

    def hadoop(self) -> tuple[str, dict[str, str]]:
        settings = connector_settings("s3a", self.run.remote.port) | accelerated(self._cluster.address)
        return f"s3a://{self.run.bucket.name}", settings


class SharedJuiceFs(JuiceFsOnRedis):
    def mount_second_client(self) -> SecondMount:
        """Mounts the volume again, without a cache and without the proxy."""
        path = self.run.directory / "outside"
        bucket = f"--bucket={self.run.bucket.server.endpoint}/{self.run.bucket.name}"
        self._mount_volume(f"redis://127.0.0.1:{self._port}/0", path, CacheConfig(0), bucket, "--no-bgjob")
        return SecondMount(path)


def no_cache(run: Run, _cache: CacheConfig, files: Mapping[str, bytes]) -> Access:
    run.bucket.put_many(files)
    settings = BARE | connector_settings("s3a", run.remote.port)
    return Access(f"s3a://{run.bucket.name}", settings, RemoteBucket(run.remote.endpoint, run.bucket.name), run.bucket)


def goosefs(kind: type[GooseFs], run: Run, cache: CacheConfig, files: Mapping[str, bytes]) -> Access:
    run.bucket.put_many(files)
    system = kind(run, cache)
    system.start()
    return _access(system, run.bucket, system.client(Work.FUSE_READ).servers)


def alluxio(run: Run, cache: CacheConfig, files: Mapping[str, bytes]) -> Access:
    run.bucket.put_many({**files, "first": b"1"})
    system = MountedAlluxio(run, cache)
    # As on the other systems, a job's output is in the store when the job ends.
    system.settings |= {"user.file.writetype.default": "CACHE_THROUGH"}
    system.start()
    # If many readers open the store at once, the worker later rejects uploads.
    (system.mount_point() / "first").read_bytes()
    return _access(system, run.bucket, system.mount_servers())


def juicefs(run: Run, cache: CacheConfig, files: Mapping[str, bytes]) -> Access:
    system = SharedJuiceFs(run, cache)
    system.start()
    outside = system.mount_second_client()
    outside.put_many(files)
    return _access(system, outside, system.servers)


def _access(system: System, outside: Bucket | SecondMount, servers: list[int]) -> Access:
    uri, settings = system.hadoop()
    if uri.startswith("file:"):
        settings |= WITHOUT_CHECKSUM_FILES
    return Access(uri, settings, system.mount_point(), outside, servers, system.cache_directory())


@dataclasses.dataclass(frozen=True)
class Setup:
    # Stores the initial files, and starts the system with an empty cache.
    start: Callable[[Run, CacheConfig, Mapping[str, bytes]], Access]
    install: Callable[[], None] = lambda: None
    spark_settings: Mapping[str, str] = dataclasses.field(default_factory=dict)


BASELINE = "No-cache"
MANIFEST = "GooseFS-manifest"
PEERS = {"Alluxio": Setup(alluxio, Alluxio.install), "JuiceFS": Setup(juicefs, JuiceFsOnRedis.install)}
OUR_SETUPS = {
    GooseFs.name: Setup(functools.partial(goosefs, GooseFs)),
    MANIFEST: Setup(functools.partial(goosefs, GooseFs), spark_settings=documented("The manifest committer")),
    AcceleratedGooseFs.name: Setup(functools.partial(goosefs, AcceleratedGooseFs)),
}
SYSTEMS = {**OUR_SETUPS, BASELINE: Setup(no_cache), **PEERS}

"""The interface between the workloads and the systems under comparison."""

import abc
import contextlib
import dataclasses
import enum
import functools
import os
import uuid
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import ClassVar

from bench.driver import Driver, cpu_seconds, peak_bytes
from bench.harness import Run
from bench.peers.results import Sample
from bench.peers.warm_up import Budget, Compilers
from fuse.mount import read_and_drop_pages
from s3.gateway import Endpoint
from stores.s3 import ACCESS_KEY, SECRET_KEY

WARM_UP_SECONDS_PER_ROW = float(os.environ.get("GOOSEFS_BENCH_WARM_UP_SECONDS") or 15)


@dataclasses.dataclass(frozen=True)
class CacheConfig:
    """`policy` is one of the system's `policies`, or None for its default."""

    size_bytes: int
    policy: str | None = None


# It holds all the data of the timed rows.
LARGE_CACHE = CacheConfig(4 << 30)


class Work(enum.Enum):
    """A kind of row. It selects a system's client, and the guarantee that is compared."""

    START = enum.auto()
    CREATE_DELETE = enum.auto()
    RENAME = enum.auto()
    LOOKUP = enum.auto()
    FUSE_LOOKUP = enum.auto()
    TCP_READ = enum.auto()
    LOCAL_READ = enum.auto()
    FUSE_READ = enum.auto()
    S3_READ = enum.auto()
    COLD_READ = enum.auto()
    WRITE_THROUGH = enum.auto()
    CACHE_WRITE = enum.auto()
    DIRECTORY_RENAME = enum.auto()
    QUERY = enum.auto()
    # Only the quick comparison has these. The remote ones wait for the store, which is therefore their floor.
    STORE_MOUNT_READ = enum.auto()
    REMOTE_FUSE = enum.auto()
    REMOTE_S3 = enum.auto()

    @property
    def uses_mount(self) -> bool:
        return self in (Work.FUSE_LOOKUP, Work.FUSE_READ, Work.STORE_MOUNT_READ, Work.REMOTE_FUSE)


@dataclasses.dataclass(frozen=True)
class Client:
    """A load generator for one access protocol. `servers` are the processes that serve it, FUSE daemons included."""

    system: "System"
    driver: Driver
    servers: list[int]
    # The prefix of all paths.
    root: str = ""
    # The directory that `driver` works in, if it uses a mount.
    mount: Path | None = None
    # Where other S3 clients find the files that `driver` works on, if it uses that protocol.
    endpoint: Endpoint | None = None
    bucket: str = ""
    # Surrounds every batch of calls.
    context: Callable[[], contextlib.AbstractContextManager[object]] = contextlib.nullcontext

    def run(self, operation: str, path: str, files: int = 1, length: int = 0, **options: int) -> float:
        """See `Driver.run`."""
        with self.context():
            return self.driver.run(operation, self.root + path, files, length, **options)

    def measure(self, work: Callable[[], float], calls: int = 1, clients: list[int] | None = None) -> Sample:
        """Runs `work`, which returns its own seconds. `clients` are its processes, if it does not use the driver."""
        clients = clients or [self.driver.pid]
        self.system.run.free_deleted_objects()
        for pid in self.servers:
            Path(f"/proc/{pid}/clear_refs").write_text("5")  # Resets the peak resident size.
        remote = self.system.run.remote
        remote.take_traffic()
        compilers = Compilers([*self.servers, *clients])
        compiled_before = compilers.cpu_seconds()
        server_before, client_before = cpu_seconds(self.servers), cpu_seconds(clients)
        seconds = work()
        server_cpu, client_cpu = cpu_seconds(self.servers) - server_before, cpu_seconds(clients) - client_before
        compiled = compilers.cpu_seconds() - compiled_before
        traffic = remote.take_traffic()
        peak = peak_bytes(self.servers)
        return Sample(
            calls, seconds, server_cpu, client_cpu, peak, traffic.total_requests, traffic.down_bytes, compiled
        )


class System(abc.ABC):
    """A cache or store. Clients and gateways start on first use, and the run's cleanup stops all processes."""

    name: ClassVar[str]
    # The work that the system can do. The text says where it promises less than GooseFS, and is otherwise empty.
    caveats: ClassVar[Mapping[Work, str]]
    # The least time for which a calibrated workload runs before it is measured.
    warm_up_seconds: ClassVar[float] = 0.3
    # The eviction policies to compare, with the default first. A system without a cache has none.
    policies: ClassVar[Sequence[str]] = ()
    # Whether the system serves objects that others have put in the bucket.
    serves_objects: ClassVar[bool] = True
    # Whether a new instance for each full-cache row would take too long.
    starts_slowly: ClassVar[bool] = False

    def __init__(self, run: Run, cache: CacheConfig = LARGE_CACHE) -> None:
        if cache.policy and cache.policy not in self.policies:
            raise ValueError(f"{self.name} has no policy {cache.policy}; choose from {', '.join(self.policies)}")
        self.run = run
        self.cache = cache
        self.servers: list[int] = []
        self.warm_up_budget = Budget(WARM_UP_SECONDS_PER_ROW / run.shrink)
        self._data_sets: dict[tuple[int, int], str] = {}

    @classmethod
    @abc.abstractmethod
    def install(cls) -> None:
        """Finishes all downloads. Raises an exception if a program is missing."""

    @abc.abstractmethod
    def start(self) -> None:
        """Formats and starts the servers that every client needs, and puts their process ids in `servers`."""

    @abc.abstractmethod
    def client(self, work: Work) -> Client:
        """Returns the client for one of the keys of `caveats`."""

    @abc.abstractmethod
    def hadoop(self) -> tuple[str, dict[str, str]]:
        """Returns the URI of the origin's data for Spark, and the settings that it needs."""

    @functools.cached_property
    def origin(self) -> Client:
        """A client for the copy of the data that outlives the cache: by default the bucket, without the proxy."""
        endpoint = Endpoint(self.run.bucket.server.port, ACCESS_KEY, SECRET_KEY)
        return Client(self, self.s3_driver(self.run.bucket.name, endpoint), [])

    def put(self, path: str, data: bytes) -> None:
        """Stores a file in the origin."""
        self.run.bucket.put(path.removeprefix("/"), data)

    def refresh(self, path: str) -> None:  # noqa: B027 - most systems need nothing
        """Makes the next access to the directory `path` go to the store."""

    def await_upload(self, path: str) -> None:  # noqa: B027 - most systems need nothing
        """Waits until a file is in the store, if a write-through can return earlier."""

    def mount_point(self) -> Path:
        """Returns the directory in which the origin is mounted."""
        mount = self.client(Work.FUSE_READ).mount
        assert mount
        return mount

    def cache_directory(self) -> Path:
        """Returns the directory of the cache that serves `mount_point`."""
        return self.run.directory / "mount-cache"

    def load(self, path: str) -> None:
        """Caches the files of the directory `path`. A system without a command for that reads them."""
        for file in sorted((self.mount_point() / path.removeprefix("/")).iterdir()):
            read_and_drop_pages(file)

    def seed(self, files: int, length: int) -> str:
        """Returns a new directory whose files are in the origin and not in the cache."""
        path = new_path()
        self.origin.run("mkdir", path)
        self.origin.run("write", path, files, length, in_flight=32)
        self.refresh(path)
        return path

    def data_set(self, files: int, length: int) -> str:
        """Returns a seeded directory that read-only rows share."""
        if (files, length) not in self._data_sets:
            self._data_sets[files, length] = self.seed(files, length)
        return self._data_sets[files, length]

    def driver(
        self, target: str | Path, *flags: str, environment: Mapping[str, str] | None = None, tool: Path | None = None
    ) -> Driver:
        driver = Driver.start(target, self.run.directory, *flags, environment=environment, tool=tool)
        return self.run.cleanup.enter_context(contextlib.closing(driver))

    def s3_driver(self, bucket: str, endpoint: Endpoint, base_path: str = "") -> Driver:
        return self.driver(f"s3://{bucket}", f"--endpoint={endpoint.url}{base_path}", environment=endpoint.variables())

    def s3_client(self, bucket: str, endpoint: Endpoint, servers: list[int]) -> Client:
        return Client(self, self.s3_driver(bucket, endpoint), servers, endpoint=endpoint, bucket=bucket)

    def mount_client(self, path: Path, servers: list[int]) -> Client:
        return Client(self, self.driver(path), servers, mount=path)


def new_path() -> str:
    """Returns an unused directory name. The systems share one bucket."""
    return f"/{uuid.uuid4().hex[:12]}"

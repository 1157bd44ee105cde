"""The systems beside this build: an earlier build, and the floors for cached and for uncached data."""

import functools
import sys
from pathlib import Path

from bench import daemon
from bench.harness import BASELINE_VARIABLE
from bench.peers.system import Client, System, Work
from bench.peers.systems.goosefs import GooseFs
from conftest import free_ports
from s3.gateway import Endpoint
from spark.connectors import connector_settings
from stores.s3 import ACCESS_KEY, SECRET_KEY

FLOOR_BUCKET = "data"


class Baseline(GooseFs):
    """The build that $GOOSEFS_BENCH_BASELINE names."""

    name = "the baseline"
    binary_variable = BASELINE_VARIABLE

    def native_tool(self) -> Path:
        """Prefers the baseline's own load generator, so that native rows compare the clients too."""
        own = Path(daemon.program(BASELINE_VARIABLE)).with_name("bench")
        if own.is_file():
            return own
        print(f"  there is no {own}, so native rows compare only the servers", file=sys.stderr)
        return super().native_tool()


class Floor(System):
    """The servers of `crates/tools/bench/src/floor`. Their origin is a local directory."""

    name = "the floor"
    caveats = dict.fromkeys([Work.TCP_READ, Work.S3_READ, Work.FUSE_LOOKUP, Work.FUSE_READ, Work.STORE_MOUNT_READ], "")

    @classmethod
    def install(cls) -> None:
        daemon.program("GOOSEFS_BENCH_TOOL")

    def start(self) -> None:
        self._tool = daemon.program("GOOSEFS_BENCH_TOOL")
        self.files = self.run.directory / "buckets" / FLOOR_BUCKET
        self.files.mkdir(parents=True)
        [port] = free_ports(1)
        command = [self._tool, "static-server", str(self.files.parent), f"--port={port}"]
        self.servers = [daemon.start(self.run, command, lambda: daemon.listens(port))]
        self.endpoint = Endpoint(port, ACCESS_KEY, SECRET_KEY)

    def client(self, work: Work) -> Client:
        return self._fuse if work.uses_mount else self._http

    def hadoop(self) -> tuple[str, dict[str, str]]:
        return self.files.as_uri(), {}

    def put(self, path: str, data: bytes) -> None:
        file = self.files / path.removeprefix("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(data)

    @functools.cached_property
    def origin(self) -> Client:
        return Client(self, self.driver(self.files), [])

    @functools.cached_property
    def _http(self) -> Client:
        return self.s3_client(FLOOR_BUCKET, self.endpoint, self.servers)

    @functools.cached_property
    def _fuse(self) -> Client:
        path = self.run.directory / "mount"
        return self.mount_client(path, [daemon.mount(self.run, [self._tool, "memory-mount", self.files, path], path)])


class Store(System):
    """The remote store without a cache. Its own CPU time is not counted."""

    name = "the store"
    caveats = dict.fromkeys([Work.REMOTE_FUSE, Work.REMOTE_S3], "")

    @classmethod
    def install(cls) -> None:
        daemon.program("GOOSEFS_TEST_MINIO")

    def start(self) -> None:
        endpoint = Endpoint(self.run.remote.port, ACCESS_KEY, SECRET_KEY)
        self._client = self.s3_client(self.run.bucket.name, endpoint, [])

    def client(self, work: Work) -> Client:
        return self._client

    def hadoop(self) -> tuple[str, dict[str, str]]:
        return f"s3a://{self.run.bucket.name}", connector_settings("s3a", self.run.remote.port)

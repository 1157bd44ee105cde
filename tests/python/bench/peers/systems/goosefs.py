"""GooseFS with default settings: `goosefs local`, and separate processes for the S3 gateway and the mount."""

import contextlib
import dataclasses
import functools
import getpass
from collections.abc import Iterator
from pathlib import Path

from bench import daemon
from bench.peers.system import Client, System, Work
from fuse.account import Account
from fuse.mount import Mount
from s3.gateway import Endpoint, proxy_process
from spark.connectors import MASTERS, accelerated

MOUNT_SECONDS = 4 * 3600


class GooseFs(System):
    name = "GooseFS"
    caveats = dict.fromkeys(Work, "")
    policies = ("adaptive",)
    # The environment variable that names the build. The mount and the gateway use the cluster's.
    binary_variable = "GOOSEFS_BIN"

    @classmethod
    def install(cls) -> None:
        daemon.program(cls.binary_variable)

    def start(self) -> None:
        self._socket = self.run.directory / "socket"
        self._cluster = self.run.cluster(
            {
                "goosefs.worker.tieredstore.level0.dirs.quota": self.cache.size_bytes,
                "goosefs.worker.tieredstore.level0.dirs.path": self.cache_directory(),
                "goosefs.worker.data.server.domain.socket.address": self._socket,
            },
            binary=daemon.program(self.binary_variable),
        )
        assert self._cluster.process
        self.servers = [self._cluster.process.pid]

    def client(self, work: Work) -> Client:
        match work:
            case Work.CREATE_DELETE | Work.RENAME | Work.CACHE_WRITE:
                return self._cache_only
            case Work.TCP_READ:
                return self._tcp
            case Work.FUSE_LOOKUP | Work.FUSE_READ | Work.REMOTE_FUSE:
                return self._fuse
            case Work.STORE_MOUNT_READ:
                return self._store_mount
            case Work.S3_READ | Work.REMOTE_S3:
                return self._s3
            case _:
                return self._local

    def hadoop(self) -> tuple[str, dict[str, str]]:
        settings = accelerated(self._cluster.address)
        return f"gfs://{self._cluster.address}/data", {key: settings[key] for key in (MASTERS, "fs.gfs.impl")}

    def load(self, path: str) -> None:
        self._cluster.cli("fs", "load", f"/data{path}")

    def native_tool(self) -> Path:
        """Returns the program that contains the native client."""
        return Path(daemon.program("GOOSEFS_BENCH_TOOL"))

    @functools.cached_property
    def _local(self) -> Client:
        return self._native("CACHE_THROUGH", "/data")

    @functools.cached_property
    def _cache_only(self) -> Client:
        return self._native("MUST_CACHE", "/scratch")

    @functools.cached_property
    def _tcp(self) -> Client:
        return dataclasses.replace(self._native("CACHE_THROUGH", "/data"), context=self._without_short_circuit)

    @functools.cached_property
    def _fuse(self) -> Client:
        mount = self.run.cleanup.enter_context(Mount(self._cluster, lifetime=MOUNT_SECONDS))
        return self.mount_client(mount.path, [*self.servers, mount.pid])

    @functools.cached_property
    def _store_mount(self) -> Client:
        account = Account(self.run.directory / "home", self.run.remote.endpoint, daemon.program(self.binary_variable))
        self.run.cleanup.callback(account.close)
        mount = account.mount(f"s3://{self.run.bucket.name}")
        mount.keep_alive()
        return self.mount_client(mount.path, mount.pids)

    @functools.cached_property
    def _s3(self) -> Client:
        process, port = self.run.cleanup.enter_context(proxy_process(self._cluster, self._cluster.address))
        endpoint = Endpoint.create_key(self._cluster.cli, port, getpass.getuser())
        return self.s3_client("data", endpoint, [*self.servers, process.pid])

    def _native(self, write_type: str, root: str) -> Client:
        driver = self.driver(f"gfs://{self._cluster.address}", f"--write-type={write_type}", tool=self.native_tool())
        return Client(self, driver, self.servers, root)

    @contextlib.contextmanager
    def _without_short_circuit(self) -> Iterator[None]:
        hidden = self._socket.rename(self._socket.with_name("hidden"))
        yield
        hidden.rename(self._socket)

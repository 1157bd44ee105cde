"""Alluxio on Java 11: a master with an embedded journal and RocksDB, a worker, the S3 proxy and the FUSE daemon."""

import contextlib
import dataclasses
import functools
import getpass
import subprocess
from collections.abc import Iterator
from pathlib import Path

import extras
from bench import daemon
from bench.driver import Driver, pattern_file
from bench.harness import Run
from bench.peers.system import LARGE_CACHE, CacheConfig, Client, System, Work, new_path
from bench.peers.warm_up import KEEP_COMPILER_THREADS, Compilers
from conftest import free_ports
from s3.gateway import Endpoint
from stores import jvm
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY, clean_environment

HERE = Path(__file__).parent
JAVA = "GOOSEFS_TEST_JAVA11"
# Alluxio's scripts allow 4 to 8 GiB, which would only add garbage to its memory figures.
JAVA_OPTIONS = ["-Xmx1g", "-XX:MaxDirectMemorySize=2g", KEEP_COMPILER_THREADS]
SERVICES = ["master.rpc", "master.web", "master.embedded.journal", "worker.rpc", "worker.web", "proxy.web"]
SETTINGS = {
    "master.update.check.enabled": "false",
    "web.ui.enabled": "false",
    "user.metrics.collection.enabled": "false",
    "master.journal.type": "EMBEDDED",
    "master.metastore": "ROCKS",
    "master.embedded.journal.ratis.config.raft.grpc.server.host": "127.0.0.1",
    # A single master has no election to wait for, and no earlier workers.
    "master.embedded.journal.election.timeout.min": "500ms",
    "master.embedded.journal.election.timeout.max": "1s",
    "master.worker.connect.wait.time": "0",
    "worker.tieredstore.level0.alias": "SSD",
    "worker.tieredstore.level0.dirs.mediumtype": "SSD",
    "user.file.master.client.pool.size.max": "64",
    "user.block.master.client.pool.size.max": "64",
    "user.file.writetype.default": "MUST_CACHE",
    "underfs.s3.region": REGION,
    "underfs.s3.endpoint.region": REGION,
    "underfs.s3.disable.dns.buckets": "true",
    "underfs.s3.inherit.acl": "false",
    "fuse.jnifuse.libfuse.version": "3",
    **{f"{role}.hostname": "127.0.0.1" for role in ("master", "worker", "user", "job.master")},
    **{f"{role}.bind.host": "127.0.0.1" for role in ("master", "master.web", "worker", "worker.web", "proxy.web")},
}
POLICIES: dict[str, dict[str, str]] = {
    "LRU": {},
    "LRFU": {"worker.block.annotator.class": "alluxio.worker.block.annotator.LRFUAnnotator"},
}
UNVERIFIED = "does not checksum cached data"


class Alluxio(System):
    name = "Alluxio"
    caveats = (
        dict.fromkeys(Work, "")
        | dict.fromkeys([Work.TCP_READ, Work.LOCAL_READ, Work.FUSE_READ, Work.S3_READ, Work.QUERY], UNVERIFIED)
        | {Work.CACHE_WRITE: "does not sync cache writes"}
    )
    warm_up_seconds = 3
    policies = tuple(POLICIES)
    starts_slowly = True
    java_options = JAVA_OPTIONS

    def __init__(self, run: Run, cache: CacheConfig = LARGE_CACHE) -> None:
        super().__init__(run, cache)
        self._ports = dict(zip(SERVICES, free_ports(len(SERVICES)), strict=True))
        # Every JVM gets these when it starts. The keys lack the prefix `alluxio.`.
        self.settings = SETTINGS | POLICIES[cache.policy or self.policies[0]]

    @classmethod
    def install(cls) -> None:
        _classpath()

    def start(self) -> None:
        for name in ("journal", "cache", "underFSStorage", "logs", "conf"):
            (self.run.directory / name).mkdir()
        subprocess.run(self._java("alluxio.cli.Format", "MASTER"), env=clean_environment(), check=True)
        master = self._serve("alluxio.master.AlluxioMaster", "master.rpc")
        # The worker opens its web port after it has registered.
        self.servers = [master, self._serve("alluxio.worker.AlluxioWorker", "worker.web")]

    def client(self, work: Work) -> Client:
        if work is Work.START:
            return self._unwarmed
        local = self._local
        match work:
            case Work.CREATE_DELETE | Work.RENAME | Work.CACHE_WRITE:
                return dataclasses.replace(local, root="/scratch")
            case Work.TCP_READ:
                return self._configured("user.short.circuit.enabled=false")
            case Work.WRITE_THROUGH:
                return self._configured("user.file.writetype.default=CACHE_THROUGH")
            case Work.FUSE_LOOKUP | Work.FUSE_READ | Work.QUERY:
                return self._fuse
            case Work.S3_READ:
                return self._s3
            case _:
                return local

    def hadoop(self) -> tuple[str, dict[str, str]]:
        # Spark uses the mount, because the unshaded client fails with Spark's libraries.
        assert self._fuse.mount
        return self._fuse.mount.as_uri(), {}

    def mount_point(self) -> Path:
        # This client mounts the store. The others would also warm the JVMs.
        self.client(Work.START)
        assert self._fuse.mount
        return self._fuse.mount

    def cache_directory(self) -> Path:
        return self.run.directory / "cache"

    @functools.cached_property
    def _unwarmed(self) -> Client:
        command = self._java("AlluxioDriver", f"s3://{self.run.bucket.name}/", str(pattern_file(self.run.directory)))
        return Client(self, self.run.cleanup.enter_context(contextlib.closing(Driver(command))), self.servers, "/data")

    @functools.cached_property
    def _local(self) -> Client:
        """The first creates cost ten times the CPU, so this client starts with 100,000 metadata calls."""
        scratch, path, files = dataclasses.replace(self._unwarmed, root="/scratch"), new_path(), self.run.scaled(10_000)
        for directory in (path, f"{path}.moved"):
            scratch.run("mkdir", directory)
        with Compilers([*self.servers, scratch.driver.pid]).preferred():
            for operation, calls in {"write": files, "stat": 7 * files, "rename": files}.items():
                scratch.run(operation, path, files, calls=calls, in_flight=32)
            scratch.run("delete", f"{path}.moved", files, in_flight=32)
        # If many readers open the store at once, the worker later rejects uploads.
        self._unwarmed.run("read", self.seed(1, 1), 1, 1)
        return self._unwarmed

    @functools.cached_property
    def _fuse(self) -> Client:
        path = self.run.directory / "mount"
        # The other mounts also keep the kernel's pages of an unchanged file.
        command = self._java("alluxio.fuse.AlluxioFuse", "-m", str(path), "-a", "/data", "-o", "auto_cache")
        return self.mount_client(path, [*self.servers, daemon.mount(self.run, command, path)])

    @functools.cached_property
    def _s3(self) -> Client:
        proxy = self._serve("alluxio.proxy.AlluxioProxy", "proxy.web")
        # The proxy takes the access key as the user's name, and checks no signature.
        endpoint = Endpoint(self._ports["proxy.web"], getpass.getuser(), SECRET_KEY)
        return Client(self, self.s3_driver("data", endpoint, "/api/v1/s3"), [*self.servers, proxy])

    def _configured(self, setting: str) -> Client:
        """Returns a client with one setting changed. All clients share one JVM, which is thus warmed only once."""
        driver = self._local.driver

        @contextlib.contextmanager
        def selected() -> Iterator[None]:
            driver.run("client", f"alluxio.{setting}")
            try:
                yield
            finally:
                driver.run("client", "default")

        return dataclasses.replace(self._local, context=selected)

    def _serve(self, main_class: str, service: str) -> int:
        return daemon.start(self.run, self._java(main_class), lambda: daemon.listens(self._ports[service]))

    def _java(self, *arguments: str) -> list[str]:
        home = self.run.directory
        settings = {
            **self.settings,
            **{f"{service}.port": port for service, port in self._ports.items()},
            "home": home,
            "worker.tieredstore.level0.dirs.path": self.cache_directory(),
            "worker.tieredstore.level0.dirs.quota": self.cache.size_bytes,
            "underfs.s3.endpoint": self.run.remote.endpoint,
        }
        options = [f"-Dalluxio.{key}={value}" for key, value in settings.items()]
        options += [f"-Ds3a.accessKeyId={ACCESS_KEY}", f"-Ds3a.secretKey={SECRET_KEY}", f"-Djava.io.tmpdir={home}"]
        options += [f"-Dlog4j.configuration={(HERE / 'log4j.properties').as_uri()}"]
        return [daemon.program(JAVA), *self.java_options, *options, "-cp", _classpath(), *arguments]


class UntimedAlluxio(Alluxio):
    """For rows that only count. It saves the CPU time of the optimising compiler."""

    java_options = [*JAVA_OPTIONS, "-XX:TieredStopAtLevel=1"]


@functools.cache
def _classpath() -> str:
    """Returns Alluxio's libraries, without the second SLF4J binding, and the compiled driver."""
    javac, source = Path(daemon.program(JAVA)).with_name("javac"), HERE / "AlluxioDriver.java"
    libraries = ":".join(jar for jar in jvm.classpath("alluxio").split(":") if "log4j-slf4j-impl" not in jar)
    flags = ["-proc:none", "-cp", libraries]
    return f"{libraries}:{extras.once(source, lambda out: subprocess.check_call([javac, *flags, '-d', out, source]))}"

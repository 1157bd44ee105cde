"""Concurrent transfers through every access path of one cluster, to namespaces that each have their own link."""

import contextlib
import dataclasses
import functools
import getpass
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor, wait
from pathlib import Path

from bench.harness import RemoteStore
from bench.split_cluster import SplitCluster
from fuse.mount import Mount
from launcher import SMALL_JOURNAL, eventually
from networks.data import content
from s3.gateway import Endpoint, proxy_process, read
from spark.gateway import Job, Jvm
from stores.s3 import Bucket

CLIENTS = ("mount", "gateway", "jar", "python", "command")
# A job reads with a load, and writes with a persist.
ACCESS_PATHS = (*CLIENTS, "job")
DIRECTIONS = ("read", "write")
# The tests' own clients must not give up before GooseFS does.
CLIENT_SECONDS = 900
THREADS = 64
START_SECONDS = 60
# A command soon gives up its first connection to the master, which may be late when dozens start at once.
COMMAND_ATTEMPTS = 3


@dataclasses.dataclass(frozen=True)
class Transfer:
    access_path: str
    direction: str
    namespace: str
    size: int
    number: int = 0

    @property
    def name(self) -> str:
        return f"{self.access_path}-{self.direction}-{self.number}"

    @property
    def key(self) -> str:
        """The key in the bucket. A directory of its own keeps prefetch from fetching it with another file."""
        return f"{self.namespace}/{self.name}/file"

    def data(self) -> bytes:
        return content(self.size, self.name)


@dataclasses.dataclass(frozen=True)
class AccessPath:
    """Reads and writes a key of the bucket, whose first component is the namespace. A failed call raises an error."""

    read: Callable[[str], bytes]
    write: Callable[[str, bytes], object]


class Deployment:
    """A master, a worker, a gateway and a client of each kind, all with the same `settings`."""

    def __init__(
        self, cleanup: contextlib.ExitStack, directory: Path, bucket: Bucket, jvm: Jvm, settings: Mapping[str, str]
    ) -> None:
        self.bucket = bucket
        self.links: dict[str, RemoteStore] = {}
        self._cleanup = cleanup
        self._directory = directory
        self._settings = settings
        self._running: dict[Transfer, Future[None]] = {}
        self._pool = ThreadPoolExecutor(THREADS)
        cleanup.callback(self._pool.shutdown, wait=False)
        self.cluster = SplitCluster(directory / "cluster", {**SMALL_JOURNAL, **settings})
        cleanup.callback(self._print_logs)
        cleanup.callback(self.cluster.close)
        self.cluster.start()
        options = ",".join(f"{key}={value}" for key, value in settings.items())
        self.mount = cleanup.enter_context(Mount(self.cluster, "/", options, CLIENT_SECONDS))
        self._access_paths = {
            "mount": AccessPath(self._read_on_mount, self._write_on_mount),
            "gateway": self._gateway(),
            "jar": self._jar(jvm),
            "python": self._python(),
            "command": AccessPath(self._cat, self._copy),
            "job": AccessPath(self._load, self._persist),
        }
        self._warm_up()

    def add_namespace(self, name: str, link_bytes_per_s: int) -> None:
        """Serves the prefix `name` of the bucket at /`name`, over a new link with the latency of an office."""
        link = RemoteStore(self.bucket.server.port, "office", link_bytes_per_s=link_bytes_per_s)
        self.links[name] = self._cleanup.enter_context(contextlib.closing(link))
        self.cluster.mount(name, f"s3://{self.bucket.name}/{name}/", link.endpoint)

    def start(self, transfers: Iterable[Transfer]) -> None:
        transfers = list(transfers)
        reads = [transfer for transfer in transfers if transfer.direction == "read"]
        writes = [transfer for transfer in transfers if transfer.direction == "write"]
        self.bucket.put_many({transfer.key: transfer.data() for transfer in reads})
        self.bucket.put_many({transfer.key.removesuffix("file"): b"" for transfer in writes})
        for link in self.links.values():
            link.take_traffic()
        self._running = {transfer: self._pool.submit(self._run, transfer) for transfer in transfers}

    def carried_bytes(self, namespace: str) -> int:
        traffic = self.links[namespace].traffic()
        return traffic.up_bytes + traffic.down_bytes

    def needed_bytes(self, namespace: str) -> int:
        return sum(transfer.size for transfer in self._running if transfer.namespace == namespace)

    def wait_until_carried(self, size: int) -> None:
        """Waits until each link has carried `size` bytes, or its transfers have ended."""

        def is_busy(namespace: str) -> bool:
            is_running = any(transfer.namespace == namespace for transfer in self.unfinished())
            return not is_running or self.carried_bytes(namespace) >= size

        eventually(lambda: all(map(is_busy, self.links)), START_SECONDS, "traffic on every link")

    def unfinished(self) -> list[Transfer]:
        return [transfer for transfer, future in self._running.items() if not future.done()]

    def outcomes(self, seconds: float) -> dict[str, str]:
        """Waits for the transfers, and returns "succeeded", "running", "wrong" or "failed" for each name.

        Prints the errors.
        """
        wait(self._running.values(), seconds)
        outcomes = {}
        for transfer, future in self._running.items():
            if not future.done():
                outcomes[transfer.name] = "running"
            elif error := future.exception():
                outcomes[transfer.name] = "wrong" if isinstance(error, AssertionError) else "failed"
                print(f"{transfer.name}: {str(error)[:500]} {getattr(error, 'stderr', None) or ''}")
            else:
                outcomes[transfer.name] = "succeeded"
        return outcomes

    def _warm_up(self) -> None:
        """Connects the long-lived clients, because on a busy machine their start may exceed a short timeout."""
        (self.cluster.store / "local").mkdir()
        (self.cluster.store / "local/file").write_bytes(b"warm")

        def can_read(name: str) -> bool:
            try:
                return self._access_paths[name].read("local/file") == b"warm"
            except Exception as error:
                print(f"warm-up of {name}: {error}")
                return False

        for name in ("mount", "gateway", "jar", "python"):
            eventually(functools.partial(can_read, name), START_SECONDS, f"a first read by {name}")

    def _run(self, transfer: Transfer) -> None:
        access_path = self._access_paths[transfer.access_path]
        start = time.monotonic()
        try:
            if transfer.direction == "read":
                received = access_path.read(transfer.key)
            else:
                access_path.write(transfer.key, transfer.data())
                received = self.bucket.contents(transfer.key).get(transfer.key)
        finally:
            print(f"{transfer.name} ended after {time.monotonic() - start:.1f} s")
        assert received == transfer.data(), "the transfer reported success, but the data differs"

    def _local_file(self, key: str, data: bytes) -> Path:
        path = self._directory / key.replace("/", "-")
        path.write_bytes(data)
        return path

    # Other programs use the mount, because each child of this process would flush its open files.
    def _read_on_mount(self, key: str) -> bytes:
        return subprocess.run(["cat", self.mount / key], capture_output=True, check=True).stdout

    def _write_on_mount(self, key: str, data: bytes) -> None:
        subprocess.run(["cp", self._local_file(key, data), self.mount / key], capture_output=True, check=True)

    def _gateway(self) -> AccessPath:
        _, port = self._cleanup.enter_context(proxy_process(self.cluster, self.cluster.address, self._settings))
        endpoint = Endpoint.create_key(self.cluster.cli, port, getpass.getuser())
        client = endpoint.client(read_timeout=CLIENT_SECONDS, connect_timeout=CLIENT_SECONDS)

        def get(key: str) -> bytes:
            namespace, _, name = key.partition("/")
            return bytes(read(client, name, namespace))

        def put(key: str, data: bytes) -> None:
            namespace, _, name = key.partition("/")
            client.put_object(Bucket=namespace, Key=name, Body=data)

        return AccessPath(get, put)

    def _jar(self, jvm: Jvm) -> AccessPath:
        # Each new thread opens a connection to the JVM with this timeout.
        jvm.gateway.gateway_parameters.read_timeout = CLIENT_SECONDS
        job = Job(jvm, f"gfs://{self.cluster.address}", self._settings)
        local = job.java.org.apache.hadoop.fs.FileSystem.getLocal(job.configuration).getRaw()
        local_path = job.java.org.apache.hadoop.fs.Path
        copy = job.java.org.apache.hadoop.io.IOUtils.copyBytes

        # The data passes through local files, because Py4J transfers it slowly.
        def get(key: str) -> bytes:
            target = self._local_file(key, b"")
            copy(job.fs.open(job.path(key)), local.create(local_path(str(target))), job.configuration)
            return target.read_bytes()

        def put(key: str, data: bytes) -> None:
            source = local.open(local_path(str(self._local_file(key, data))))
            copy(source, job.fs.create(job.path(key)), job.configuration)

        return AccessPath(get, put)

    def _python(self) -> AccessPath:
        from goosefs_io import GooseFileSystem

        fs = GooseFileSystem(self.cluster.address, self._settings)
        return AccessPath(lambda key: fs.cat_file(f"/{key}"), lambda key, data: fs.pipe(f"/{key}", data))

    def _command(self, *arguments: str) -> bytes:
        flags = [f"-D{key}={value}" for key, value in self._settings.items()]
        for _ in range(COMMAND_ATTEMPTS):
            process = self.cluster.spawn(*arguments, *flags, text=False)
            stdout, stderr = process.communicate()
            if b"no master can be reached" not in stderr:
                break
        if process.returncode != 0:
            raise subprocess.CalledProcessError(process.returncode, arguments, stdout, stderr)
        return bytes(stdout)

    def _cat(self, key: str) -> bytes:
        return self._command("fs", "cat", f"/{key}")

    def _copy(self, key: str, data: bytes, *flags: str) -> None:
        self._command("fs", "cp", f"file://{self._local_file(key, data)}", f"/{key}", *flags)

    def _load(self, key: str) -> bytes:
        self._command("fs", "distributedLoad", f"/{key}")
        # If the load has missed data, the link's traffic shows it.
        return self._cat(key)

    def _persist(self, key: str, data: bytes) -> None:
        self._copy(key, data, "-Dgoosefs.user.file.writetype.default=MUST_CACHE")
        self._command("fs", "persist", f"/{key}")

    def _print_logs(self) -> None:
        for log in self.cluster.directory.glob("*.log"):
            print(f"--- {log.name}\n{log.read_text(errors='replace')[-3000:]}")

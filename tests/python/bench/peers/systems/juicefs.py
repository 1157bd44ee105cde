"""A JuiceFS mount with its metadata in the embedded BadgerDB, which serves one host, or in Redis, which serves many."""

import functools
import itertools
import os
import subprocess
from pathlib import Path

from bench import daemon
from bench.harness import Run
from bench.peers.system import LARGE_CACHE, CacheConfig, Client, System, Work, new_path
from conftest import free_ports
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY, clean_environment

PROGRAM = "GOOSEFS_TEST_JUICEFS"
REDIS = "GOOSEFS_TEST_REDIS"
UNSYNCED = "does not sync its embedded metadata engine"


class JuiceFs(System):
    """The bucket holds chunks in JuiceFS's own format, so the origin is the mount with an emptied cache."""

    name = "JuiceFS"
    caveats = {
        Work.START: "",
        Work.CREATE_DELETE: UNSYNCED,
        Work.RENAME: UNSYNCED,
        Work.LOOKUP: "lets the kernel cache attributes for 1 s",
        Work.FUSE_LOOKUP: "",
        Work.FUSE_READ: "",
        Work.QUERY: "",
        Work.COLD_READ: "",
        Work.WRITE_THROUGH: UNSYNCED,
        Work.CACHE_WRITE: "does not sync cache writes",
        Work.DIRECTORY_RENAME: "moves no object",
    }
    # The third policy, `none`, ignores --cache-size and fills the disk.
    policies = ("2-random", "lru")
    serves_objects = False

    @classmethod
    def install(cls) -> None:
        daemon.program(PROGRAM)

    def start(self) -> None:
        self._path = self.run.directory / "mount"
        self.servers = self._mount_new_volume(self._path)

    def client(self, work: Work) -> Client:
        return self._write_back if work is Work.CACHE_WRITE else self.origin

    def hadoop(self) -> tuple[str, dict[str, str]]:
        return self._path.as_uri(), {}

    @functools.cached_property
    def origin(self) -> Client:
        return self.mount_client(self._path, self.servers)

    def put(self, path: str, data: bytes) -> None:
        file = self._path / path.removeprefix("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(data)

    def refresh(self, path: str) -> None:
        directory = self._path / path.removeprefix("/")
        self._command("warmup", "--evict", directory)
        for name in filter(Path.is_file, directory.iterdir()):
            with open(name, "rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def load(self, path: str) -> None:
        self._command("warmup", self._path / path.removeprefix("/"))

    @functools.cached_property
    def _write_back(self) -> Client:
        path = self.run.directory / "write-back"
        return self.mount_client(path, self._mount_new_volume(path, "--writeback", "--upload-delay=1h"))

    def _new_database(self, mount: Path) -> str:
        return f"badger://{mount}-metadata"

    def _mount_new_volume(self, path: Path, *flags: str) -> list[int]:
        metadata, volume = self._new_database(path), new_path().removeprefix("/")
        store = ["--storage=minio", f"--bucket={self.run.remote.endpoint}/{self.run.bucket.name}"]
        store += [f"--access-key={ACCESS_KEY}", f"--secret-key={SECRET_KEY}"]
        self._command("format", *store, "--trash-days=0", metadata, volume)
        return [self._mount_volume(metadata, path, self.cache, *flags)]

    def _mount_volume(self, metadata: str, path: Path, cache: CacheConfig, *flags: str) -> int:
        """Mounts the volume whose database has the URL `metadata`, and returns the daemon's process id."""
        command = [daemon.program(PROGRAM), "--no-agent", "mount", "--no-usage-report", "--no-syslog", *flags]
        command += [f"--cache-dir={path}-cache", f"--cache-size={cache.size_bytes}B", "--free-space-ratio=0.01"]
        if cache.policy:
            command.append(f"--cache-eviction={cache.policy}")
        command += ["--cache-large-write", "--backup-meta=0", "--metrics=127.0.0.1:0", metadata, str(path)]
        # With this variable, the process serves the mount itself instead of supervising a child.
        return daemon.mount(self.run, command, path, {"JFS_SUPERVISOR": str(os.getpid()), "MINIO_REGION": REGION})

    def _command(self, *arguments: str | Path) -> None:
        environment = clean_environment() | {"MINIO_REGION": REGION}
        command = [daemon.program(PROGRAM), "--no-agent", *arguments]
        done = subprocess.run(command, env=environment, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr


class JuiceFsOnRedis(JuiceFs):
    """Redis syncs its log before it responds, as our master does. Its CPU time and memory count as the server's."""

    name = "JuiceFS-Redis"
    caveats = {work: "" if caveat == UNSYNCED else caveat for work, caveat in JuiceFs.caveats.items()}

    def __init__(self, run: Run, cache: CacheConfig = LARGE_CACHE) -> None:
        super().__init__(run, cache)
        [self._port] = free_ports(1)
        self._databases = itertools.count()

    @classmethod
    def install(cls) -> None:
        super().install()
        daemon.program(REDIS)

    def start(self) -> None:
        command = [daemon.program(REDIS), "--bind", "127.0.0.1", "--port", str(self._port)]
        command += ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]
        self._redis = daemon.start(self.run, command, lambda: daemon.listens(self._port))
        super().start()

    def _new_database(self, mount: Path) -> str:
        return f"redis://127.0.0.1:{self._port}/{next(self._databases)}"

    def _mount_new_volume(self, path: Path, *flags: str) -> list[int]:
        return [self._redis, *super()._mount_new_volume(path, *flags)]

"""rclone's mount and S3 server, with a full VFS cache and parallel transfers."""

import contextlib
import functools
import http.client
from pathlib import Path

from bench import daemon, rclone
from bench.peers.system import LARGE_CACHE, Client, System, Work
from conftest import eventually, free_ports
from s3.gateway import Endpoint
from stores.s3 import ACCESS_KEY, SECRET_KEY

# The defaults transfer up to 200 MiB with one stream, and move eight objects at a time.
FLAGS = [
    "--vfs-read-chunk-streams=16",
    "--vfs-read-chunk-size=4M",
    "--s3-upload-concurrency=16",
    "--s3-upload-cutoff=8M",
    "--s3-chunk-size=8M",
    "--s3-no-check-bucket",
    "--transfers=32",
    "--checkers=32",
]
STALE = "caches metadata in the client for 5 minutes"
UNVERIFIED = f"does not checksum cached data, and {STALE}"


class Rclone(System):
    """It has no namespace of its own, so it cannot create, rename or delete a file without the store."""

    name = "rclone"
    caveats = {
        Work.START: "",
        Work.LOOKUP: STALE,
        Work.FUSE_LOOKUP: STALE,
        Work.FUSE_READ: UNVERIFIED,
        Work.S3_READ: UNVERIFIED,
        Work.QUERY: UNVERIFIED,
        Work.COLD_READ: "",
        # Its close returns before the upload, so the time includes `await_upload`.
        Work.WRITE_THROUGH: "",
        Work.CACHE_WRITE: "does not sync cache writes",
        Work.DIRECTORY_RENAME: "",
    }
    policies = ("LRU",)

    @classmethod
    def install(cls) -> None:
        daemon.program("GOOSEFS_TEST_RCLONE")

    def start(self) -> None:
        self._path = self.run.directory / "mount"
        [control_port] = free_ports(1)
        # The request that makes a process list the bucket again, by its remote control port.
        self._refresh_targets = {control_port: "/vfs/refresh"}
        # The delay keeps uploads out of the cache writes.
        flags = [*self._flags(), "--vfs-write-back=1h", *_remote_control(control_port)]
        self.servers = [rclone.mount(self.run, self._path, *flags)]

    def client(self, work: Work) -> Client:
        match work:
            case Work.S3_READ:
                return self._s3
            case Work.WRITE_THROUGH:
                return self._uploading
            case _:
                return self._mount

    def hadoop(self) -> tuple[str, dict[str, str]]:
        return self._path.as_uri(), {}

    def refresh(self, path: str) -> None:
        for port, target in self._refresh_targets.items():
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
                connection.request("POST", target)
                response = connection.getresponse().read()
                assert b'"OK"' in response, response

    def await_upload(self, path: str) -> None:
        eventually(lambda: self.run.bucket.keys(path.removeprefix("/")), 120, f"rclone to upload {path}")

    def cache_directory(self) -> Path:
        return super().cache_directory() / "vfs"

    def _flags(self) -> list[str]:
        flags = [*FLAGS, f"--vfs-cache-max-size={self.cache.size_bytes}B"]
        if self.cache.size_bytes < LARGE_CACHE.size_bytes:
            # By default it evicts once a minute, so a small cache would hold many times its quota.
            flags.append("--vfs-cache-poll-interval=100ms")
        return flags

    @functools.cached_property
    def _mount(self) -> Client:
        return self.mount_client(self._path, self.servers)

    @functools.cached_property
    def _uploading(self) -> Client:
        path = self.run.directory / "uploading"
        return self.mount_client(path, [rclone.mount(self.run, path, *self._flags(), "--vfs-write-back=0")])

    @functools.cached_property
    def _s3(self) -> Client:
        port, control_port = free_ports(2)
        server = rclone.serve_s3(self.run, port, *self._flags(), *_remote_control(control_port))
        self._refresh_targets[control_port] = f"/vfs/refresh?dir={self.run.bucket.name}"
        driver = self.s3_driver(self.run.bucket.name, Endpoint(port, ACCESS_KEY, SECRET_KEY))
        return Client(self, driver, [server])


def _remote_control(port: int) -> list[str]:
    return ["--rc", f"--rc-addr=127.0.0.1:{port}"]

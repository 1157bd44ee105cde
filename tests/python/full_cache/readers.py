"""The access paths to /data, at their default settings. Every reader verifies what it reads."""

import abc
import contextlib
import getpass
import os
import zlib
from collections.abc import Iterable
from pathlib import Path

from full_cache.cache import Cache
from full_cache.data import File
from fuse.mount import Mount, read_and_drop_pages
from package.staging import stage
from s3.gateway import Endpoint, proxy_process, read
from spark.connectors import accelerated
from spark.gateway import Job, Jvm


class Reader(abc.ABC):
    def read(self, files: Iterable[File]) -> None:
        for file in files:
            assert self.checksum(file) == zlib.crc32(file.content()), f"{file.key} has the wrong content"

    @abc.abstractmethod
    def checksum(self, file: File) -> int:
        """Reads the whole file, and returns its CRC-32."""


class Official(Reader):
    def __init__(self, cache: Cache, user: str | None = None) -> None:
        self.fs = cache.cluster.client({"goosefs.security.login.username": user} if user else {})

    def checksum(self, file: File) -> int:
        return zlib.crc32(self.fs.read_file(f"/data/{file.key}"))


class Package(Reader):
    def __init__(self, cache: Cache) -> None:
        stage()
        from goosefs_io import GooseFileSystem

        self._fs = GooseFileSystem(cache.cluster.address, skip_instance_cache=True)

    def checksum(self, file: File) -> int:
        return zlib.crc32(self._fs.cat_file(f"/data/{file.key}"))


class Gateway(Reader):
    def __init__(self, cache: Cache) -> None:
        _, port = cache.cleanup.enter_context(proxy_process(cache.cluster, cache.cluster.address))
        self.s3 = Endpoint.create_key(cache.cluster.cli, port, getpass.getuser()).client()

    def checksum(self, file: File) -> int:
        return zlib.crc32(read(self.s3, file.key))

    def read_range(self, file: File, start: int, length: int) -> None:
        data = read(self.s3, file.key, Range=f"bytes={start}-{start + length - 1}")
        assert data == file.content()[start : start + length], f"{file.key} has the wrong content at {start}"

    def write(self, files: Iterable[File]) -> None:
        for file in files:
            self.s3.put_object(Bucket="data", Key=file.key, Body=file.content())


class MountPoint(Reader):
    """Lists a directory before its first read there, which enables the prefetch of the next files.

    By default it drops the kernel's pages, which could not serve the next pass over a data set of real size.
    """

    def __init__(self, path: Path, keeps_pages: bool = False) -> None:
        self._path = path
        self._read = Path.read_bytes if keeps_pages else read_and_drop_pages
        self._listed: set[str] = set()

    def checksum(self, file: File) -> int:
        directory = os.path.dirname(file.key)
        if directory not in self._listed:
            os.listdir(self._path / directory)
            self._listed.add(directory)
        return zlib.crc32(self._read(self._path / file.key))


class Mounted(MountPoint):
    def __init__(self, cache: Cache, keeps_pages: bool = False) -> None:
        super().__init__(cache.cleanup.enter_context(Mount(cache.cluster)).path, keeps_pages)


class Jar(Reader):
    def __init__(self, cache: Cache, jvm: Jvm) -> None:
        address = cache.cluster.address
        job = Job(jvm, f"gfs://{address}/data", accelerated(address))
        self._job = cache.cleanup.enter_context(contextlib.closing(job))
        self._crc32 = jvm.java.Reads.crc32

    def checksum(self, file: File) -> int:
        with self._job.open(file.key) as stream:
            return int(self._crc32(stream, file.length))

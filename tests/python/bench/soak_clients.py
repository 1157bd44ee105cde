"""One interface over four access protocols, for the soak benchmark. Keys are relative to the namespace /data."""

import os
from pathlib import Path
from typing import Protocol

import goosefs

from s3.gateway import Endpoint, Upload, listed, read
from spark.connectors import accelerated
from spark.gateway import Job, Jvm
from stores.cluster import Cluster


class Client(Protocol):
    def write(self, key: str, data: bytes) -> None: ...
    def overwrite(self, key: str, data: bytes) -> None: ...
    def read(self, key: str) -> bytes: ...
    def length(self, key: str) -> int: ...
    def names(self, directory: str) -> list[str]: ...
    def rename(self, source: str, target: str) -> None: ...
    def delete(self, key: str) -> None: ...
    def reconnect(self) -> bool:
        """Replaces the client's connections, if it can."""


class OfficialClient:
    """The official Python client, over gRPC."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._fs = cluster.client()

    def write(self, key: str, data: bytes) -> None:
        # Without a write type, the upload runs in the background.
        self._fs.write_file(f"/data/{key}", data)

    def overwrite(self, key: str, data: bytes) -> None:
        # Official clients cannot replace a file.
        self.delete(key)
        self._fs.write_file(f"/data/{key}", data, write_type=goosefs.WriteType.CacheThrough)

    def read(self, key: str) -> bytes:
        return bytes(self._fs.read_file(f"/data/{key}"))

    def length(self, key: str) -> int:
        return int(self._fs.get_status(f"/data/{key}").length)

    def names(self, directory: str) -> list[str]:
        return [entry.name for entry in self._fs.list_status(f"/data/{directory}")]

    def rename(self, source: str, target: str) -> None:
        self._fs.rename(f"/data/{source}", f"/data/{target}")

    def delete(self, key: str) -> None:
        self._fs.delete(f"/data/{key}")

    def reconnect(self) -> bool:
        self._fs.close()
        self._fs = self._cluster.client()
        return True


class FuseClient:
    def __init__(self, mount: Path) -> None:
        self._mount = mount

    def write(self, key: str, data: bytes) -> None:
        (self._mount / key).write_bytes(data)

    overwrite = write

    def read(self, key: str) -> bytes:
        return (self._mount / key).read_bytes()

    def length(self, key: str) -> int:
        return (self._mount / key).stat().st_size

    def names(self, directory: str) -> list[str]:
        return os.listdir(self._mount / directory)

    def rename(self, source: str, target: str) -> None:
        os.rename(self._mount / source, self._mount / target)

    def delete(self, key: str) -> None:
        (self._mount / key).unlink()

    def reconnect(self) -> bool:
        return False


class S3Client:
    def __init__(self, endpoint: Endpoint) -> None:
        self._client = endpoint.client()

    def write(self, key: str, data: bytes) -> None:
        self._client.put_object(Bucket="data", Key=key, Body=data)

    def overwrite(self, key: str, data: bytes) -> None:
        # As a multipart upload, so that both kinds of write run.
        Upload(self._client, key).put(1, data).complete()

    def read(self, key: str) -> bytes:
        return bytes(read(self._client, key))

    def length(self, key: str) -> int:
        return int(self._client.head_object(Bucket="data", Key=key)["ContentLength"])

    def names(self, directory: str) -> list[str]:
        keys, _ = listed(self._client, Prefix=f"{directory}/", Delimiter="/")
        return [name for key in keys if (name := key.removeprefix(f"{directory}/"))]

    def rename(self, source: str, target: str) -> None:
        self._client.copy_object(Bucket="data", Key=target, CopySource=f"data/{source}")
        self.delete(source)

    def delete(self, key: str) -> None:
        self._client.delete_object(Bucket="data", Key=key)

    def reconnect(self) -> bool:
        # The next request opens a new connection.
        self._client.close()
        return True


class HadoopClient:
    """Hadoop's `FileSystem` for gfs://."""

    def __init__(self, jvm: Jvm, master: str) -> None:
        self._connect = lambda: Job(jvm, f"gfs://{master}/data", accelerated(master))
        self._job = self._connect()

    def write(self, key: str, data: bytes) -> None:
        self._job.write(key, data, overwrite=False)

    def overwrite(self, key: str, data: bytes) -> None:
        self._job.write(key, data)

    def read(self, key: str) -> bytes:
        return self._job.read(key)

    def length(self, key: str) -> int:
        return int(self._job.fs.getFileStatus(self._job.path(key)).getLen())

    def names(self, directory: str) -> list[str]:
        return [entry.getPath().getName() for entry in self._job.fs.listStatus(self._job.path(directory))]

    def rename(self, source: str, target: str) -> None:
        assert self._job.fs.rename(self._job.path(source), self._job.path(target)), f"cannot rename {source}"

    def delete(self, key: str) -> None:
        assert self._job.fs.delete(self._job.path(key), False), f"cannot delete {key}"

    def reconnect(self) -> bool:
        self._job.close()
        self._job = self._connect()
        return True

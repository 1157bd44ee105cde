"""The two clients that are compared. Each has the same methods, which take keys."""

import io
import os
import shutil
from pathlib import Path
from typing import Any

import boto3
import botocore.config

from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY


class Boto3:
    """boto3 with its default timeouts, retries, checksums and transfer settings."""

    def __init__(self, endpoint: str, bucket: str) -> None:
        session = boto3.Session(aws_access_key_id=ACCESS_KEY, aws_secret_access_key=SECRET_KEY, region_name=REGION)
        self._s3 = session.client("s3", endpoint_url=endpoint, config=botocore.config.Config(proxies={}))
        self._bucket = bucket

    def write(self, key: str, data: bytes, properties: dict[str, Any] | None = None) -> None:
        self._s3.upload_fileobj(io.BytesIO(data), self._bucket, key, ExtraArgs=dict(properties or {}))

    def read(self, key: str) -> bytes:
        buffer = io.BytesIO()
        self._s3.download_fileobj(self._bucket, key, buffer)
        return buffer.getvalue()

    def read_range(self, key: str, start: int, length: int) -> bytes:
        response = self._s3.get_object(Bucket=self._bucket, Key=key, Range=f"bytes={start}-{start + length - 1}")
        data: bytes = response["Body"].read()
        return data

    def append(self, key: str, data: bytes, properties: dict[str, Any]) -> None:
        self.write(key, self.read(key) + data, properties)

    def list(self, directory: str) -> dict[str, int | None]:
        """Returns the size of each file, and None for each subdirectory."""
        found: dict[str, int | None] = {}
        for page in self._pages(directory, Delimiter="/"):
            found |= {entry["Key"]: entry["Size"] for entry in page.get("Contents", [])}
            found |= {entry["Prefix"].removesuffix("/"): None for entry in page.get("CommonPrefixes", [])}
        return {key.removeprefix(f"{directory}/"): size for key, size in found.items()}

    def rename(self, source: str, target: str, storage_class: str = "STANDARD") -> None:
        """Sends one CopyObject, which keeps all properties but the storage class. A managed copy would lose them."""
        origin = {"Bucket": self._bucket, "Key": source}
        self._s3.copy_object(Bucket=self._bucket, Key=target, CopySource=origin, StorageClass=storage_class)
        self.delete(source)

    def rename_directory(self, source: str, target: str) -> None:
        for entry in self._objects(source):
            # The listing may name a tier, which no write accepts.
            is_reduced = entry["StorageClass"] == "REDUCED_REDUNDANCY"
            storage_class = entry["StorageClass"] if is_reduced else "STANDARD"
            self.rename(entry["Key"], target + entry["Key"].removeprefix(source), storage_class)

    def delete(self, key: str) -> None:
        self._s3.delete_object(Bucket=self._bucket, Key=key)

    def delete_directory(self, directory: str) -> None:
        for entry in self._objects(directory):
            self.delete(entry["Key"])

    def _pages(self, directory: str, **options: str) -> Any:
        # boto3's resources also use the first version, which every store has.
        paginator = self._s3.get_paginator("list_objects")
        return paginator.paginate(Bucket=self._bucket, Prefix=f"{directory}/", **options)

    def _objects(self, directory: str) -> Any:
        return [entry for page in self._pages(directory) for entry in page.get("Contents", [])]


class Mounted:
    """A mount of the whole bucket at `root`. It must find out for itself which properties an object has."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def write(self, key: str, data: bytes) -> None:
        (self._root / key).write_bytes(data)

    def read(self, key: str) -> bytes:
        return (self._root / key).read_bytes()

    def read_range(self, key: str, start: int, length: int) -> bytes:
        with open(self._root / key, "rb") as file:
            file.seek(start)
            return file.read(length)

    def append(self, key: str, data: bytes, properties: dict[str, Any]) -> None:
        with open(self._root / key, "ab") as file:
            file.write(data)

    def list(self, directory: str) -> dict[str, int | None]:
        with os.scandir(self._root / directory) as entries:
            return {entry.name: None if entry.is_dir() else entry.stat().st_size for entry in entries}

    def rename(self, source: str, target: str, storage_class: str = "STANDARD") -> None:
        os.rename(self._root / source, self._root / target)

    def rename_directory(self, source: str, target: str) -> None:
        self.rename(source, target)

    def delete(self, key: str) -> None:
        os.unlink(self._root / key)

    def delete_directory(self, directory: str) -> None:
        shutil.rmtree(self._root / directory)


Client = Boto3 | Mounted

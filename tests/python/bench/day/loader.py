"""The work of a training job's data loader, which runs in a process of its own."""

import dataclasses
import functools
import zlib
from pathlib import Path

from stores.s3 import s3_client

_client = functools.cache(s3_client)


@dataclasses.dataclass(frozen=True)
class RemoteBucket:
    endpoint: str
    name: str


@dataclasses.dataclass(frozen=True)
class Loaded:
    checksum: int
    # The error of a first attempt.
    error: str | None = None


def load(root: Path | RemoteBucket, key: str) -> Loaded:
    """Repeats a failed read once, because a repeat of the whole job would add reads that are not in the trace."""
    try:
        return Loaded(zlib.crc32(_read(root, key)))
    except OSError as error:
        return Loaded(zlib.crc32(_read(root, key)), f"{key}: {error}")


def _read(root: Path | RemoteBucket, key: str) -> bytes:
    """Reads a sample from a mount, or with a single GET."""
    if isinstance(root, Path):
        return (root / key).read_bytes()
    return bytes(_client(root.endpoint).get_object(Bucket=root.name, Key=key)["Body"].read())

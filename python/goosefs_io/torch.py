"""Data sets and checkpoints for PyTorch, which the extra `torch` installs."""

import errno
import itertools
import math
import random
from collections.abc import Callable, Iterable, Iterator, Sequence
from glob import has_magic
from typing import Any

import torch
from torch import distributed
from torch.distributed.checkpoint._fsspec_filesystem import FsspecReader, FsspecWriter
from torch.utils import data

from ._filesystem import GooseFileSystem

__all__ = ["CheckpointReader", "CheckpointWriter", "IterableDataset", "MapDataset"]

Transform = Callable[[str, bytes], Any]


class MapDataset(data.Dataset):
    """One sample per file. A `DataLoader` reads each batch in one call; a `DistributedSampler` shards it by rank.

    `source` is a directory, a pattern or a list of files. A sample is `transform(path, content)`, or the content.
    """

    def __init__(
        self, source: str | Iterable[str], transform: Transform | None = None, *, fs: GooseFileSystem | None = None
    ) -> None:
        self.fs = fs or GooseFileSystem()
        self.paths = _list_files(self.fs, source) if isinstance(source, str) else list(source)
        self.transform = transform

    def __len__(self) -> int:
        return len(self.paths)

    def __getitem__(self, index: int) -> Any:
        return self._read([index])[0]

    def __getitems__(self, indexes: Sequence[int]) -> list[Any]:
        # A DataLoader prefers this method, and would bypass a subclass's own __getitem__.
        if type(self).__getitem__ is not MapDataset.__getitem__:
            return [self[index] for index in indexes]
        return self._read(indexes)

    def _read(self, indexes: Sequence[int]) -> list[Any]:
        paths = [self.paths[index] for index in indexes]
        contents = self.fs.read_many(paths)
        return list(map(self.transform, paths, contents)) if self.transform else contents


class IterableDataset(data.IterableDataset):
    """The samples of a `MapDataset`, divided among ranks and loader workers, and read `files_per_read` at a time.

    `rank` and `world_size` default to those of the process group when the data set is created. With `pad`, samples
    are repeated until all ranks have equally many, because a rank with an extra step would wait for the others forever.
    """

    def __init__(
        self,
        source: str | Iterable[str],
        transform: Transform | None = None,
        *,
        fs: GooseFileSystem | None = None,
        files_per_read: int = 64,
        shuffle: bool = False,
        seed: int = 0,
        rank: int | None = None,
        world_size: int | None = None,
        pad: bool = True,
    ) -> None:
        has_group = distributed.is_available() and distributed.is_initialized()
        if rank is None:
            rank = distributed.get_rank() if has_group else 0
        if world_size is None:
            world_size = distributed.get_world_size() if has_group else 1
        if not 0 <= rank < world_size:
            raise ValueError(f"rank {rank} is not within a world size of {world_size}")
        if files_per_read < 1:
            raise ValueError(f"files_per_read must be at least 1, not {files_per_read}")
        self.files = MapDataset(source, transform, fs=fs)
        total = math.ceil(len(self.files) / world_size) * world_size if pad else len(self.files)
        self._positions = range(rank, total, world_size)
        self._files_per_read = files_per_read
        self._seed = seed if shuffle else None
        # Shared memory lets set_epoch reach persistent workers.
        self._epoch = torch.zeros((), dtype=torch.int64, device="cpu").share_memory_()

    def set_epoch(self, epoch: int) -> None:
        """Selects the shuffled order. Call it on every rank before each epoch."""
        self._epoch.fill_(epoch)

    def __len__(self) -> int:
        return len(self._positions)

    def __iter__(self) -> Iterator[Any]:
        order = list(range(len(self.files)))
        if self._seed is not None:
            random.Random(f"{self._seed} {int(self._epoch)}").shuffle(order)
        worker = data.get_worker_info()
        positions = self._positions[worker.id :: worker.num_workers] if worker else self._positions
        indexes = (order[position % len(order)] for position in positions)
        while batch := list(itertools.islice(indexes, self._files_per_read)):
            yield from self.files.__getitems__(batch)


class CheckpointWriter(FsspecWriter):
    """A `storage_writer` for a `gfs://` URL. It skips `fsync`, for which some PyTorch releases sync all local disks."""

    def __init__(self, path: str, **options: Any) -> None:
        super().__init__(path, sync_files=False, **options)


class CheckpointReader(FsspecReader):
    """A `storage_reader` for a `gfs://` URL. Like the writer, it accepts `settings`."""


def _list_files(fs: GooseFileSystem, source: str) -> list[str]:
    if has_magic(source) and not fs.exists(source):
        paths = [path for path, info in fs.glob(source, detail=True).items() if info["type"] != "directory"]
    else:
        paths = fs.find(source)
    if not paths:
        raise FileNotFoundError(errno.ENOENT, f"{source} has no files")
    return sorted(paths)

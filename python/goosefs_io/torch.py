"""Data sets and checkpoints for PyTorch, which the extra `torch` installs."""

import errno
import math
import random
import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from glob import has_magic
from typing import Any

import torch
from fsspec import AbstractFileSystem, url_to_fs
from torch.distributed.checkpoint._fsspec_filesystem import FsspecReader, FsspecWriter
from torch.utils import data

from ._consumers import Consumer, Shard, find_consumer, process_group
from ._filesystem import GooseFileSystem

__all__ = ["CheckpointReader", "CheckpointWriter", "IterableDataset", "MapDataset"]

Transform = Callable[[str, bytes], Any]
NO_EPOCH = -(1 << 63)


class MapDataset(data.Dataset):
    """One sample per file. A `DataLoader` reads each batch in one call; a `DistributedSampler` shards it by rank.

    `source` is a directory, a pattern or a list of files. A sample is `transform(path, content)`, or the content.
    """

    def __init__(
        self, source: str | Iterable[str], transform: Transform | None = None, *, fs: AbstractFileSystem | None = None
    ) -> None:
        names = [source] if isinstance(source, str) else list(source)
        is_s3 = bool(names) and str(names[0]).startswith(("s3://", "s3a://"))
        self.fs = fs or (url_to_fs(names[0])[0] if is_s3 else GooseFileSystem())
        self.paths = _list_files(self.fs, source) if isinstance(source, str) else names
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
        if isinstance(self.fs, GooseFileSystem):
            contents = self.fs.read_many(paths)
        else:
            contents = self.fs.cat_ranges(paths, None, None)
            # Older releases of fsspec return errors, whatever `on_error` says.
            if errors := [content for content in contents if isinstance(content, Exception)]:
                raise errors[0]
        return list(map(self.transform, paths, contents)) if self.transform else contents


class IterableDataset(data.IterableDataset):
    """The samples of a `MapDataset`, divided among ranks and loader workers, and read `files_per_read` at a time.

    `rank` and `world_size` default to those of the process group when the data set is created, or when Lightning uses
    it. Accelerate gets all samples, and divides them itself. With `pad`, samples are repeated until all ranks have
    equally many, because a rank with an extra step would wait for the others forever.
    """

    def __init__(
        self,
        source: str | Iterable[str],
        transform: Transform | None = None,
        *,
        fs: AbstractFileSystem | None = None,
        files_per_read: int = 64,
        shuffle: bool = False,
        seed: int = 0,
        rank: int | None = None,
        world_size: int | None = None,
        pad: bool = True,
    ) -> None:
        group = process_group()
        self._is_explicit = rank is not None or world_size is not None
        if rank is None:
            rank = group.rank if group else 0
        if world_size is None:
            world_size = group.world_size if group else 1
        if not 0 <= rank < world_size:
            raise ValueError(f"rank {rank} is not within a world size of {world_size}")
        if files_per_read < 1:
            raise ValueError(f"files_per_read must be at least 1, not {files_per_read}")
        self.files = MapDataset(source, transform, fs=fs)
        self._shard = Shard(rank, world_size)
        self._pad = pad
        self._files_per_read = files_per_read
        self._seed = seed if shuffle else None
        # Shared memory lets set_epoch reach persistent workers.
        self._epoch = torch.full((), NO_EPOCH, dtype=torch.int64, device="cpu").share_memory_()
        self._pass_count = 0
        self._inherited_consumer: Consumer | None = None

    def set_epoch(self, epoch: int) -> None:
        """Selects the shuffled order. Call it on every rank before each epoch."""
        self._epoch.fill_(epoch)

    def __len__(self) -> int:
        return len(self._positions(self._consumer()))

    def __iter__(self) -> Iterator[Any]:
        consumer = self._consumer()
        self._check_sharding(consumer)
        self._pass_count += 1
        epoch = int(self._epoch)
        order = list(range(len(self.files)))
        self._shuffle(order, 0 if epoch == NO_EPOCH else epoch)
        indexes = [order[position % len(order)] for position in self._positions(consumer)]
        worker = data.get_worker_info()
        if worker:
            # Workers take whole batches in turn. Several short batches would exceed the length of the loader.
            size = consumer.batch_size
            starts = range(worker.id * size, len(indexes), worker.num_workers * size)
            indexes = [index for start in starts for index in indexes[start : start + size]]
        if consumer.is_lightning and epoch == NO_EPOCH and not consumer.unknown_wrapper:
            # Lightning sets no epoch. Reordering only this share needs no agreement with other processes.
            self._shuffle(indexes, f"{self._pass_count} {worker.seed if worker else ''}")
        return self._samples(indexes)

    def __getstate__(self) -> dict[str, Any]:
        consumer = self._consumer()
        return vars(self) | {"_inherited_consumer": consumer if consumer.has_loader else None}

    def _consumer(self) -> Consumer:
        return self._inherited_consumer or find_consumer(self)

    def _positions(self, consumer: Consumer) -> range:
        shard = self._shard
        if not self._is_explicit and consumer.divides_samples:
            shard = Shard(0, 1)
        elif not self._is_explicit and consumer.is_lightning:
            shard = consumer.group or shard
        total = math.ceil(len(self.files) / shard.world_size) * shard.world_size if self._pad else len(self.files)
        return range(shard.rank, total, shard.world_size)

    def _check_sharding(self, consumer: Consumer) -> None:
        is_divided = self._positions(consumer).step > 1
        if is_divided and consumer.divides_samples:
            raise ValueError(
                "Accelerate would divide this rank's samples again and skip some; omit rank and world_size"
            )
        if self._is_explicit or consumer.divides_samples:
            return
        if is_divided and consumer.unknown_wrapper:
            warnings.warn(
                f"IterableDataset yields only this rank's samples. If {consumer.unknown_wrapper} divides them again, "
                "some are skipped: pass rank=0 and world_size=1. Otherwise pass the real rank and world_size",
                RuntimeWarning,
                stacklevel=3,
            )
        elif not is_divided and consumer.group and consumer.group.world_size > 1:
            warnings.warn(
                "each rank reads all samples, because IterableDataset was created before the process group; "
                "create it later, or pass rank and world_size",
                RuntimeWarning,
                stacklevel=3,
            )

    def _shuffle(self, indexes: list[int], variant: object) -> None:
        if self._seed is not None:
            random.Random(f"{self._seed} {variant}").shuffle(indexes)

    def _samples(self, indexes: list[int]) -> Iterator[Any]:
        for start in range(0, len(indexes), self._files_per_read):
            yield from self.files.__getitems__(indexes[start : start + self._files_per_read])


class CheckpointWriter(FsspecWriter):
    """A `storage_writer` for a `gfs://` URL. It skips `fsync`, for which some PyTorch releases sync all local disks."""

    def __init__(self, path: str, **options: Any) -> None:
        super().__init__(path, sync_files=False, **options)


class CheckpointReader(FsspecReader):
    """A `storage_reader` for a `gfs://` URL. Like the writer, it accepts `settings`."""


def _list_files(fs: AbstractFileSystem, source: str) -> list[str]:
    if has_magic(source) and not fs.exists(source):
        paths = [path for path, info in fs.glob(source, detail=True).items() if info["type"] != "directory"]
    else:
        paths = fs.find(source)
    if not paths:
        raise FileNotFoundError(errno.ENOENT, f"{source} has no files")
    return sorted(paths)

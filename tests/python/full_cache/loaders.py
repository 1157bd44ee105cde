"""A training job with four data loaders, whose reads are judged by the log of the store."""

import collections
import dataclasses
import itertools
import random
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor

from full_cache.cache import Layout
from full_cache.data import KIB, File
from full_cache.orders import Order, shuffled
from full_cache.readers import Reader
from full_cache.slow_store import SlowStore, Transfer, pause_until
from full_cache.workloads import WARM_UP_EPOCHS
from launcher import eventually
from stores.s3 import Bucket

LOADERS = 4
FILES = 600
FILE_BYTES = 16 * KIB
CLASSES = 10
# A loader's least time per file. An epoch then takes 3 s, which is long against the delay of the reports of reads.
STEP_SECONDS = 0.02
LOW_WATERMARK = 0.98
WARMING_OFF = "--attribute=goosefs.underfs.warming.enabled=false"


def upload_data_set(bucket: Bucket, root: str, count: int = FILES, length: int = FILE_BYTES) -> list[File]:
    """Creates one directory for each class, as in a set of images."""
    files = [File(f"{root}/{number * CLASSES // count}/{number:04}", length) for number in range(count)]
    bucket.put_many({file.key: file.content() for file in files})
    return files


def quota_in_files(files: Sequence[File], share: float) -> int:
    """Returns the quota that holds this share of the files after an eviction."""
    return max(1, round(len(files) * share / LOW_WATERMARK))


def layout_for(files: Sequence[File], share: float, *, warms: bool = True, workers: int = 1) -> Layout:
    """Describes a cluster in front of a `SlowStore`, whose workers together hold this share of the files."""
    return Layout(
        file_bytes=files[0].length,
        files_per_worker=quota_in_files(files, share / workers),
        workers=workers,
        proxy_type=SlowStore,
        namespace_flags=[] if warms else [WARMING_OFF],
    )


def load(readers: Sequence[Reader], files: Iterable[File], step_seconds: float = STEP_SECONDS) -> list[Transfer]:
    """Reads the files with all loaders. The readers take turns."""

    def step(reader: Reader, file: File) -> Transfer:
        start = time.monotonic()
        reader.read([file])
        read = Transfer(file.key, file.length, start, time.monotonic())
        pause_until(start + step_seconds)
        return read

    with ThreadPoolExecutor(LOADERS) as pool:
        return list(pool.map(step, itertools.cycle(readers), files))


@dataclasses.dataclass(frozen=True)
class Shares:
    """The counts of a period, per read or per byte read."""

    # Reads during which a GET of their file was in flight.
    waits: float
    gets: float
    # GETs during which nobody read their file.
    prefetches: float
    store_bytes: float

    @classmethod
    def of(cls, store: SlowStore, reads: list[Transfer]) -> "Shares":
        """Counts all GETs since the first of the reads."""
        eventually(lambda: store.in_flight == 0, what="an idle store")
        start = min(read.start for read in reads)
        gets = [get for get in store.gets if get.end >= start]
        return cls(
            waits=count_overlapping(reads, gets) / len(reads),
            gets=len(gets) / len(reads),
            prefetches=(len(gets) - count_overlapping(gets, reads)) / len(reads),
            store_bytes=sum(get.length for get in gets) / sum(read.length for read in reads),
        )

    def __repr__(self) -> str:
        return ", ".join(f"{name} {share:.1%}" for name, share in dataclasses.asdict(self).items())


def count_overlapping(transfers: list[Transfer], others: list[Transfer]) -> int:
    """Counts the transfers that overlap one of `others` with the same key."""
    by_key = collections.defaultdict(list)
    for other in others:
        by_key[other.key].append(other)
    return sum(any(map(transfer.overlaps, by_key[transfer.key])) for transfer in transfers)


@dataclasses.dataclass
class TrainingJob:
    """Two jobs with the same files and `order` make the same reads."""

    store: SlowStore
    readers: Sequence[Reader]
    files: list[File]
    order: Order = shuffled
    rng: random.Random = dataclasses.field(default_factory=lambda: random.Random(0))

    def next_epoch(self) -> list[File]:
        return self.order(self.rng, self.files)

    def read(self, files: list[File]) -> Shares:
        shares = Shares.of(self.store, load(self.readers, files))
        # pytest shows this for a failed test.
        print(f"{len(files)} reads: {shares}")
        return shares

    def run(self, passes: int) -> Shares:
        """Makes about as many reads as `passes` over all files would.

        It reads whole epochs, because rolling warming moves fetches to the start of an epoch.
        """
        files = self.next_epoch()
        for _ in range(round(passes * len(self.files) / len(files)) - 1):
            files = files + self.next_epoch()
        return self.read(files)

    def measure(self, passes: int) -> Shares:
        """Like `run`, after the warm-up."""
        self.run(WARM_UP_EPOCHS)
        return self.run(passes)


def side_by_side(jobs: Sequence[TrainingJob], work: Callable[[TrainingJob], Shares]) -> list[Shares]:
    """Runs the jobs at the same time, because they spend most of it waiting."""
    with ThreadPoolExecutor(len(jobs)) as pool:
        return list(pool.map(work, jobs))

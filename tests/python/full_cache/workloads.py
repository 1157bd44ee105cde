"""Workloads that the tests and the benchmark share. Their results are store bytes per byte read."""

import itertools
from concurrent.futures import ThreadPoolExecutor
from typing import Literal, Protocol

from full_cache.cache import Cache
from full_cache.data import File, shuffled
from full_cache.readers import Gateway, Official, Reader

Order = Literal["in-order", "shuffled"]

# By the size of the data set. No cache can do better than 1 - 1 / size.
EPOCH_TARGETS = {1.2: 0.24, 2: 0.56, 5: 0.84}
# For data that should have stayed in the cache.
CACHED_TARGET = 0.05
WARM_UP_EPOCHS = 3
WORKING_SET_SIZE = 0.4


class Background(Protocol):
    def advance(self) -> None:
        """Takes the next step."""


class Training:
    """Endless epochs over a data set."""

    def __init__(self, cache: Cache, reader: Reader, size: float, order: Order = "shuffled") -> None:
        self.files = cache.upload("training", size)
        self.reader = reader
        self._cache = cache
        epochs = (shuffled(self.files, seed) if order == "shuffled" else self.files for seed in itertools.count())
        self._upcoming = itertools.chain.from_iterable(epochs)

    def advance(self) -> None:
        self.reader.read([next(self._upcoming)])

    def run(self, epochs: int) -> float:
        return fetched(self._cache, self.reader, list(itertools.islice(self._upcoming, epochs * len(self.files))))

    def warm_up(self) -> "Training":
        self.run(WARM_UP_EPOCHS)
        return self


class Scan:
    """One pass over a data set, `speed` files at a step."""

    def __init__(self, cache: Cache, reader: Reader, size: float, speed: int = 1) -> None:
        self.files = cache.upload("scan", size)
        self._reader = reader
        self._speed = speed
        self._upcoming = iter(self.files)

    def advance(self) -> None:
        self._reader.read([next(self._upcoming) for _ in range(self._speed)])


def fetched(cache: Cache, reader: Reader, files: list[File], *beside: Background) -> float:
    """Reads the files. Each workload in `beside` takes one concurrent step per file, on a machine of any speed."""
    meter = cache.meter(files)
    with ThreadPoolExecutor() as pool:
        for file in files:
            steps = [pool.submit(workload.advance) for workload in beside]
            reader.read([file])
            for step in steps:
                step.result()
    return meter()


def hot_set(cache: Cache, reader: Reader, size: float = WORKING_SET_SIZE) -> list[File]:
    files = cache.upload("hot", size)
    reader.read(files * 4)
    return files


def hot_set_after_scan(cache: Cache, reader: Reader) -> float:
    hot = hot_set(cache, reader)
    reader.read(cache.upload("scan", 2))
    return fetched(cache, reader, hot)


def hot_set_beside_scan(cache: Cache, reader: Reader) -> float:
    """The scan reads 80% of the quota between two reads of a hot file, so LRU would keep none of them."""
    hot = hot_set(cache, reader)
    passes = 3
    speed = 2
    scan = Scan(cache, Official(cache), passes * speed * WORKING_SET_SIZE, speed)
    return fetched(cache, reader, hot * passes, scan)


def second_pass(cache: Cache, reader: Reader, *beside: Background) -> float:
    files = cache.upload("new", WORKING_SET_SIZE)
    fetched(cache, reader, files, *beside)
    return fetched(cache, reader, files, *beside)


def read_of_output(cache: Cache, reader: Reader, *beside: Background) -> float:
    """One job writes through the gateway, and the next one reads its output."""
    files = cache.name_files("output", WORKING_SET_SIZE)
    writer = Gateway(cache)
    for file in files:
        writer.write([file])
        for workload in beside:
            workload.advance()
    return fetched(cache, reader, files, *beside)

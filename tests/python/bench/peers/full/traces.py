"""The reads of each full-cache row. The size of a data set is a multiple of the quota."""

import dataclasses
import functools
from collections.abc import Callable, Sequence

from bench import optimum
from full_cache.data import UNPACKED, File, shuffled
from full_cache.workloads import WARM_UP_EPOCHS, WORKING_SET_SIZE

FILE_BYTES = UNPACKED
QUOTA_FILES = 100
MEASURED_EPOCHS = 2
# Longer than the default freshness period of GooseFS.
PAUSE_SECONDS = 65
# The rows of the chart, and their quota as a percentage of the data set.
CURVE = {f"full-epochs-{percent}": percent for percent in (25, 50, 80)}


@dataclasses.dataclass(frozen=True)
class Trace:
    """A system reads `warm_up`, loads `loaded`, pauses, and then reads `measured`."""

    title: str
    warm_up: Sequence[File]
    measured: Sequence[File]
    loaded: Sequence[File] = ()
    pause_seconds: float = 0
    # Whether `warm_up` begins by filling the cache with other data.
    starts_full: bool = True

    def files(self) -> list[File]:
        return list(dict.fromkeys([*self.warm_up, *self.loaded, *self.measured]))

    def optimum_bytes(self, quota_bytes: int) -> int:
        accesses = [optimum.Access(file, file.length, is_free=True) for file in [*self.warm_up, *self.loaded]]
        accesses += [optimum.Access(file, file.length) for file in self.measured]
        return optimum.store_bytes(accesses, quota_bytes)


@dataclasses.dataclass(frozen=True)
class DataSets:
    """Names the files of one row. Each data set is a directory below `prefix`."""

    prefix: str
    quota_files: int

    def files(self, name: str, size: float) -> list[File]:
        count = max(1, round(size * self.quota_files))
        return [File(f"{self.prefix}/{name}/{number:04}", FILE_BYTES) for number in range(count)]

    def filler(self) -> list[File]:
        """Returns files that fill the cache, and are never read again."""
        return self.files("filler", 1.1)


def epochs(percent: int, data: DataSets, *, starts_full: bool = True) -> Trace:
    files = data.files("training", 100 / percent)
    reads = [file for seed in range(WARM_UP_EPOCHS + MEASURED_EPOCHS) for file in shuffled(files, seed)]
    warm_up = reads[: WARM_UP_EPOCHS * len(files)]
    measured = reads[len(warm_up) :]
    title = f"Shuffled epochs, {percent}% of the data fits"
    if starts_full:
        return Trace(title, data.filler() + warm_up, measured)
    return Trace(f"{title}, empty at first", warm_up, measured, starts_full=False)


def hot_set_beside_scan(data: DataSets) -> Trace:
    """Two scanned files follow each hot one. The scan counts too, so the optimum is two thirds."""
    hot = data.files("hot", WORKING_SET_SIZE)
    hot_reads = [file for seed in range(3) for file in shuffled(hot, seed)]
    scan = iter(data.files("scan", 2 * len(hot_reads) / data.quota_files))
    measured = [read for file in hot_reads for read in (file, next(scan), next(scan))]
    return Trace("A hot set beside a scan", data.filler() + hot * 4, measured)


def loaded_files(data: DataSets) -> Trace:
    files = data.files("loaded", 0.8)
    return Trace("Loaded files after a minute", data.filler(), shuffled(files), files, PAUSE_SECONDS)


TRACES: dict[str, Callable[[DataSets], Trace]] = {
    # This row is first, because it needs a new instance of every system.
    "full-epochs-empty": functools.partial(epochs, 50, starts_full=False),
    **{name: functools.partial(epochs, percent) for name, percent in CURVE.items()},
    "full-hot-set": hot_set_beside_scan,
    "full-loaded": loaded_files,
}

"""The sizes, jobs and start times of the day. They were fixed before the first measurement."""

import dataclasses
import itertools
import math
import random
from collections.abc import Iterator

PERIODS = 15
PERIOD_SECONDS = 20
DATA_PER_CACHE = 3
PAGE_CACHE_BYTES = 128 << 20

OLD_PARTITIONS = 24
COLUMNS = [f"c{number}" for number in range(8)]
ROWS_PER_PARTITION = 1 << 18
FILES_PER_PARTITION = 2
QUERIES_PER_PERIOD = 5
COLUMNS_PER_QUERY = 3

SAMPLES = 2560
SAMPLE_BYTES = 256 << 10
EPOCHS = 3
STEPS_PER_PERIOD = 4
REPLACED_PER_PERIOD = 4


@dataclasses.dataclass(frozen=True)
class Job:
    # The earliest start, counted from the start of the period.
    start_seconds: float


@dataclasses.dataclass(frozen=True)
class Etl(Job):
    """Turns a raw batch into the table's partition of the same number."""

    partition: int


@dataclasses.dataclass(frozen=True)
class Query(Job):
    """Aggregates some columns of the latest partitions."""

    partitions: range
    columns: list[str]


@dataclasses.dataclass(frozen=True)
class Training(Job):
    """Reads the next part of a shuffled epoch."""

    samples: list[int]


@dataclasses.dataclass(frozen=True)
class Delivery(Job):
    """The outside writer adds a raw batch, adds late rows to a partition, and replaces samples."""

    batch: int | None
    late_partition: int
    samples: list[int]


class Plan:
    """A period is a list of jobs in the order of their starts. Its jobs depend only on earlier periods."""

    def __init__(self, shrink: int = 1) -> None:
        self._rng = random.Random(0)
        period_count = math.ceil(PERIODS / shrink)
        self.samples = range(math.ceil(SAMPLES / shrink))
        self.rows = FILES_PER_PARTITION * math.ceil(ROWS_PER_PARTITION / FILES_PER_PARTITION / shrink)
        self.column_bytes = 8 * self.rows
        self.old_partitions = range(math.ceil(OLD_PARTITIONS / shrink))
        first = self.old_partitions.stop
        self.new_partitions = range(first, first + 1 + period_count)

        # Reads twice the cache's size, so that the day starts with a full cache.
        self.warm_up: list[Job] = [
            Query(0, self.old_partitions, COLUMNS),
            Training(0, self._epoch()),
            Etl(0, first),
            self._delivery(0, first),
            *(self._query(0, first) for _ in range(math.ceil(QUERIES_PER_PERIOD / shrink))),
        ]
        order = itertools.chain.from_iterable(self._epoch() for _ in range(EPOCHS))
        self.periods = [self._period(partition, order) for partition in self.new_partitions[1:]]

    @property
    def data_bytes(self) -> int:
        """The size of the table, the raw batches and the training set at the end of the day."""
        partitions = len(self.old_partitions) + 2 * len(self.new_partitions)
        return partitions * len(COLUMNS) * self.column_bytes + len(self.samples) * SAMPLE_BYTES

    @property
    def cache_bytes(self) -> int:
        return self.data_bytes // DATA_PER_CACHE

    def _period(self, partition: int, order: Iterator[int]) -> list[Job]:
        step = math.ceil(EPOCHS * len(self.samples) / (PERIODS * STEPS_PER_PERIOD))
        jobs: list[Job] = [
            *(Etl(start, partition) for start in self._starts(1)),
            *(self._query(start, partition) for start in self._starts(QUERIES_PER_PERIOD)),
            *(Training(start, list(itertools.islice(order, step))) for start in self._starts(STEPS_PER_PERIOD)),
            *(self._delivery(start, partition) for start in self._starts(1)),
        ]
        return sorted(jobs, key=lambda job: job.start_seconds)

    def _starts(self, count: int) -> list[float]:
        """Divides a period into slots, and returns a time in the first half of each."""
        return [(slot + self._rng.random() / 2) * PERIOD_SECONDS / count for slot in range(count)]

    def _epoch(self) -> list[int]:
        return self._rng.sample(self.samples, len(self.samples))

    def _query(self, start_seconds: float, next_partition: int) -> Query:
        """Chooses the latest N partitions with a probability that is proportional to 1/N, as in Zipf's law."""
        lengths = range(1, len(self.old_partitions) + 1)
        [length] = self._rng.choices(lengths, [1 / length for length in lengths])
        columns = sorted(self._rng.sample(COLUMNS, COLUMNS_PER_QUERY))
        return Query(start_seconds, range(next_partition - length, next_partition), columns)

    def _delivery(self, start_seconds: float, next_partition: int) -> Delivery:
        batch = next_partition + 1 if next_partition + 1 in self.new_partitions else None
        return Delivery(start_seconds, batch, next_partition - 1, self._epoch()[:REPLACED_PER_PERIOD])

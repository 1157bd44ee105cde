"""Runs the plan on one system. Jobs of one kind run in order, beside those of the other kinds."""

import dataclasses
import functools
import multiprocessing
import sys
import time
import zlib
from multiprocessing.pool import Pool, ThreadPool
from typing import Any

from bench.day import loader
from bench.day.checker import Checker, Version
from bench.day.data import SCHEMA, TRANSFORMATION, Data, Digest, sample, sample_key
from bench.day.plan import FILES_PER_PARTITION, Delivery, Etl, Job, Query, Training
from bench.day.systems import Access

KINDS = [Etl, Query, Training, Delivery]
ATTEMPTS = 4
RETRY_DELAY_SECONDS = 1
PERIOD_TIMEOUT_SECONDS = 300


@dataclasses.dataclass(frozen=True)
class Span:
    """The run of a job, with its failed attempts."""

    job: Job
    started_at: float
    seconds: float


class Jobs:
    def __init__(self, data: Data, access: Access, spark: Any, loaders: Pool) -> None:
        self._data = data
        self._access = access
        self._spark = spark
        self._loaders = loaders
        self.checker = Checker(data)
        self.spans: list[Span] = []
        self.errors: list[str] = []

    @property
    def seconds(self) -> dict[type[Job], list[float]]:
        """The duration of each job, by kind."""
        return {kind: [span.seconds for span in self.spans if isinstance(span.job, kind)] for kind in KINDS}

    def run_period(self, jobs: list[Job], starts_at: float) -> None:
        def run_kind(kind: type[Job]) -> None:
            for job in jobs:
                if isinstance(job, kind):
                    sleep_until(starts_at + job.start_seconds)
                    started_at = time.monotonic()
                    self._run_with_retries(job)
                    self.spans.append(Span(job, started_at, time.monotonic() - started_at))

        # Unlike an executor, this pool does not wait for a thread that hangs.
        with ThreadPool(len(KINDS)) as threads:
            try:
                threads.map_async(run_kind, KINDS).get(PERIOD_TIMEOUT_SECONDS)
            except multiprocessing.TimeoutError:
                raise TimeoutError(f"the jobs of one period took over {PERIOD_TIMEOUT_SECONDS} s") from None

    def _run_with_retries(self, job: Job) -> None:
        """Repeats a job that fails, as a scheduler would."""
        for _ in range(ATTEMPTS):
            try:
                return self._run(job)
            except Exception as error:
                # Py4J can describe an error only while the JVM runs.
                cause = f"{type(job).__name__}: {error}"
            print(f"  failed attempt of {cause}", file=sys.stderr)
            self.errors.append(cause)
            time.sleep(RETRY_DELAY_SECONDS)
        raise RuntimeError(cause)

    def _run(self, job: Job) -> None:
        match job:
            case Etl():
                self._transform(job)
            case Query():
                self._query(job)
            case Training():
                self._train(job)
            case Delivery():
                self._deliver(job)

    def _transform(self, job: Etl) -> None:
        rows = self._read([f"raw/{job.partition}"]).selectExpr(TRANSFORMATION)
        rows = rows.repartition(FILES_PER_PARTITION, "c0").sortWithinPartitions("c0")
        rows.write.parquet(f"{self._access.uri}/table/{job.partition}", mode="overwrite")

    def _query(self, job: Query) -> None:
        started_at = time.monotonic()
        table = self._read([f"table/{partition}" for partition in job.partitions])
        rows = table.groupBy("source").agg({"*": "count"} | dict.fromkeys(job.columns, "bit_xor")).collect()
        found = {
            row["source"]: Digest(row["count(1)"], {name: row[f"bit_xor({name})"] for name in job.columns})
            for row in rows
        }
        self.checker.check_query(job, found, started_at)

    def _read(self, directories: list[str]) -> Any:
        """Gives Spark the schema and the directories, as a metastore would. Spark lists their files."""
        return self._spark.read.schema(SCHEMA).parquet(*(f"{self._access.uri}/{name}" for name in directories))

    def _train(self, job: Training) -> None:
        started_at = time.monotonic()
        load = functools.partial(loader.load, self._access.sample_root)
        for number, loaded in zip(job.samples, self._loaders.map(load, map(sample_key, job.samples)), strict=True):
            self.checker.check_sample(number, loaded.checksum, started_at)
            if loaded.error:
                self.errors.append(loaded.error)

    def _deliver(self, job: Delivery) -> None:
        if job.batch is not None:
            self._access.outside.put_many(self._data.batches[job.batch])
        self._change(self.checker.has_late_rows[job.late_partition], True, self._data.late[job.late_partition])
        for number in job.samples:
            versions = self.checker.samples[number]
            content = sample(number, len(versions))
            self._change(versions, zlib.crc32(content), {sample_key(number): content})

    def _change(self, versions: list[Version], value: object, files: dict[str, bytes]) -> None:
        """Writes `files`. Until the write returns, both the previous value and `value` are current."""
        previous = versions[-1]
        versions.append(Version(value))
        self._access.outside.put_many(files)
        previous.replaced_at = time.monotonic()


def sleep_until(instant: float) -> None:
    time.sleep(max(0, instant - time.monotonic()))

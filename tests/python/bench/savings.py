"""Measures store traffic and cost for a skewed mix of ETL, BI and training reads, at several cache sizes.

The workload was fixed before the first measurement. Every figure comes from the counting proxy, so prefetch and
metadata requests count against the cache. The baseline is computed: one GET of exactly the requested bytes for each
read.

Eight threads of the official client run tasks in random order. ETL scans a partition (30% of the bytes), BI reads a
footer and two of eight columns (40%), and training reads a data set in random order (30%). Tasks choose their data with
a self-similar 80/20 skew. After a warm-up of 512 MiB, 1.5 GiB are measured. Costs use the default prices for requests
and traffic, without the cost of the cache.
"""

import concurrent.futures
import dataclasses
import functools
import math
import random
from collections.abc import Iterator
from typing import Any

from bench import harness
from bench.harness import Figure, Run

KIB, MIB, GIB = 1 << 10, 1 << 20, 1 << 30
ETL_FILES, ETL_FILE_BYTES = 24, 8 * MIB
BI_FILES, COLUMNS, COLUMN_BYTES, FOOTER_BYTES = 48, 8, 504 * KIB, 64 * KIB
BI_FILE_BYTES = COLUMNS * COLUMN_BYTES + FOOTER_BYTES
DATASETS, SAMPLES, SAMPLE_BYTES = 16, 32, 256 * KIB
DATA_BYTES = ETL_FILES * ETL_FILE_BYTES + BI_FILES * BI_FILE_BYTES + DATASETS * SAMPLES * SAMPLE_BYTES
# Each kind's share of the bytes read.
MIX = {"etl": 0.3, "bi": 0.4, "training": 0.3}
# The self-similar 80/20 distribution of Gray et al., "Quickly generating billion-record synthetic databases".
SKEW = math.log(0.2) / math.log(0.8)
# Bytes read, in multiples of the data.
WARM_UP, MEASURED = 1, 3
READERS = 8
# The defaults of goosefs.master.savings.price.*.
REQUEST_PRICE, GIB_PRICE = 0.0004 / 1000, 0.02


@dataclasses.dataclass(frozen=True)
class Read:
    key: str
    length: int
    # None reads the whole file.
    offset: int | None = None


def files() -> dict[str, int]:
    sizes = {f"etl/{day}": ETL_FILE_BYTES for day in range(ETL_FILES)}
    sizes |= {f"bi/{part}": BI_FILE_BYTES for part in range(BI_FILES)}
    return sizes | {
        f"training/{number // SAMPLES}/{number % SAMPLES}": SAMPLE_BYTES for number in range(DATASETS * SAMPLES)
    }


def task(kind: str, rng: random.Random) -> list[Read]:
    """Returns the reads of one partition scan, query or epoch."""

    def skewed(count: int) -> int:
        return int(count * rng.random() ** SKEW)

    if kind == "etl":
        return [Read(f"etl/{skewed(ETL_FILES)}", ETL_FILE_BYTES)]
    if kind == "bi":
        key = f"bi/{skewed(BI_FILES)}"
        columns = [Read(key, COLUMN_BYTES, column * COLUMN_BYTES) for column in sorted(rng.sample(range(COLUMNS), 2))]
        return [Read(key, FOOTER_BYTES, COLUMNS * COLUMN_BYTES), *columns]
    dataset = skewed(DATASETS)
    return [Read(f"training/{dataset}/{sample}", SAMPLE_BYTES) for sample in rng.sample(range(SAMPLES), SAMPLES)]


def tasks(total_bytes: int, rng: random.Random) -> list[list[Read]]:
    chosen = []
    for kind, share in MIX.items():
        left = total_bytes * share
        while left > 0:
            chosen.append(task(kind, rng))
            left -= sum(read.length for read in chosen[-1])
    rng.shuffle(chosen)
    return chosen


def measure(divisor: int, run: Run) -> Iterator[Figure]:
    rng = random.Random(0)
    # Each file is a different window of one random buffer.
    pool, starts = rng.randbytes(ETL_FILE_BYTES + len(files())), {key: start for start, key in enumerate(files())}
    run.bucket.put_many({key: pool[starts[key] : starts[key] + size] for key, size in files().items()})
    fs: Any = run.cluster({"goosefs.worker.tieredstore.level0.dirs.quota": DATA_BYTES // divisor}).client()

    def perform(reads: list[Read]) -> None:
        for read in reads:
            path, start = f"/data/{read.key}", starts[read.key] + (read.offset or 0)
            data = fs.read_file(path) if read.offset is None else fs.read_range(path, read.offset, read.length)
            assert data == pool[start : start + read.length], read

    warm_up, measured = (tasks(run.scaled(times * DATA_BYTES), rng) for times in (WARM_UP, MEASURED))
    with concurrent.futures.ThreadPoolExecutor(READERS) as readers:
        list(readers.map(perform, warm_up))
        run.remote.take_traffic()
        list(readers.map(perform, measured))
    traffic = run.remote.take_traffic()

    lengths = [read.length for reads in measured for read in reads]
    served = 1 - traffic.down_bytes / sum(lengths)
    requests = traffic.total_requests / len(lengths)
    ratio = cost(traffic.total_requests, traffic.down_bytes) / cost(len(lengths), sum(lengths))
    what, has_target = f"cache of 1/{divisor} of the data", divisor == 4
    targets = ("≥ 60%", "≤ 50%") if has_target else ("", "")
    yield Figure(f"{what}: read bytes not fetched from the store", f"{served:.1%}", targets[0], served >= 0.6)
    yield Figure(f"{what}: store cost against direct reads", f"{ratio:.1%}", targets[1], ratio <= 0.5)
    yield Figure(f"{what}: store requests against direct reads", f"{requests:.1%}")


def cost(requests: int, size: int) -> float:
    return requests * REQUEST_PRICE + size / GIB * GIB_PRICE


if __name__ == "__main__":
    sizes = {"eighth": 8, "quarter": 4, "half": 2, "whole": 1}
    harness.main({name: functools.partial(measure, divisor) for name, divisor in sizes.items()})

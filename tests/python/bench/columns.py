"""Cold Parquet columns, read by pyarrow through the gateway and the Python package, and directly from the store.

Every read through the cache has a new cluster. Bytes are counted at the store and compared with those of the direct
read. Contenders alternate, and each figure is a median. All rows are verified.
"""

import contextlib
import dataclasses
import getpass
import io
import random
import statistics
from collections.abc import Callable, Iterator
from typing import Any

import pyarrow
import pyarrow.fs
import pyarrow.parquet

from bench.harness import Figure, Run, main, timed
from bench.python import connect
from s3.gateway import Endpoint, local_port
from stores.cluster import Cluster
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY


@dataclasses.dataclass(frozen=True)
class Workload:
    """Files with two row groups and ten columns of 8-byte values."""

    name: str
    files: int
    group_rows: int
    columns: list[str]
    bytes_target: float
    gateway_time_target: float | None = None


@dataclasses.dataclass(frozen=True)
class Sample:
    seconds: float
    store_bytes: float


def s3_filesystem(endpoint: Endpoint) -> Any:
    return pyarrow.fs.S3FileSystem(
        endpoint_override=endpoint.url, access_key=endpoint.key_id, secret_key=endpoint.secret, region=REGION
    )


def gateway(cluster: Cluster) -> Any:
    return s3_filesystem(Endpoint.create_key(cluster.cli, local_port(cluster), getpass.getuser()))


@dataclasses.dataclass(frozen=True)
class Table:
    files: dict[str, bytes]
    # The columns that a read must find.
    expected: Any


def store_table(run: Run, workload: Workload) -> Any:
    """Writes the files, and returns the columns that a read must find."""
    table = make_table(run, workload)
    run.bucket.put_many(table.files)
    return table.expected


def make_table(run: Run, workload: Workload) -> Table:
    rng = random.Random(0)
    rows = 2 * workload.group_rows
    buffers = [pyarrow.py_buffer(rng.randbytes(8 * rows)) for _ in range(10)]
    arrays = [pyarrow.Array.from_buffers(pyarrow.int64(), rows, [None, buffer]) for buffer in buffers]
    table = pyarrow.table({f"c{number}": array for number, array in enumerate(arrays)})
    stored = io.BytesIO()
    pyarrow.parquet.write_table(table, stored, workload.group_rows, use_dictionary=False, compression="none")
    keys = [f"table/{number:03}.parquet" for number in range(run.scaled(workload.files))]
    expected = pyarrow.concat_tables([table.select(workload.columns)] * len(keys))
    return Table(dict.fromkeys(keys, stored.getvalue()), expected)


def time_scan(filesystem: Any, root: str, expected: Any) -> float:
    """Returns the seconds to read the columns of `expected` from the stored table."""
    seconds, found = timed(
        lambda: pyarrow.parquet.read_table(f"{root}/table", columns=expected.column_names, filesystem=filesystem)
    )
    assert found == expected, "wrong rows"
    return seconds


def median(samples: list[Sample]) -> Sample:
    seconds = statistics.median(sample.seconds for sample in samples)
    return Sample(seconds, statistics.median(sample.store_bytes for sample in samples))


def measure(run: Run, workload: Workload) -> Iterator[Figure]:
    expected = store_table(run, workload)

    def scan(own: Run, filesystem: Any, root: str) -> Sample:
        own.remote.take_traffic()
        seconds = time_scan(filesystem, root, expected)
        return Sample(seconds, own.remote.take_traffic().down_bytes)

    def cold_scan(open_filesystem: Callable[[Cluster], Any], root: str) -> Sample:
        with contextlib.ExitStack() as cleanup:
            own = run.branch(cleanup)
            return scan(own, open_filesystem(own.cluster()), root)

    store = Endpoint(run.remote.port, ACCESS_KEY, SECRET_KEY)
    contenders: dict[str, Callable[[], Sample]] = {
        "direct": lambda: scan(run, s3_filesystem(store), run.bucket.name),
        "gateway": lambda: cold_scan(gateway, "data"),
        "goosefs-io": lambda: cold_scan(connect, "/data"),
    }
    # The first scan loads pyarrow's modules.
    contenders["direct"]()
    rounds = [{name: contender() for name, contender in contenders.items()} for _ in range(run.rounds)]
    medians = {name: median([samples[name] for samples in rounds]) for name in contenders}
    direct = medians.pop("direct")
    for name, sample in medians.items():
        what = f"{workload.name}, {name}"
        share = sample.store_bytes / direct.store_bytes
        measured = f"{share:.0%} of a direct read's {direct.store_bytes / 1e6:.0f} MB"
        yield Figure(f"{what}, bytes", measured, f"at most {workload.bytes_target:.0%}", share <= workload.bytes_target)
        ratio = sample.seconds / direct.seconds
        measured = f"{ratio:.2f}× a direct read's {direct.seconds * 1000:,.0f} ms"
        if name == "gateway" and (target := workload.gateway_time_target):
            yield Figure(f"{what}, time", measured, f"at most {target}×", ratio <= target)
        else:
            yield Figure(f"{what}, time", measured)


LARGE = Workload("one column in 8 MiB chunks", files=2, group_rows=1 << 20, columns=["c5"], bytes_target=1.1)
SMALL = Workload(
    "two columns of 3 MB files",
    files=100,
    group_rows=18_750,
    columns=["c2", "c6"],
    bytes_target=1.15,
    gateway_time_target=1.1,
)

if __name__ == "__main__":
    main({"large": lambda run: measure(run, LARGE), "small": lambda run: measure(run, SMALL)})

"""A random program that mixes pandas, pyarrow, fsspec and dask, and prints the outcome of each step.

A test runs it with and without the launcher, each time on a bucket with the same files.
"""

import os
import random
import sys
import zlib
from collections.abc import Callable
from typing import Any

import dask.dataframe
import fsspec
import goosefs_io.arrow
import pandas
import pyarrow.dataset
import pyarrow.fs
import pyarrow.parquet

TABLES = ["flat", "by_day"]
# Few lengths, so that many rewrites keep the size. The last gives a file that is too large for a batch.
ROW_COUNTS = [1, 1, 3, 40_000]


class Program:
    """Each public method is a step. `rng` is seeded again before each."""

    def __init__(self, bucket: str, is_accelerated: bool) -> None:
        self.rng = random.Random()
        self._bucket = bucket
        self._s3 = fsspec.filesystem("s3")
        self._outside = pyarrow.fs.S3FileSystem(
            endpoint_override=os.environ["AWS_ENDPOINT_URL"], region=os.environ["AWS_DEFAULT_REGION"]
        )
        listed = self._outside.get_file_info(pyarrow.fs.FileSelector(bucket, recursive=True))
        self._files = sorted(info.path for info in listed if info.is_file)
        self._arrow = goosefs_io.arrow.accelerated(self._outside) if is_accelerated else self._outside

    def pandas_write(self) -> None:
        self._frame().to_parquet(f"s3://{self._file()}")

    def pandas_write_partitions(self) -> None:
        frame = self._frame()
        frame["day"] = self.rng.choices("ab", k=len(frame))
        behavior = self.rng.choice(["delete_matching", "overwrite_or_ignore"])
        template = self.rng.choice(["{i}.parquet", "more-{i}.parquet"])
        options = {"existing_data_behavior": behavior, "basename_template": template, "use_threads": False}
        frame.to_parquet(f"s3://{self._bucket}/by_day", partition_cols=["day"], **options)

    def pandas_read(self) -> str:
        return summary(pandas.read_parquet(f"s3://{self._file_or_table()}"))

    def pandas_rewrite(self) -> None:
        url = f"s3://{self._file()}"
        pandas.concat([pandas.read_parquet(url)[["n"]], self._frame()[:1]], ignore_index=True).to_parquet(url)

    def arrow_write(self) -> None:
        pyarrow.parquet.write_table(pyarrow.table(self._frame()), self._file(), filesystem=self._arrow)

    def arrow_read(self) -> str:
        return summary(pyarrow.parquet.read_table(self._file_or_table(), filesystem=self._arrow).to_pandas())

    def arrow_scan(self) -> str:
        dataset = pyarrow.dataset.dataset(self._table(), filesystem=self._arrow, partitioning="hive")
        return summary(dataset.to_table(filter=pyarrow.dataset.field("n") > 0.5).to_pandas())

    def arrow_move(self) -> None:
        self._arrow.move(self._file(), self._file())

    def arrow_delete(self) -> None:
        if self.rng.random() < 0.7:
            self._arrow.delete_file(self._file())
        else:
            self._arrow.delete_dir(self._table())

    def s3fs_pandas_read(self) -> str:
        return summary(pandas.read_parquet(f"s3://{self._file()}", storage_options={}))

    def s3fs_write(self) -> None:
        self._s3.pipe(self._file(), self._frame().to_parquet())

    def s3fs_cat(self) -> int:
        return zlib.crc32(self._s3.cat_file(self._file()))

    def s3fs_ranges(self) -> list[str]:
        paths = [self._file(), self._file()] * 2
        parts = self._s3.cat_ranges(paths, [0, -8, 100, 10**7], [4, None, 200, None])
        return [type(part).__name__ if isinstance(part, Exception) else part.hex() for part in parts]

    def s3fs_open(self) -> str:
        offset = self.rng.randrange(2000)
        with self._s3.open(self._file()) as file:
            file.seek(offset)
            return f"{file.size} {file.read(16).hex()}"

    def s3fs_status(self) -> list[object]:
        path = self._file()
        return [self._s3.exists(path), self._s3.isfile(path), self._s3.size(path), self._s3.info(path)["ETag"]]

    def s3fs_glob(self) -> list[str]:
        return [path.removeprefix(self._bucket) for path in self._s3.glob(f"{self._table()}/**/*.parquet")]

    def s3fs_copy(self) -> None:
        self._s3.cp_file(self._file(), self._file())

    def s3fs_remove(self) -> None:
        self._s3.rm_file(self._file())

    def s3fs_dask_write(self) -> None:
        dask.dataframe.from_pandas(self._frame(), npartitions=2).to_parquet(
            f"s3://{self._bucket}/flat", write_index=False
        )

    def s3fs_dask_read(self) -> str:
        return summary(dask.dataframe.read_parquet(f"s3://{self._bucket}/flat/*.parquet").compute())

    def outside_write(self) -> None:
        pyarrow.parquet.write_table(pyarrow.table(self._frame()), self._file(), filesystem=self._outside)

    def outside_delete(self) -> None:
        self._outside.delete_file(self._file())

    def _file(self) -> str:
        return self.rng.choice(self._files)

    def _table(self) -> str:
        return f"{self._bucket}/{self.rng.choice(TABLES)}"

    def _file_or_table(self) -> str:
        return self.rng.choice([self._file(), self._table()])

    def _frame(self) -> Any:
        return pandas.DataFrame({"n": [self.rng.random() for _ in range(self.rng.choice(ROW_COUNTS))]})


def summary(frame: Any) -> str:
    rows = frame.sort_values(list(frame.columns))
    digest = pandas.util.hash_pandas_object(rows, index=False).sum()
    return f"{frame.dtypes.astype(str).to_dict()} {len(frame)} {digest}"


def outcome(step: Callable[[], object]) -> object:
    try:
        return step()
    except Exception as error:
        return type(error).__name__


def forget_listings() -> None:
    """Keeps s3fs from failing on its own listings, which miss the later writes of pyarrow."""
    for instance in list(fsspec.get_filesystem_class("s3")._cache.values()):
        instance.invalidate_cache()


def main(bucket: str, seed: int, step_count: int, flags: list[str]) -> None:
    program = Program(bucket, "accelerated" in flags)
    names = [name for name in vars(Program) if not name.startswith("_")]
    names = [name for name in names if "outside" in flags or not name.startswith("outside")]
    rng = random.Random(seed)
    # Reading first brings versions that this process has not written into the cache.
    reads = ["s3fs_cat", "pandas_read", "s3fs_open"] * 4
    for name in reads + rng.choices(names, k=step_count):
        program.rng.seed(rng.random())
        print(name, outcome(getattr(program, name)))
        if name.startswith("s3fs"):
            forget_listings()


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), sys.argv[4:])

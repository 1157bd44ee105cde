"""Libraries with s3:// paths. Each function writes data, and returns a check that reads it."""

import sys

import dask.dataframe
import datasets
import goosefs_io
import lightning
import numpy
import pandas
import zarr
from frames import FRAME, ROWS
from frameworks import QUIET, Recorder
from goosefs_io.torch import MapDataset
from torch.utils.data import DataLoader
from training import SAMPLES, decode, epoch, write_samples


def with_pandas_csv(url):
    FRAME.to_csv(url, index=False)
    return lambda: pandas.read_csv(url).equals(FRAME)


def with_pandas_parquet(url):
    FRAME.to_parquet(url)
    return lambda: pandas.read_parquet(url).equals(FRAME)


def with_dask(url):
    dask.dataframe.from_pandas(FRAME, npartitions=3).to_parquet(url)
    return lambda: dask.dataframe.read_parquet(url).number.sum().compute() == sum(range(ROWS))


def with_zarr(url):
    zarr.create_array(url, data=numpy.arange(ROWS), chunks=(500,))
    return lambda: zarr.open_array(url, mode="r")[:].tolist() == list(range(ROWS))


def with_datasets(url):
    FRAME.to_parquet(f"{url}/0.parquet", storage_options={})
    options = {"data_files": f"{url}/*.parquet", "split": "train", "streaming": True}
    return lambda: [row["number"] for row in datasets.load_dataset("parquet", **options)] == list(range(ROWS))


def with_lightning(url):
    model = Recorder()
    trainer = lightning.Trainer(max_epochs=1, **QUIET)
    trainer.fit(model, DataLoader(SAMPLES, batch_size=32))
    trainer.save_checkpoint(url)
    return lambda: Recorder.load_from_checkpoint(url).weight.equal(model.weight)


def pause(word):
    print(word)
    sys.stdin.readline()


def read_in_phases(url):
    """Reads everything cold, warm and without the cluster, which ends in the middle of an epoch."""
    goosefs_io.accelerate()
    checks = {name: write(f"{url}/{name}") for name, write in globals().items() if name.startswith("with_")}
    write_samples(f"{url}/samples")
    loader = DataLoader(MapDataset(f"{url}/samples", decode), batch_size=4, num_workers=2)

    def read_from(source):
        for name, check in checks.items():
            before = getattr(goosefs_io.read_statistics(), source)
            assert check(), name
            # While the cluster is down, pandas uses pyarrow's client directly, and nothing counts its bytes.
            if (name, source) != ("with_pandas_parquet", "store_bytes"):
                assert getattr(goosefs_io.read_statistics(), source) > before, name

    for phase in ["cold", "warm"]:
        read_from("cache_bytes")
        assert epoch(loader) == SAMPLES
        pause(phase)
    batches = iter(loader)
    first = next(batches)
    pause("in an epoch")
    assert epoch([first, *batches]) == SAMPLES
    read_from("store_bytes")

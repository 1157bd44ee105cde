"""A frozen program that uses the accelerated pyarrow file system of release 0.6.0."""

import os
import pickle

import goosefs_io
import pyarrow.fs
from goosefs_io.arrow import accelerated


def read_with_arrow(path):
    store = pyarrow.fs.S3FileSystem(
        endpoint_override=os.environ["AWS_ENDPOINT_URL"], region=os.environ["AWS_DEFAULT_REGION"]
    )
    by_position = accelerated(store)
    file_systems = [by_position, accelerated(store=store), pickle.loads(pickle.dumps(by_position))]
    for fs in file_systems:
        assert isinstance(fs, pyarrow.fs.FileSystem)
        with fs.open_input_file(path) as file:
            assert file.read() == b"data"
    assert goosefs_io.read_statistics() == goosefs_io.ReadStatistics(cache_bytes=4 * len(file_systems), store_bytes=0)
    with by_position.open_output_stream(f"{path}.copy") as file:
        file.write(b"copy")
    print("done")


def accelerate(masters, path):
    """Names the cluster in the program. That needs no s3fs."""
    goosefs_io.accelerate(masters)
    read_with_arrow(path)

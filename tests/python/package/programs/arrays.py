"""zarr arrays whose reads ask for many missing keys, and for many ranges of one object."""

import goosefs_io
import numpy
import zarr

CHUNK = 100


def write(url: str) -> None:
    zarr.create_array(f"{url}/sparse", shape=(40 * CHUNK,), chunks=(CHUNK,), dtype="i4")[:CHUNK] = 1
    zarr.create_array(f"{url}/sharded", data=numpy.ones(60 * CHUNK), chunks=(CHUNK,), shards=(60 * CHUNK,))


def read(url: str, name: str, mode: str) -> None:
    if mode == "accelerated":
        goosefs_io.accelerate()
    total = zarr.open_array(f"{url}/{name}", mode="r")[: 50 * CHUNK].sum()
    assert total == {"sparse": CHUNK, "sharded": 50 * CHUNK}[name]

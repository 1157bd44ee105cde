"""A frozen program that uses the accelerated `s3://` paths of release 0.5.0."""

import fsspec
import goosefs_io

PREFIX = "goosefs.user.client.transparent_acceleration"
SETTINGS = {
    f"{PREFIX}.enabled": "true",
    f"{PREFIX}.timeout": "1min",
    f"{PREFIX}.read.timeout": "1min",
    f"{PREFIX}.retry.interval": "1s",
}


def accelerate(style, masters, url):
    if style == "names":
        goosefs_io.accelerate(masters=masters, settings=SETTINGS)
    else:
        goosefs_io.accelerate(masters, SETTINGS)
    read_from_cache(url)


def read_from_cache(url):
    with fsspec.open(url) as file:
        assert file.read() == b"data"
    assert goosefs_io.read_statistics() == goosefs_io.ReadStatistics(cache_bytes=4, store_bytes=0)
    print("done")

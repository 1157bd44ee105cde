"""A program with s3:// paths that runs one line of input at a time, and prints its value or its exception."""

import concurrent.futures
import multiprocessing
import sys
import traceback

import fsspec
import goosefs_io

inherited = {}


def serve():
    goosefs_io.accelerate(settings={"goosefs.user.client.transparent_acceleration.retry.interval": "200ms"})
    names = globals() | {"fs": fsspec.filesystem("s3")}
    for line in sys.stdin:
        try:
            print(repr(eval(line, names)))
        except Exception as error:
            traceback.print_exc()
            print(repr(type(error).__name__))


def read(url, **options):
    with fsspec.open(url, **options) as file:
        return file.read()


def sources():
    statistics = goosefs_io.read_statistics()
    return {"cache": statistics.cache_bytes, "store": statistics.store_bytes}


def read_in_worker(method, url):
    fs = fsspec.filesystem("s3")
    inherited.update(fs=fs, file=fs.open(url))
    with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context(method)) as pool:
        return pool.submit(work, url, fs).result()


def work(url, pickled):
    content = read(url)
    assert inherited.get("fs", pickled).cat(url) == content
    assert (inherited.get("file") or pickled.open(url)).read() == content
    return sources()

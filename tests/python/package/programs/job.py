"""A program with s3:// paths that runs one line of input at a time, and prints its value or its exception."""

import concurrent.futures
import importlib
import multiprocessing
import sys
import traceback

import fsspec
import goosefs_io

inherited = {}


def serve():
    goosefs_io.accelerate(settings={"goosefs.user.client.transparent_acceleration.retry.interval": "200ms"})
    evaluate_lines(globals() | {"fs": fsspec.filesystem("s3")})


def evaluate_lines(names):
    for line in sys.stdin:
        try:
            print(repr(eval(line, names)))
        except Exception as error:
            traceback.print_exc()
            print(repr(type(error).__name__))


def read(url, **options):
    with fsspec.open(url, **options) as file:
        return file.read()


def error_of(call):
    try:
        call()
    except Exception as error:
        return repr(error)


def plain():
    """Returns s3fs without acceleration."""
    return importlib.import_module("s3fs.core").S3FileSystem()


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

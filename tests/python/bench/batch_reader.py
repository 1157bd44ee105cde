"""A load generator for `Driver` that reads batches of files concurrently with one Python client.

It imports nothing from the tests, because s3fs has an environment of its own.
"""

import asyncio
import getpass
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

ReadBatch = Callable[[list[str]], list[bytes]]


def official(address: str) -> ReadBatch:
    import goosefs

    properties = {"goosefs.master.rpc.addresses": address, "goosefs.security.login.username": getpass.getuser()}

    async def connect() -> Any:
        return await goosefs.AsyncGoosefs.connect(goosefs.Config(address, properties=properties))

    async def read(paths: list[str]) -> list[bytes]:
        return list(await asyncio.gather(*map(client.read_file, paths)))

    loop = asyncio.new_event_loop()
    client = loop.run_until_complete(connect())
    return lambda paths: loop.run_until_complete(read(paths))


def with_fsspec(protocol: str, **options: str) -> ReadBatch:
    import fsspec

    fs = fsspec.filesystem(protocol, **options)
    return lambda paths: fs.cat_ranges(paths, None, None, on_error="raise")


def serve(read: ReadBatch, expected: bytes) -> None:
    print("ready", flush=True)
    for line in sys.stdin:
        _, directory, *numbers = line.split()
        count, length, _calls, batch_files, _size = map(int, numbers)
        paths = [f"{directory}/{number}" for number in range(count)]
        seconds = 0.0
        for first in range(0, count, batch_files):
            began = time.perf_counter()
            contents = read(paths[first : first + batch_files])
            seconds += time.perf_counter() - began
            assert b"".join(contents) == expected[first * length : (first + batch_files) * length], "wrong bytes"
        print("ok", seconds, flush=True)


CLIENTS: dict[str, Callable[[str], ReadBatch]] = {
    "official": official,
    "package": lambda address: with_fsspec("gfs", masters=address),
    "s3fs": lambda address: with_fsspec("s3", endpoint_url=address),
}

if __name__ == "__main__":
    serve(CLIENTS[sys.argv[1]](sys.argv[2]), Path(sys.argv[3]).read_bytes())

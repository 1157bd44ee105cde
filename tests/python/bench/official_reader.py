"""A load generator for `Driver` that reads one file with the official Python client, one client for each thread."""

import concurrent.futures
import getpass
import sys
import time
from pathlib import Path

import goosefs

from bench.driver import MIB, Driver, content


def start(address: str) -> Driver:
    """Starts the generator in its own process, whose threads are all in the caller's network namespace."""
    command = [sys.executable, "-m", "bench.official_reader", address]
    return Driver(command, {"PYTHONPATH": str(Path(__file__).parents[1])})


def read(address: str, path: str, expected: bytes, passes: int) -> None:
    properties = {"goosefs.master.rpc.addresses": address, "goosefs.security.login.username": getpass.getuser()}
    with goosefs.Goosefs(goosefs.Config(address, properties=properties)) as client:
        for _ in range(passes):
            with client.open_file(path) as file:
                offset = 0
                while chunk := file.read(MIB):
                    assert expected.startswith(chunk, offset), f"wrong bytes at {offset}"
                    offset += len(chunk)
            assert offset == len(expected), f"the file ends at {offset}"


def serve(address: str) -> None:
    print("ready", flush=True)
    for line in sys.stdin:
        operation, directory, *numbers = line.split()
        files, length, calls, readers, _ = map(int, numbers)
        assert (operation, files, calls % readers) == ("read", 1, 0), f"unsupported workload: {line}"
        expected, began = content(0, length), time.perf_counter()
        with concurrent.futures.ThreadPoolExecutor(readers) as pool:
            reads = [pool.submit(read, address, f"{directory}/0", expected, calls // readers) for _ in range(readers)]
        for done in reads:
            done.result()
        print("ok", time.perf_counter() - began, flush=True)


if __name__ == "__main__":
    serve(sys.argv[1])

"""A pytest plug-in that runs s3fs's own suite with the accelerated class, against the store at AWS_ENDPOINT_URL."""

import os
import sys
from typing import Any
from unittest import mock

import goosefs_io
import s3fs.core

LOOPBACK = ("127.0.0.1", "localhost")


def pytest_configure() -> None:
    sys.addaudithook(refuse_other_hosts)
    goosefs_io.accelerate()
    # The suite imports the class from the module that defines it.
    s3fs.core.S3FileSystem = s3fs.S3FileSystem


def pytest_collection_finish() -> None:
    """Replaces the servers that the suite would start on fixed ports."""
    for name, module in list(sys.modules.items()):
        if name.startswith("s3fs.tests") and hasattr(module, "endpoint_uri"):
            vars(module).update(endpoint_uri=f"{os.environ['AWS_ENDPOINT_URL']}/", ThreadedMotoServer=mock.Mock())


def pytest_terminal_summary(terminalreporter: Any) -> None:
    terminalreporter.write_line(f"cache_bytes={goosefs_io.read_statistics().cache_bytes}")


def refuse_other_hosts(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "socket.getaddrinfo":
        host = arguments[0]
    elif event == "socket.connect" and isinstance(arguments[1], tuple):
        host = arguments[1][0]
    else:
        return
    if host not in LOOPBACK:
        raise OSError(f"the suite must stay on loopback, but tried to reach {host}")

"""Turns on the acceleration of `s3://` paths, in this process and in the Python processes that it starts."""

import atexit
import importlib.util
import json
import os
import re
import sys
import threading
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from . import _report
from ._cluster import Cluster
from ._process import PerProcess
from ._startup.sitecustomize import ADAPTERS, REPORT_VARIABLE, Finder, summarise

# Holds the arguments of `accelerate`. `_startup/sitecustomize.py` looks for it too.
VARIABLE = "_GOOSEFS_IO_ACCELERATE"
SECRET_KEY = re.compile(r"(token|secret|secretid|key|password|digest)$", re.IGNORECASE)


@dataclass(frozen=True)
class ReadStatistics:
    """The bytes that a process has read from `s3://` paths."""

    # From GooseFS, including the data that a worker had to fetch.
    cache_bytes: int
    # From the store, by s3fs, or by pyarrow in a file that the cache stopped serving.
    store_bytes: int


class Counter:
    def __init__(self) -> None:
        self.total = 0
        self._lock = threading.Lock()

    def add(self, count: int) -> None:
        with self._lock:
            self.total += count


cache_bytes = PerProcess(Counter)
store_bytes = PerProcess(Counter)


def accelerate(masters: str = "", settings: Mapping[str, object] | None = None) -> None:
    """Makes s3fs and pandas read mounted buckets through the cache. File systems that exist already are not affected.

    The arguments are those of `GooseFileSystem`. Child processes get them through the environment, so a secret in
    `settings` raises `ValueError`. This call does not contact the cluster.
    """
    if secrets := [key for key, value in (settings or {}).items() if value and SECRET_KEY.search(key)]:
        raise ValueError(
            f"{secrets[0]} is secret, and accelerate would put it in the environment of all child processes; "
            "use goosefs.security.token.file or the site file"
        )
    if not any(name in sys.modules or importlib.util.find_spec(name) for name in ["s3fs", "pyarrow"]):
        raise ImportError("accelerating s3:// paths needs s3fs or pyarrow; install goosefs-io[s3]")
    if REPORT_VARIABLE not in os.environ:
        _report.begin()
        atexit.register(summarise)
    if "s3fs" in sys.modules and VARIABLE not in os.environ:
        _report.note("import", "s3fs was imported before accelerate(), which changes no imported name or file system")
    export(Cluster.of(masters, settings))
    for name, adapter in ADAPTERS.items():
        if name in sys.modules:
            importlib.import_module(adapter).install()
    if not any(isinstance(finder, Finder) for finder in sys.meta_path):
        sys.meta_path.insert(0, Finder())


def read_statistics() -> ReadStatistics:
    """Returns the bytes that this process has read from each source. Each loader worker has its own counts."""
    return ReadStatistics(cache_bytes.get().total, store_bytes.get().total)


def export(cluster: Cluster) -> None:
    """Sets the variables that make a new interpreter adapt the libraries that it imports."""
    os.environ[VARIABLE] = json.dumps({"masters": cluster.authority, "settings": dict(cluster.settings)})
    startup = str(Path(__file__).with_name("_startup"))
    path = os.environ.get("PYTHONPATH", "")
    if startup not in path.split(os.pathsep):
        os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [startup, path]))


def exported_cluster() -> Cluster:
    return Cluster.of(**json.loads(os.environ[VARIABLE]))

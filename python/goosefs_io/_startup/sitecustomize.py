"""Accelerates libraries as they are imported. `accelerate` puts this directory on the PYTHONPATH of child processes.

Any Python 3 interpreter may load this file, also one that lacks the package.
"""

import atexit
import importlib.machinery
import importlib.util
import os
import sys
import warnings
from collections.abc import Sequence
from types import ModuleType

# For each module, the one whose `install` adapts it.
ADAPTERS = {"s3fs": "goosefs_io._s3.adapter", "pandas.io.parquet": "goosefs_io._pandas"}
# Holds PID:PATH: the first process of the job, and the file to which `_report.py` appends.
REPORT_VARIABLE = "_GOOSEFS_IO_REPORT"
# The line which says that the cache has served a read. All others are reasons why it has not.
SERVED = "served"
REASONS_MAX = 10
NO_READS = (
    "no s3:// file was read through s3fs, pandas.read_parquet or goosefs_io.arrow; "
    "boto3, polars and pyarrow's own client are not accelerated"
)


class Loader(importlib.machinery.SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        try:
            importlib.import_module(ADAPTERS[self.name]).install()
        except ImportError as error:
            warnings.warn(f"s3:// paths are not accelerated in {sys.executable}: {error}", stacklevel=2)


class Finder:
    def find_spec(
        self, name: str, path: "Sequence[str] | None" = None, target: object = None
    ) -> "importlib.machinery.ModuleSpec | None":
        if name not in ADAPTERS or "_GOOSEFS_IO_ACCELERATE" not in os.environ:
            return None
        spec = importlib.machinery.PathFinder.find_spec(name, path)
        if spec and isinstance(spec.loader, importlib.machinery.SourceFileLoader):
            spec.loader = Loader(name, spec.loader.path)
        return spec


def summarise() -> None:
    """Says why the cache has served none of the job's processes, if that is so."""
    pid, _, path = os.environ.get(REPORT_VARIABLE, "").partition(":")
    if pid != str(os.getpid()):
        return
    try:
        with open(path, encoding="utf-8") as file:
            reasons = list(dict.fromkeys(file.read().splitlines()))
        os.unlink(path)
    except OSError:
        return
    if SERVED not in reasons:
        print(
            "goosefs_io: the cache served nothing:", *(reasons[:REASONS_MAX] or [NO_READS]), sep="\n  ", file=sys.stderr
        )


def run_hidden_module() -> None:
    """Runs the installation's own `sitecustomize`, which this file hides."""
    sys.path[:] = [entry for entry in sys.path if entry != os.path.dirname(__file__)]
    spec = importlib.machinery.PathFinder.find_spec(__name__)
    if spec and spec.loader:
        sys.modules[__name__] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules[__name__])


if __name__ == "sitecustomize":
    sys.meta_path.insert(0, Finder())
    atexit.register(summarise)
    run_hidden_module()

"""Accelerates libraries as they are imported. `accelerate` puts this directory on the PYTHONPATH of child processes.

Any Python 3 interpreter may load this file, also one that lacks the package.
"""

import importlib.machinery
import importlib.util
import os
import sys
import warnings
from collections.abc import Sequence
from types import ModuleType

# For each module, the one whose `install` adapts it.
ADAPTERS = {"s3fs": "goosefs_io._s3.filesystem", "pandas.io.parquet": "goosefs_io._pandas"}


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


def run_hidden_module() -> None:
    """Runs the installation's own `sitecustomize`, which this file hides."""
    sys.path[:] = [entry for entry in sys.path if entry != os.path.dirname(__file__)]
    spec = importlib.machinery.PathFinder.find_spec(__name__)
    if spec and spec.loader:
        sys.modules[__name__] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules[__name__])


if __name__ == "sitecustomize":
    sys.meta_path.insert(0, Finder())
    run_hidden_module()

"""Makes goosefs_io importable from its sources and the library of the workspace build, without building a wheel."""

import atexit
import functools
import importlib
import os
import shutil
import sys
import tempfile
import tomllib
from pathlib import Path

import extras

CHECKOUT = Path(__file__).parents[3]


@functools.cache
def stage() -> Path:
    """Adds the package to this interpreter, and returns a directory for the PYTHONPATH of others."""
    extras.install("fsspec")
    directory = Path(tempfile.mkdtemp(prefix="goosefs-io-"))
    atexit.register(shutil.rmtree, directory)
    shutil.copytree(CHECKOUT / "python/goosefs_io", directory / "goosefs_io")
    beside_binary = Path(os.environ.get("GOOSEFS_BIN", "goosefs")).with_name("libgoosefs_io.so")
    library = Path(os.environ.get("GOOSEFS_PYTHON_LIB") or beside_binary)
    (directory / "goosefs_io/_native.abi3.so").symlink_to(library.absolute())

    project = tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["project"]
    entry_point = project["entry-points"]["fsspec.specs"]["gfs"]
    metadata = directory / "goosefs_io-0.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text(f"Name: {project['name']}\nVersion: 0\n")
    (metadata / "entry_points.txt").write_text(f"[fsspec.specs]\ngfs = {entry_point}\n")
    sys.path.insert(0, str(directory))
    # fsspec may have been imported already.
    importlib.import_module("fsspec").process_entries()
    return directory

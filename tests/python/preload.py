"""Builds libraries for LD_PRELOAD."""

import subprocess
from pathlib import Path


def compile_library(source: Path, directory: Path) -> Path:
    """Compiles a C file into a shared library in `directory`, and returns its path."""
    library = directory / f"{source.stem}.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)
    return library

"""Installs the heavy packages pinned in `requirements/NAME.txt` when a test or benchmark first needs them."""

import contextlib
import fcntl
import importlib
import subprocess
import sys
import venv
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path

HERE = Path(__file__).parent


def install(name: str) -> None:
    """Adds the packages to the running environment, without changing the versions in requirements.txt."""
    pins = HERE / "requirements" / f"{name}.txt"

    def add(directory: Path) -> None:
        with locked(directory.with_name("pip")):
            pip_install(Path(sys.executable), "-r", HERE / "requirements.txt", "-r", pins)

    once(pins, add)
    importlib.invalidate_caches()


def environment(name: str) -> Path:
    """Installs the packages in an environment of their own, and returns its `bin` directory."""
    pins = HERE / "requirements" / f"{name}.txt"

    def create(directory: Path) -> None:
        venv.create(directory, clear=True, symlinks=True, with_pip=True)
        pip_install(directory / "bin/python", "-r", pins)

    return once(pins, create) / "bin"


def directory_of(name: str) -> Path:
    """Installs the packages without their dependencies, and returns a directory for PYTHONPATH."""
    pins = HERE / "requirements" / f"{name}.txt"

    def create(directory: Path) -> None:
        pip_install(Path(sys.executable), "--no-deps", "--upgrade", "--target", directory, "-r", pins)

    return once(pins, create)


def once(pins: Path, fill: Callable[[Path], object]) -> Path:
    """Returns a cached directory for the current content of `pins`. Calls `fill` unless an earlier call succeeded."""
    if sys.prefix == sys.base_prefix:
        raise RuntimeError(f"cannot install {pins.name} outside a virtual environment; run this command through ./x")
    directory = Path(sys.prefix, "extras", f"{pins.stem}-{zlib.crc32(pins.read_bytes())}")
    complete = directory / "complete"
    if not complete.exists():
        directory.mkdir(parents=True, exist_ok=True)
        with locked(directory):
            if not complete.exists():
                print(f"installing {pins.name} for the first use", file=sys.stderr)
                fill(directory)
                complete.touch()
    return directory


@contextlib.contextmanager
def locked(path: Path) -> Iterator[None]:
    """Keeps other processes from installing at `path` during the block."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with open(f"{path}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def pip_install(python: Path, *arguments: str | Path) -> None:
    flags = ["--quiet", "--disable-pip-version-check", "--no-input", "--no-compile"]
    # Without -I, pip would leave out the dependencies that it finds on the caller's PYTHONPATH.
    subprocess.run([python, "-I", "-m", "pip", "install", *flags, *arguments], check=True)

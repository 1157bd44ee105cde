"""Installs the heavy test programs on first use."""

import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

import extras

HERE = Path(__file__).parent


def program(name):
    return shutil.which(name) or pytest.skip(f"{name} is not installed")


def crate(name):
    """Returns the path of a program that is pinned in crates.txt."""
    pins = HERE / "crates.txt"

    def build(directory):
        with tempfile.TemporaryDirectory() as target:
            flags = ["--quiet", "--locked", "--debug", "--config=profile.dev.debug=false", f"--target-dir={target}"]
            command = [program("cargo"), "install", *flags, "--root", directory, *pins.read_text().split()]
            subprocess.run(command, check=True)

    return extras.once(pins, build) / "bin" / name


def conda(pins):
    """Returns the `bin` directory of an environment with the conda-forge packages in the file `pins`."""

    def create(directory):
        installer = shutil.which("mamba") or shutil.which("conda")
        installer = shutil.which("micromamba") or installer or pytest.skip(f"put micromamba on PATH for {pins.name}")
        flags = ["--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]
        subprocess.run([installer, "create", *flags, "--prefix", directory / "env", "--file", pins], check=True)

    return extras.once(pins, create) / "env/bin"


def pytorch():
    """Returns a Python interpreter that has the CPU build of PyTorch."""
    return conda(HERE / "pytorch.txt") / "python"


def training(pins=HERE / "training.txt"):
    """Returns a Python interpreter that has PyTorch and the libraries in the file `pins`."""
    base = pytorch()

    def create(directory):
        subprocess.run([base, "-m", "venv", "--system-site-packages", "--without-pip", directory], check=True)
        extras.pip_install(directory / "bin/python", "-r", pins)

    return extras.once(pins, create) / "bin/python"

"""Installs or builds a prerequisite when a test first needs it."""

import functools
import os
import subprocess
from pathlib import Path

import pytest

X = Path(__file__).parents[2] / "x"
LOG_TAIL_CHARS = 8000


def prepare(name: str) -> str:
    """Returns the path that `./x prepare NAME` prints.

    Skips the test if this machine cannot provide the prerequisite, and fails it if the build or installation fails.
    """
    done = _attempt(name)
    if done.returncode == os.EX_UNAVAILABLE:
        pytest.skip(done.stderr.splitlines()[-1])
    if done.returncode:
        pytest.fail(f"./x prepare {name} failed:\n{done.stderr[-LOG_TAIL_CHARS:]}", pytrace=False)
    return done.stdout.strip()


@functools.cache
def _attempt(name: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([X, "prepare", name], capture_output=True, text=True)

"""Runs the rows that are written in Rust: those of `bench measure`, and the master's example `scale`."""

import argparse
import os
import subprocess
import tempfile
from collections.abc import Iterator

from bench.harness import Figure, child

FILES = 1_000_000
# The files of `scale`, and the blocks of `takeover`.
SCALE_FILES = 10_000_000


def measure(row: str, options: argparse.Namespace) -> Iterator[Figure]:
    default_files = SCALE_FILES if row in ("scale", "takeover") else FILES
    files = options.files or default_files
    with (
        tempfile.TemporaryDirectory(prefix="goosefs-bench-", dir=options.dir) as directory,
        child([*command(row, options), "--files", str(files), "--dir", directory], subprocess.PIPE) as process,
    ):
        assert process.stdout
        for line in process.stdout:
            what, measured, target, holds = line.rstrip("\n").split("\t")
            yield Figure(what, measured, target, holds == "true")
        if status := process.wait():
            raise ChildProcessError(f"the row exited with status {status}")


def command(row: str, options: argparse.Namespace) -> list[str]:
    if row != "scale":
        return [os.environ["GOOSEFS_BENCH_TOOL"], "measure", row, f"--failovers={options.failovers}"]
    # This row counts the allocations of a master in its own process, so it cannot use the goosefs binary.
    cargo = ["cargo", "run", "--locked", "--quiet", f"--profile={os.environ.get('BUILD_PROFILE') or 'dist'}"]
    return [*cargo, "--package=master", "--features=test-support", "--example=scale", "--"]

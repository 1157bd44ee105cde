"""Samples the servers of one row with `perf`."""

import contextlib
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from bench.harness import Figure

FUNCTIONS = 30
# A line of `perf report`: the share, the program or library, a mark for kernel or user code, and the function.
# Empty columns may follow as dashes.
REPORT_LINE = re.compile(r"^ *([\d.]+%) +(\S+) +\[.\] (.*?)[ -]*$", re.MULTILINE)
# `perf` starts this command once it has attached, and records until the command's input ends.
WAITER = ["sh", "-c", "echo; exec cat"]


@contextlib.contextmanager
def recording(pids: Iterable[int], data: Path) -> Iterator[None]:
    """Writes the call stacks of the processes to `data` during the block."""
    command = ["perf", "record", "--quiet", "-g", "--no-buildid-cache", f"--output={data}"]
    command += [f"--pid={','.join(map(str, pids))}", "--", *WAITER]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as perf:
        assert perf.stdout
        if not perf.stdout.readline():
            raise RuntimeError("perf could not attach to the servers; it may need root")
        yield


def costliest_functions(data: Path) -> Iterator[Figure]:
    """Yields the functions with the most CPU time of their own."""
    command = [
        "perf",
        "report",
        f"--input={data}",
        "--stdio",
        "--no-children",
        "--call-graph=none",
        "--sort=dso,symbol",
    ]
    report = subprocess.run(command, stdout=subprocess.PIPE, text=True, errors="replace", check=True).stdout
    for share, program, function in REPORT_LINE.findall(report)[:FUNCTIONS]:
        yield Figure(f"{share} in {program}", function)
    print(f"  for the callers, run: perf report --input={data}", file=sys.stderr)

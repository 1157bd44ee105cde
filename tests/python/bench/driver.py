"""Runs workloads in a load generator: `bench load-generator`, or another program with the same line protocol."""

import contextlib
import functools
import getpass
import os
import random
import subprocess
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from stores.s3 import clean_environment

MIB = 1 << 20
# The period is no multiple of a block or read size, so misplaced data differs from the expected data.
PATTERN = random.Random(0).randbytes(MIB + 12_289)
FILE_STRIDE = 4099


class DriverError(Exception):
    """A call failed, returned wrong data, or the load generator exited."""


def content(number: int, length: int) -> bytes:
    """Returns the bytes that the load generators write to the file `number`, and expect in it."""
    start = number * FILE_STRIDE % len(PATTERN)
    return (PATTERN * ((start + length) // len(PATTERN) + 1))[start : start + length]


def pattern_file(directory: Path) -> Path:
    path = directory / "pattern"
    if not path.exists():
        path.write_bytes(PATTERN)
    return path


class Driver:
    """A running load generator. `crates/tools/bench/src/driver/workload.rs` defines the operations."""

    def __init__(self, command: Sequence[str | Path], environment: Mapping[str, str] | None = None) -> None:
        environment = clean_environment() | {"GOOSEFS_AUTH_USERNAME": getpass.getuser()} | dict(environment or {})
        self._process = subprocess.Popen(
            command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self.pid = self._process.pid
        self._expect("ready")

    @classmethod
    def start(
        cls,
        target: str | Path,
        directory: Path,
        *flags: str,
        environment: Mapping[str, str] | None = None,
        tool: Path | None = None,
    ) -> "Driver":
        """Starts the load generator of `tool`, or else of this build. It keeps its pattern file in `directory`."""
        command = [tool or os.environ["GOOSEFS_BENCH_TOOL"], "load-generator", str(target)]
        return cls([*command, f"--pattern={pattern_file(directory)}", *flags], environment)

    def run(
        self,
        operation: str,
        path: str,
        files: int = 1,
        length: int = 0,
        *,
        calls: int | None = None,
        in_flight: int = 1,
        size: int = 0,
    ) -> float:
        """Makes `calls` calls, by default one per file, on files of `length` bytes. Returns the seconds."""
        calls = files if calls is None else calls
        print(operation, path, files, length, calls, in_flight, size, file=self._process.stdin, flush=True)
        return float(self._expect("ok"))

    def close(self) -> None:
        self._process.kill()
        # A process that waits for a hung mount exits only after the daemon, which is stopped later.
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.communicate(timeout=5)

    def _expect(self, word: str) -> str:
        assert self._process.stdout
        line = self._process.stdout.readline().strip()
        if line.partition(" ")[0] != word:
            raise DriverError(line or f"the load generator exited with status {self._process.wait()}")
        return line.removeprefix(word)


def cpu_seconds(pids: Iterable[int]) -> float:
    """Returns the user and system time that the processes have used so far."""
    # Linux's id for the CPU clock of another process, as clock_getcpuclockid computes it.
    return sum(time.clock_gettime((~pid << 3) | 2) for pid in pids)


def memory_bytes(field: str, pids: Iterable[int]) -> int:
    """Returns the sum of a field of /proc/PID/status."""
    return sum(int(Path(f"/proc/{pid}/status").read_text().partition(f"{field}:")[2].split()[0]) for pid in pids) << 10


anonymous_bytes = functools.partial(memory_bytes, "RssAnon")
peak_bytes = functools.partial(memory_bytes, "VmHWM")

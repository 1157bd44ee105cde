"""The report of one run, in Markdown."""

import dataclasses
import os
import platform
import re
import subprocess
import time
from pathlib import Path

from bench.catalog import PARTS
from bench.harness import Figure, selected_network

INTRODUCTION = """\
# Benchmarks

One run of `./x bench`, with clients, servers and the store on one machine. Ratios compare with a baseline of the same
run. CPU time is user plus system time.
"""


@dataclasses.dataclass(frozen=True)
class Section:
    """The result of one part."""

    part: str
    seconds: float
    figures: list[Figure]

    def document(self) -> str:
        rows = [[figure.what, figure.measured, figure.target, verdict(figure)] for figure in self.figures]
        return f"## {self.part} ({self.seconds:.0f} s)\n\n{table(['workload', 'measured', 'target', ''], rows)}"


class Report:
    def __init__(self) -> None:
        self.date = time.strftime("%Y-%m-%dT%H%M%SZ", time.gmtime())
        self.sections: list[Section] = []
        self._commit = output_of("git", "describe", "--always", "--dirty", "--abbrev=12")
        self._machine = describe_machine()

    def document(self) -> str:
        minutes = sum(section.seconds for section in self.sections) / 60
        cells = [self.date, self._commit, self._machine, selected_network(), f"{minutes:.0f}"]
        run = table(["when", "commit", "machine", "network", "minutes"], [cells])
        return "\n".join([INTRODUCTION, run, *(section.document() for section in self.sections)])

    def problem(self) -> str | None:
        """Returns an error message if a row failed, or if a strict part missed a target."""
        if failed := self._parts_with("FAILED"):
            return f"these parts failed: {', '.join(failed)}; see the errors above"
        if missed := [part for part in self._parts_with("MISSED") if PARTS[part].is_strict]:
            return f"these parts miss a target: {', '.join(missed)}"
        return None

    def _parts_with(self, wanted: str) -> list[str]:
        return [section.part for section in self.sections if wanted in map(verdict, section.figures)]


def verdict(figure: Figure) -> str:
    if figure.has_failed:
        return "FAILED"
    if not figure.target:
        return ""
    return "holds" if figure.holds else "MISSED"


def table(header: list[str], rows: list[list[str]]) -> str:
    """Aligns the columns, so that the table is also readable in a terminal."""
    lines = [header, ["---"] * len(header), *rows]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    return "".join(f"| {' | '.join(map(str.ljust, cells, widths))} |\n" for cells in lines)


def describe_machine() -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    processors = f"{len(os.sched_getaffinity(0))} × {model[1] if model else platform.machine()}"
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") >> 30
    return f"{processors}, {memory_gib} GiB, Linux {platform.release()}, {output_of('rustc', '--version')}"


def output_of(*command: str) -> str:
    try:
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()
    except (OSError, subprocess.CalledProcessError):
        return "unknown"

"""Measurements, their statistics, and the file that keeps them."""

import dataclasses
import json
import statistics
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from bench.peers.warm_up import IDLE_SHARE

OURS = "GooseFS"
LABELS = {"JuiceFS": "JuiceFS, embedded", "JuiceFS-Redis": "JuiceFS, Redis"}
# Two medians are within the noise below the first ratio, and below the second if the ranges of their rounds overlap.
NOISE_MIN, NOISE_MAX = 1.05, 1.3


def label(system: str) -> str:
    """Returns the name of a system in tables and charts."""
    return LABELS.get(system, system)


@dataclasses.dataclass(frozen=True)
class Sample:
    """The totals of one timed batch of `calls`. `peak_bytes` is the sum of the servers' peak resident sizes."""

    calls: int
    seconds: float
    server_cpu_seconds: float
    client_cpu_seconds: float
    peak_bytes: int
    store_requests: int
    store_read_bytes: int
    compiler_seconds: float = 0


@dataclasses.dataclass(frozen=True)
class Statistic:
    """`spread` is half the range of the values, as a fraction of their median."""

    median: float
    spread: float

    @classmethod
    def of(cls, values: Sequence[float]) -> "Statistic":
        median = statistics.median(values)
        return cls(median, (max(values) - min(values)) / 2 / median if median else 0)


@dataclasses.dataclass(frozen=True)
class Entry:
    """One system in one row: its samples, or the reason why it did not run."""

    samples: list[Sample] = dataclasses.field(default_factory=list)
    caveat: str = ""
    not_run: str = ""

    def rounds_per_call(self, field: str) -> list[float]:
        return [getattr(sample, field) / sample.calls for sample in self.samples]

    def per_call(self, field: str) -> Statistic:
        return Statistic.of(self.rounds_per_call(field))

    @property
    def seconds(self) -> float:
        return self.per_call("seconds").median

    @property
    def peak_bytes(self) -> Statistic:
        return Statistic.of([sample.peak_bytes for sample in self.samples])

    @property
    def compiler_share(self) -> float:
        """The CPU time of just-in-time compilers in the median round, as a share of the elapsed time."""
        return statistics.median([sample.compiler_seconds / sample.seconds for sample in self.samples] or [0])

    @property
    def is_warm(self) -> bool:
        return self.compiler_share <= IDLE_SHARE

    def is_level_with(self, other: "Entry") -> bool:
        """Returns whether the difference in time is within the noise."""
        fast, slow = sorted([self, other], key=lambda entry: entry.seconds)
        overlap = max(fast.rounds_per_call("seconds")) >= min(slow.rounds_per_call("seconds"))
        return slow.seconds / fast.seconds < (NOISE_MAX if overlap else NOISE_MIN)


@dataclasses.dataclass(frozen=True)
class Result:
    """One row, by system. `cpu_target` is the least ratio of Alluxio's server CPU to ours, or 0."""

    title: str
    entries: dict[str, Entry]
    cpu_target: float = 0

    def speedups(self) -> dict[str, float]:
        """Returns the time of each peer that ran, divided by ours."""
        ran = {name: entry.seconds for name, entry in self.entries.items() if entry.samples}
        return {name: seconds / ran[OURS] for name, seconds in ran.items() if name != OURS} if OURS in ran else {}

    def best_equal_peer(self) -> tuple[str, float] | None:
        """Returns the fastest peer that gives the same guarantee, and our speedup over it."""
        equal = [(name, speedup) for name, speedup in self.speedups().items() if not self.entries[name].caveat]
        return min(equal, key=lambda peer: peer[1], default=None)

    def is_level(self, peer: str) -> bool:
        """Returns whether the peer ran, and its time is within the noise of ours."""
        return peer in self.speedups() and self.entries[peer].is_level_with(self.entries[OURS])

    def is_lost(self) -> bool:
        """Returns whether any peer with the same guarantee is faster beyond the noise."""
        faster = (peer for peer, speedup in self.speedups().items() if speedup < 1)
        return any(not self.entries[peer].caveat and not self.is_level(peer) for peer in faster)

    def cpu_advantage(self, peer: str) -> float | None:
        """Returns the peer's server CPU per call divided by ours, if both ran."""
        if peer not in self.speedups():
            return None
        ours, theirs = (self.entries[name].per_call("server_cpu_seconds").median for name in (OURS, peer))
        return theirs / ours


def alternate[T](samplers: Mapping[str, Callable[[], T]], rounds: int) -> dict[str, list[T]]:
    """Calls every sampler once per round, and reverses their order after each round."""
    samples: dict[str, list[T]] = {name: [] for name in samplers}
    for number in range(rounds):
        for name in list(samplers)[:: -1 if number % 2 else 1]:
            samples[name].append(samplers[name]())
    return samples


def save(path: Path, results: Mapping[str, Result]) -> None:
    path.write_text(json.dumps({name: dataclasses.asdict(result) for name, result in results.items()}) + "\n")


def load(path: Path) -> dict[str, Result]:
    def entry(fields: dict[str, Any]) -> Entry:
        return Entry([Sample(**sample) for sample in fields["samples"]], fields["caveat"], fields["not_run"])

    def result(fields: dict[str, Any]) -> Result:
        entries = {name: entry(it) for name, it in fields["entries"].items()}
        return Result(fields["title"], entries, fields["cpu_target"])

    return {name: result(fields) for name, fields in json.loads(path.read_text()).items()}

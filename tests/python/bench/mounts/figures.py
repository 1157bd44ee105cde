"""The figures of each step on each system, and the targets that compare them."""

import dataclasses
import statistics
from collections.abc import Iterable, Iterator, Mapping

from bench.harness import Figure
from bench.rounds import spread

OURS = "goosefs"


@dataclasses.dataclass(frozen=True)
class Sample:
    # Until the program ends.
    seconds: float
    # Until the bucket has the change, if the step makes one.
    stored_seconds: float | None
    requests: int


@dataclasses.dataclass
class Result:
    """The rounds of one step on one system."""

    samples: list[Sample] = dataclasses.field(default_factory=list)
    errors: list[str] = dataclasses.field(default_factory=list)

    def add(self, outcome: Sample | str) -> None:
        if isinstance(outcome, Sample):
            self.samples.append(outcome)
        else:
            self.errors.append(outcome)

    def __str__(self) -> str:
        if self.errors:
            return f"fails in {len(self.errors)} of {len(self.errors) + len(self.samples)} rounds: {self.errors[0]}"
        parts = [spread([sample.seconds for sample in self.samples], "{:.2f} s")]
        if stored := [sample.stored_seconds for sample in self.samples if sample.stored_seconds is not None]:
            parts.append(f"stored after {spread(stored, '{:.2f} s')}")
        parts.append(f"requests: {spread([sample.requests for sample in self.samples], '{:,.0f}')}")
        return "; ".join(parts)


@dataclasses.dataclass(frozen=True)
class Target:
    """The most time that a step may take on our default mount, as a multiple of a peer's."""

    step: str
    peer: str
    ratio_max: float


def figures(results: Mapping[str, Mapping[str, Result]], targets: Iterable[Target]) -> Iterator[Figure]:
    """Reports results by step and system. Only our own errors fail the run."""
    for step, systems in results.items():
        for name, result in systems.items():
            yield Figure(f"{step}, {name}", str(result), has_failed=name.startswith(OURS) and bool(result.errors))
    for target in targets:
        yield _against_peer(results.get(target.step, {}), target)


def _against_peer(systems: Mapping[str, Result], target: Target) -> Figure:
    what = f"{target.step}, against {target.peer}"
    limit = f"≤ {target.ratio_max}×"
    for name in (OURS, target.peer):
        if name not in systems or systems[name].errors:
            return Figure(what, f"not compared, because {name} has no result; the target is {limit}")
    pairs = zip(systems[OURS].samples, systems[target.peer].samples, strict=True)
    ratios = [ours.seconds / theirs.seconds for ours, theirs in pairs]
    return Figure(what, spread(ratios, "{:.2f}×"), limit, statistics.median(ratios) <= target.ratio_max)

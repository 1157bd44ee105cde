"""The figures of each system's days, as medians with ranges, and the targets that compare them."""

import dataclasses
import statistics
from collections.abc import Callable, Collection, Iterator, Mapping

from bench import optimum
from bench.day import trace
from bench.day.checker import Checker
from bench.day.plan import PAGE_CACHE_BYTES, Etl, Job, Plan, Query, Training
from bench.day.store import PRICES, Usage
from bench.day.systems import BASELINE, MANIFEST, OUR_SETUPS, AcceleratedGooseFs
from bench.driver import MIB
from bench.harness import Figure
from bench.peers.results import OURS
from bench.rounds import spread

TIMED_KINDS = {Etl: "ETL jobs", Query: "BI queries", Training: "training"}
SERVED_TARGET = 0.6
OPTIMUM_GAP_TARGET_POINTS = 10
# The default freshness, and a mount's attribute timeout.
STALE_TARGET_SECONDS = 60 + 1


@dataclasses.dataclass(frozen=True)
class Outcome:
    elapsed_seconds: float
    seconds: Mapping[type[Job], list[float]]
    usage: Usage
    checker: Checker
    errors: list[str]
    # The size of the cache directory at the start of each period.
    cache_bytes: list[int]
    # Empty if the page cache was not limited.
    page_cache_bytes: list[int]

    @property
    def job_seconds(self) -> float:
        return sum(sum(self.seconds[kind]) for kind in TIMED_KINDS)


# One system's outcomes by the number of the round. A round that failed is absent.
Rounds = dict[int, Outcome]


@dataclasses.dataclass(frozen=True)
class Comparison:
    what: str
    other: str
    measure: Callable[[Outcome], float]
    # The largest ratio that meets the target, for each of our set-ups that has one.
    targets: Mapping[str, float]


COMPARISONS = [
    Comparison(
        "job time against no cache", BASELINE, lambda it: it.job_seconds, {OURS: 0.5, AcceleratedGooseFs.name: 0.7}
    ),
    Comparison("training against no cache", BASELINE, lambda it: sum(it.seconds[Training]), {OURS: 0.9}),
    Comparison("request price against no cache", BASELINE, lambda it: it.usage.request_price, {OURS: 0.5}),
    Comparison("job time against Alluxio", "Alluxio", lambda it: it.job_seconds, {OURS: 1}),
    Comparison("job time against JuiceFS", "JuiceFS", lambda it: it.job_seconds, {OURS: 1.05, MANIFEST: 1}),
    Comparison("ETL against GooseFS", OURS, lambda it: sum(it.seconds[Etl]), {MANIFEST: 0.8}),
]


class Figures:
    def __init__(self, plan: Plan) -> None:
        accesses = trace.accesses(plan)
        self._plan = plan
        self._read_bytes = sum(access.length for access in accesses if not access.is_free)
        self._optimum = self._served(optimum.store_bytes(accesses, plan.cache_bytes))
        self._optimum_with_pages = self._served(optimum.store_bytes(accesses, plan.cache_bytes + PAGE_CACHE_BYTES))

    def of_plan(self) -> Iterator[Figure]:
        yield Figure("data, and cache", f"{_size(self._plan.data_bytes)}, {_size(self._plan.cache_bytes)}")
        yield Figure("bytes that the jobs read", _size(self._read_bytes))
        yield Figure("optimum: read bytes served without the store", f"{self._optimum:.1%}")
        yield Figure("optimum, with the page cache as further space", f"{self._optimum_with_pages:.1%}")

    def of_round(self, name: str, number: int, outcome: Outcome) -> Figure:
        measured = f"{outcome.job_seconds:.1f} s in a day of {outcome.elapsed_seconds:.0f} s"
        return Figure(f"{name}: job time in round {number + 1}", measured)

    def of_system(self, name: str, days: Collection[Outcome]) -> Iterator[Figure]:
        if not days:
            return
        yield Figure(f"{name}: job time", spread([day.job_seconds for day in days], "{:.1f} s"))
        for kind, title in TIMED_KINDS.items():
            seconds = [job for day in days for job in day.seconds[kind]]
            total = spread([sum(day.seconds[kind]) for day in days], "{:.1f} s")
            each = f"median job {statistics.median(seconds):.2f} s, longest {max(seconds):.2f} s"
            yield Figure(f"{name}: {title}", f"{total}; {each}")

        usages = [day.usage for day in days]
        yield Figure(f"{name}: store bytes read", _size(*(usage.read_bytes for usage in usages)))
        yield Figure(f"{name}: store bytes written", _size(*(usage.written_bytes for usage in usages)))
        served = [self._served(usage.read_bytes) for usage in usages]
        yield Figure(f"{name}: read bytes served without the store", spread(served, "{:.1%}"))
        for method in PRICES:
            if any(counts := [usage.requests[method] for usage in usages]):
                yield Figure(f"{name}: {method} requests", spread(counts, "{:,.0f}"))
        yield Figure(f"{name}: price of store requests", spread([usage.request_price for usage in usages], "${:.5f}"))

        if starts := [day.cache_bytes[0] for day in days if day.cache_bytes]:
            largest = max(size for day in days for size in day.cache_bytes)
            yield Figure(f"{name}: cache on disk", f"{_size(*starts)} at the start, at most {_size(largest)}")
        if sizes := [size for day in days for size in day.page_cache_bytes]:
            yield Figure(f"{name}: page cache", f"{_size(statistics.mean(sizes))}, at most {_size(max(sizes))}")
        yield from _correctness(name, days)

    def of_targets(self, outcomes: Mapping[str, Rounds]) -> Iterator[Figure]:
        for name in OUR_SETUPS:
            if not outcomes.get(name):
                continue
            prefix = "" if name == OURS else f"{name}: "
            for figure in _comparisons(name, outcomes):
                yield dataclasses.replace(figure, what=prefix + figure.what)
            for figure in self._shares(outcomes[name]):
                yield figure if name == OURS else Figure(prefix + figure.what, figure.measured)

    def _shares(self, ours: Rounds) -> Iterator[Figure]:
        served = [self._served(day.usage.read_bytes) for day in ours.values()]
        holds = statistics.median(served) >= SERVED_TARGET
        yield Figure("share served without the store", spread(served, "{:.1%}"), f"≥ {SERVED_TARGET:.0%}", holds)
        gaps = [100 * (self._optimum - share) for share in served]
        holds = statistics.median(gaps) <= OPTIMUM_GAP_TARGET_POINTS
        target = f"≤ {OPTIMUM_GAP_TARGET_POINTS} points"
        yield Figure("distance from the optimum", spread(gaps, "{:.1f} points"), target, holds)

    def _served(self, store_bytes: int) -> float:
        return 1 - store_bytes / self._read_bytes


def _comparisons(name: str, outcomes: Mapping[str, Rounds]) -> Iterator[Figure]:
    """Compares the days of the same round."""
    ours = outcomes[name]
    for it in COMPARISONS:
        theirs = outcomes.get(it.other, {})
        ratios = [it.measure(ours[number]) / it.measure(theirs[number]) for number in ours if number in theirs]
        if not ratios or it.other == name:
            continue
        measured = spread(ratios, "{:.2f}×")
        if target := it.targets.get(name):
            yield Figure(it.what, measured, f"≤ {target}×", statistics.median(ratios) <= target)
        else:
            yield Figure(it.what, measured)


def _correctness(name: str, days: Collection[Outcome]) -> Iterator[Figure]:
    """Counts the faults of every system in all rounds, but judges only those of GooseFS."""
    is_ours = name in OUR_SETUPS
    stale = [seconds for day in days for seconds in day.checker.stale_seconds]
    oldest = max(stale, default=0)
    target = f"≤ {STALE_TARGET_SECONDS} s" if is_ours else ""
    measured = f"{len(stale)}, by at most {oldest:.1f} s" if stale else "0"
    yield Figure(f"{name}: stale queries and samples", measured, target, oldest <= STALE_TARGET_SECONDS)
    errors = [error for day in days for error in day.errors]
    yield Figure(f"{name}: failed attempts", _count(errors), "0" if is_ours else "", not errors)
    wrong = [result for day in days for result in day.checker.wrong]
    yield Figure(f"{name}: wrong results", _count(wrong), has_failed=is_ours and bool(wrong))


def _count(causes: list[str]) -> str:
    return f"{len(causes)}; first: {' '.join(causes[0].split())[:80]}" if causes else "0"


def _size(*sizes_bytes: float) -> str:
    return spread([size / MIB for size in sizes_bytes], "{:,.0f} MiB")

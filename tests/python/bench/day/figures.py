"""The figures of each system's day, and the targets that compare them."""

import dataclasses
import statistics
from collections.abc import Iterator, Mapping

from bench import optimum
from bench.day import trace
from bench.day.checker import Checker
from bench.day.plan import PAGE_CACHE_BYTES, Etl, Job, Plan, Query, Training
from bench.day.store import Usage
from bench.day.systems import BASELINE, PEERS
from bench.driver import MIB
from bench.harness import Figure
from bench.peers.results import OURS

TIMED_KINDS = {Etl: "ETL jobs", Query: "BI queries", Training: "training"}
TIME_TARGET = 0.5
PRICE_TARGET = 0.5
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

    def of_system(self, name: str, outcome: Outcome) -> Iterator[Figure]:
        yield Figure(f"{name}: job time", f"{outcome.job_seconds:.1f} s in a day of {outcome.elapsed_seconds:.0f} s")
        for kind, title in TIMED_KINDS.items():
            seconds = outcome.seconds[kind]
            spread = f"median {statistics.median(seconds):.2f} s, longest {max(seconds):.2f} s"
            yield Figure(f"{name}: {title}", f"{sum(seconds):.1f} s; {spread}")

        usage = outcome.usage
        yield Figure(f"{name}: store bytes", f"{_size(usage.read_bytes)} read, {_size(usage.written_bytes)} written")
        yield Figure(f"{name}: read bytes served without the store", f"{self._served(usage.read_bytes):.1%}")
        yield Figure(f"{name}: store requests", ", ".join(f"{n:,} {kind}" for kind, n in usage.requests.items() if n))
        yield Figure(f"{name}: price of store requests", f"${usage.request_price:.5f}")

        if sizes := outcome.cache_bytes:
            yield Figure(f"{name}: cache on disk", f"{_size(sizes[0])} at the start, at most {_size(max(sizes))}")
        if sizes := outcome.page_cache_bytes:
            yield Figure(f"{name}: page cache", f"{_size(statistics.mean(sizes))}, at most {_size(max(sizes))}")
        yield from _correctness(name, outcome)

    def of_targets(self, outcomes: Mapping[str, Outcome]) -> Iterator[Figure]:
        """Leaves out the comparisons with systems that have no outcome."""
        if not (ours := outcomes.get(OURS)):
            return
        if baseline := outcomes.get(BASELINE):
            ratio = ours.job_seconds / baseline.job_seconds
            yield Figure("job time against no cache", f"{ratio:.2f}×", f"≤ {TIME_TARGET}×", ratio <= TIME_TARGET)
            ratio = ours.usage.request_price / baseline.usage.request_price
            yield Figure("request price against no cache", f"{ratio:.2f}×", f"≤ {PRICE_TARGET}×", ratio <= PRICE_TARGET)
        for name in PEERS:
            if peer := outcomes.get(name):
                ratio = ours.job_seconds / peer.job_seconds
                yield Figure(f"job time against {name}", f"{ratio:.2f}×", "< 1×", ratio < 1)
        served = self._served(ours.usage.read_bytes)
        target = f"≥ {SERVED_TARGET:.0%}"
        yield Figure("read bytes served without the store", f"{served:.1%}", target, served >= SERVED_TARGET)
        gap = 100 * (self._optimum - served)
        target = f"≤ {OPTIMUM_GAP_TARGET_POINTS} points"
        yield Figure("distance from the optimum", f"{gap:.1f} points", target, gap <= OPTIMUM_GAP_TARGET_POINTS)

    def _served(self, store_bytes: int) -> float:
        return 1 - store_bytes / self._read_bytes


def _correctness(name: str, outcome: Outcome) -> Iterator[Figure]:
    """Counts the faults of every system, but judges only those of GooseFS."""
    is_ours = name == OURS
    stale = outcome.checker.stale_seconds
    oldest = max(stale, default=0)
    target = f"≤ {STALE_TARGET_SECONDS} s" if is_ours else ""
    measured = f"{len(stale)}, by at most {oldest:.1f} s" if stale else "0"
    yield Figure(f"{name}: stale queries and samples", measured, target, oldest <= STALE_TARGET_SECONDS)
    yield Figure(f"{name}: failed attempts", _count(outcome.errors), "0" if is_ours else "", not outcome.errors)
    wrong = outcome.checker.wrong
    yield Figure(f"{name}: wrong results", _count(wrong), has_failed=is_ours and bool(wrong))


def _count(causes: list[str]) -> str:
    return f"{len(causes)}; first: {' '.join(causes[0].split())[:80]}" if causes else "0"


def _size(size_bytes: float) -> str:
    return f"{size_bytes / MIB:,.0f} MiB"

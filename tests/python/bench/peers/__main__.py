"""Runs the comparison, and updates the results, the table and the chart in $CARGO_TARGET_DIR/reports.

$GOOSEFS_BENCH_SYSTEMS restricts the run to a comma-separated list of systems. Such a run, and one with --shrink, writes
`peers-trial.*` instead of `peers.*`, so that every published row comes from one full-size run of all systems.
The full-cache rows run last, and write `peers-full.*` or `peers-full-trial.*`.
"""

import contextlib
import sys
from collections.abc import Iterator
from pathlib import Path

import extras
from bench import harness
from bench.harness import REPORTS, Figure, Run
from bench.peers import queries, results, summary
from bench.peers.comparison import Comparison, isolate_network
from bench.peers.full import counts
from bench.peers.full.replay import FullCaches
from bench.peers.full.traces import TRACES
from bench.peers.publish import publish, publish_full
from bench.peers.results import Entry, Result
from bench.peers.rows import ROWS
from bench.peers.system import System
from bench.peers.systems.alluxio import Alluxio, UntimedAlluxio
from bench.peers.systems.goosefs import GooseFs
from bench.peers.systems.juicefs import JuiceFs, JuiceFsOnRedis
from bench.peers.systems.minio import Minio
from bench.peers.systems.rclone import Rclone
from fuse.mount import why_unavailable

SYSTEMS: list[type[System]] = [GooseFs, Alluxio, JuiceFsOnRedis, JuiceFs, Minio, Rclone]


def main() -> None:
    known = [*ROWS, *TRACES]
    options = harness.parse_options(known)
    names = options.row or known
    systems = harness.selected_systems({system.name: system for system in SYSTEMS})
    is_trial = options.shrink != 1 or systems != SYSTEMS or harness.selected_network() != "standard"

    harness.exit_on_signals()
    extras.install("matplotlib")
    if "spark" in names:
        queries.install()
    comparison = Comparison(systems)

    def figures(run: Run) -> Iterator[Figure]:
        if timed_rows := [name for name in names if name in ROWS]:
            yield from measure(comparison, run, timed_rows, results_path("peers", is_trial))
        if full_rows := [name for name in names if name in TRACES]:
            caches = FullCaches(run, full_cache_systems(systems), comparison.unavailable)
            yield from measure_full(caches, full_rows, results_path("peers-full", is_trial))

    with contextlib.ExitStack() as cleanup:
        isolate_network(cleanup)
        harness.report(figures(Run(cleanup, options.dir, options.shrink, options.rounds)), options.output)


def results_path(stem: str, is_trial: bool) -> Path:
    """Returns the file for the results. A trial keeps no earlier rows."""
    REPORTS.mkdir(parents=True, exist_ok=True)
    path = REPORTS / (f"{stem}-trial.json" if is_trial else f"{stem}.json")
    if is_trial:
        path.unlink(missing_ok=True)
    return path


def full_cache_systems(systems: list[type[System]]) -> list[type[System]]:
    """Keeps only one JuiceFS, because the metadata engine does not affect its cache."""
    distinct = [system for system in systems if system is not JuiceFsOnRedis or JuiceFs not in systems]
    return [UntimedAlluxio if system is Alluxio else system for system in distinct]


def measure(comparison: Comparison, run: Run, names: list[str], path: Path) -> Iterator[Figure]:
    """Saves each row as soon as it is measured, and keeps the other rows in `path`."""
    earlier = results.load(path) if path.exists() else {}
    measured: dict[str, Result] = {}

    def measure_row(name: str) -> Iterator[Figure]:
        row = ROWS[name]
        if row.work.uses_mount and (cause := why_unavailable()):
            measured[name] = Result(row.title, {GooseFs.name: Entry(not_run=cause)})
        else:
            measured[name] = comparison.measure(run, row)
        merged = earlier | measured
        results.save(path, {name: merged[name] for name in ROWS if name in merged})
        return summary.figures(measured[name])

    yield from harness.each_row(names, measure_row)
    if measured:
        yield from summary.totals(measured)
        publish(path)
        print(f"  results, table and chart: {path.with_suffix('')}.{{json,md,svg}}", file=sys.stderr)


def measure_full(caches: FullCaches, names: list[str], path: Path) -> Iterator[Figure]:
    """Like `measure`, for the full-cache rows."""
    if cause := why_unavailable():
        yield Figure("Full-cache rows", f"not run: {cause}")
        return
    earlier = counts.load(path) if path.exists() else {}
    measured: dict[str, counts.Outcome] = {}

    def measure_row(name: str) -> Iterator[Figure]:
        measured[name] = caches.measure(name)
        merged = earlier | measured
        counts.save(path, {name: merged[name] for name in TRACES if name in merged})
        return counts.figures(measured[name])

    yield from harness.each_row(names, measure_row)
    if measured:
        yield from counts.totals(measured)
        publish_full(path)
        print(f"  results, table and chart: {path.with_suffix('')}.{{json,md,svg}}", file=sys.stderr)


if __name__ == "__main__":
    main()

"""Runs the comparison, and updates the results, the table and the chart in $CARGO_TARGET_DIR/reports.

$GOOSEFS_BENCH_SYSTEMS restricts the run to a comma-separated list of systems. Such a run, and one with --shrink, writes
`peers-trial.*` instead of `peers.*`, so that every published row comes from one full-size run of all systems.
"""

import contextlib
import os
import sys
from collections.abc import Iterator
from pathlib import Path

import extras
from bench import harness
from bench.harness import REPORTS, Figure, Run
from bench.peers import queries, results, summary
from bench.peers.comparison import Comparison, isolate_network
from bench.peers.publish import publish
from bench.peers.results import Entry, Result
from bench.peers.rows import ROWS
from bench.peers.system import System, Work
from bench.peers.systems.alluxio import Alluxio
from bench.peers.systems.goosefs import GooseFs
from bench.peers.systems.juicefs import JuiceFs, JuiceFsOnRedis
from bench.peers.systems.minio import Minio
from bench.peers.systems.rclone import Rclone
from fuse.mount import why_unavailable

SYSTEMS: list[type[System]] = [GooseFs, Alluxio, JuiceFsOnRedis, JuiceFs, Minio, Rclone]


def main() -> None:
    options = harness.parse_options(ROWS)
    names, systems = options.row or list(ROWS), selected_systems()
    is_trial = options.shrink != 1 or systems != SYSTEMS
    REPORTS.mkdir(parents=True, exist_ok=True)
    path = REPORTS / ("peers-trial.json" if is_trial else "peers.json")
    if is_trial:
        path.unlink(missing_ok=True)

    harness.exit_on_signals()
    extras.install("matplotlib")
    if "spark" in names:
        queries.install()
    comparison = Comparison(systems)
    with contextlib.ExitStack() as cleanup:
        isolate_network(cleanup)
        run = Run(cleanup, options.dir, options.shrink, options.rounds)
        harness.report(measure(comparison, run, names, path), options.output)


def selected_systems() -> list[type[System]]:
    known = {system.name.lower(): system for system in SYSTEMS}
    names = (os.environ.get("GOOSEFS_BENCH_SYSTEMS") or ",".join(known)).lower().split(",")
    if unknown := set(names) - set(known):
        sys.exit(f"unknown system in GOOSEFS_BENCH_SYSTEMS: {', '.join(unknown)}; choose from {', '.join(known)}")
    return [system for name, system in known.items() if name in names]


def measure(comparison: Comparison, run: Run, names: list[str], path: Path) -> Iterator[Figure]:
    """Saves each row as soon as it is measured, and keeps the other rows in `path`."""
    earlier = results.load(path) if path.exists() else {}
    measured: dict[str, Result] = {}

    def measure_row(name: str) -> Iterator[Figure]:
        row = ROWS[name]
        if row.work in (Work.FUSE_LOOKUP, Work.FUSE_READ) and (cause := why_unavailable()):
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


if __name__ == "__main__":
    main()

"""Runs the comparison, and updates the results, the table and the chart in $CARGO_TARGET_DIR/reports.

$GOOSEFS_BENCH_SYSTEMS restricts the run to a comma-separated list of systems. Such a run, and one with --shrink, writes
`peers-trial.*` instead of `peers.*`, so that every published row comes from one full-size run of all systems.
"""

import contextlib
import ctypes
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import extras
from bench import harness
from bench.harness import Figure, Run
from bench.peers import queries, results, summary
from bench.peers.comparison import Comparison
from bench.peers.publish import publish
from bench.peers.results import Entry, Result
from bench.peers.rows import ROWS
from bench.peers.system import System, Work
from bench.peers.systems.alluxio import Alluxio
from bench.peers.systems.goosefs import GooseFs
from bench.peers.systems.juicefs import JuiceFs
from bench.peers.systems.minio import Minio
from bench.peers.systems.rclone import Rclone
from fuse.mount import why_unavailable

SYSTEMS: list[type[System]] = [GooseFs, Alluxio, JuiceFs, Minio, Rclone]
CLONE_NEWNET = 0x4000_0000


def main() -> None:
    options = harness.parse_options(ROWS)
    names, systems = options.row or list(ROWS), selected_systems()
    is_trial = options.shrink != 1 or systems != SYSTEMS
    reports = Path(os.environ.get("CARGO_TARGET_DIR", Path(__file__).parents[4] / "target"), "reports")
    reports.mkdir(parents=True, exist_ok=True)
    path = reports / ("peers-trial.json" if is_trial else "peers.json")
    if is_trial:
        path.unlink(missing_ok=True)

    harness.exit_on_signals()
    extras.install("matplotlib")
    if "spark" in names:
        queries.install()
    comparison = Comparison(systems)
    leave_network()
    with contextlib.ExitStack() as cleanup:
        run = Run(cleanup, options.dir, options.shrink, options.rounds)
        harness.report(measure(comparison, run, names, path), options.output)
    publish(path)
    print(f"  results, table and chart: {path.with_suffix('')}.{{json,md,svg}}", file=sys.stderr)


def selected_systems() -> list[type[System]]:
    known = {system.name.lower(): system for system in SYSTEMS}
    names = (os.environ.get("GOOSEFS_BENCH_SYSTEMS") or ",".join(known)).lower().split(",")
    if unknown := set(names) - set(known):
        sys.exit(f"GOOSEFS_BENCH_SYSTEMS names {', '.join(unknown)}; choose from {', '.join(known)}")
    return [system for name, system in known.items() if name in names]


def leave_network() -> None:
    """Moves this thread and its future children to a network namespace that has only loopback, if permitted."""
    if shutil.which("ip") and ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0:
        subprocess.check_call(["ip", "link", "set", "lo", "up"])
    else:
        print("  the peers share the host's network; a namespace needs root and iproute2", file=sys.stderr)


def measure(comparison: Comparison, run: Run, names: list[str], path: Path) -> Iterator[Figure]:
    """Saves each row as soon as it is measured, and keeps the other rows in `path`."""
    earlier = results.load(path) if path.exists() else {}
    measured: dict[str, Result] = {}
    for name in names:
        row = ROWS[name]
        if row.work is Work.FUSE_READ and (cause := why_unavailable()):
            measured[name] = Result(row.title, {GooseFs.name: Entry(not_run=cause)})
        else:
            measured[name] = comparison.measure(run, row)
        merged = earlier | measured
        results.save(path, {name: merged[name] for name in ROWS if name in merged})
        yield from summary.figures(measured[name])
    yield from summary.memory_figures(measured)


if __name__ == "__main__":
    main()

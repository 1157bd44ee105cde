"""Measures the rows. $GOOSEFS_BENCH_BASELINE adds the baseline, and $GOOSEFS_BENCH_PERF profiles this build instead."""

import contextlib
import os
from collections.abc import Iterator

from bench import harness
from bench.harness import BASELINE_VARIABLE, PERF_VARIABLE, REPORTS, Figure, Run
from bench.peers.comparison import Comparison, start_system
from bench.peers.systems.goosefs import GooseFs
from bench.quick import profile
from bench.quick.figures import figures
from bench.quick.rows import ROWS
from bench.quick.systems import Baseline, Floor, Store
from fuse.mount import why_unavailable


def compare(comparison: Comparison, run: Run, name: str) -> Iterator[Figure]:
    """Unlike a peer, a baseline or floor that fails is an error."""
    row = ROWS[name]
    result = comparison.measure(run, row.measured)
    for system, entry in result.entries.items():
        if entry.not_run:
            raise RuntimeError(f"{system} failed: {entry.not_run}")
    return figures(name, result, row.file.scaled(run).length if row.file else None)


def record(run: Run, name: str) -> Iterator[Figure]:
    """Profiles this build's servers after their warm-up."""
    data = REPORTS / f"{name}.perf.data"
    row = ROWS[name].measured
    client = start_system(GooseFs, run).client(row.work)
    sampler = row.prepare(run, [client])(client)
    with profile.recording(client.servers, data):
        for _ in range(run.rounds):
            sampler()
    return profile.costliest_functions(data)


def main() -> None:
    options = harness.parse_options(ROWS)
    names = options.row or [name for name, row in ROWS.items() if row.is_default]
    # The order is reversed in every other round. With the floors in the middle, both builds get the same turns.
    baseline = [Baseline] if os.environ.get(BASELINE_VARIABLE) else []
    comparison = Comparison([GooseFs, Floor, Store, *baseline])

    def measure(run: Run, name: str) -> Iterator[Figure]:
        if ROWS[name].measured.work.uses_mount and (cause := why_unavailable()):
            return iter([Figure(name, f"skipped: {cause}")])
        return record(run, name) if os.environ.get(PERF_VARIABLE) else compare(comparison, run, name)

    harness.exit_on_signals()
    with contextlib.ExitStack() as cleanup:
        run = Run(cleanup, options.dir, options.shrink, options.rounds)
        harness.report(harness.each_row(names, lambda name: measure(run, name)), options.output)


if __name__ == "__main__":
    main()

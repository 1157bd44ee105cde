"""Turns the samples of a row into ratios."""

import statistics
from collections.abc import Iterator

from bench.harness import Figure
from bench.peers.results import OURS, Result
from bench.peers.summary import duration
from bench.rounds import spread

QUANTITIES = {"time": "seconds", "server CPU": "server_cpu_seconds"}


def figures(row: str, result: Result, call_bytes: int | None) -> Iterator[Figure]:
    """Yields this build's time and server CPU, and their ratios to each other system. Below 1, this build is better."""
    for quantity, field in QUANTITIES.items():
        ours = result.entries[OURS].rounds_per_call(field)
        median = statistics.median(ours)
        parts = [
            f"{duration(median * (1 << 30) / call_bytes)} per GiB" if call_bytes else f"{duration(median)} per call"
        ]
        for name, entry in reversed(result.entries.items()):
            # The store has no servers that are measured.
            if name != OURS and all(entry.rounds_per_call(field)):
                ratios = [our / their for our, their in zip(ours, entry.rounds_per_call(field), strict=True)]
                parts.append(f"{spread(ratios, '{:.2f}×')} {name}")
        yield Figure(f"{row}: {quantity}", "; ".join(parts))

"""The order of systems over several rounds, and the summary of their results."""

import statistics
from collections.abc import Collection, Iterable


def in_turn(names: Iterable[str], number: int) -> list[str]:
    """Returns the order of a round. Every other round is reversed, so that a drifting machine favours no system."""
    return list(names)[:: -1 if number % 2 else 1]


def spread(values: Collection[float], form: str) -> str:
    """Formats the median with `form`, such as "{:.1f} s", and adds the range if its ends differ."""
    median, low, high = (form.format(summary(values)) for summary in (statistics.median, min, max))
    return median if low == high else f"{median} ({low} to {high})"

"""A dot plot of each peer's time relative to ours."""

import dataclasses
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import extras
from bench.peers.results import OURS, Result, label

# The colours are from Okabe and Ito's palette for colour-blind readers.
STYLES = {
    "Alluxio": ("o", "#0072b2"),
    "JuiceFS": ("s", "#009e73"),
    "JuiceFS-Redis": ("P", "#e69f00"),
    "MinIO": ("D", "#d55e00"),
    "rclone": ("^", "#cc79a7"),
}


@dataclasses.dataclass(frozen=True)
class Point:
    row: int
    peer: str
    speedup: float
    is_equal: bool


def points(results: Mapping[str, Result]) -> list[Point]:
    return [
        Point(row, peer, speedup, not result.entries[peer].caveat)
        for row, result in enumerate(results.values())
        for peer, speedup in result.speedups().items()
    ]


def draw(results: Mapping[str, Result], path: Path) -> None:
    """Writes an SVG file. The same results give the same bytes."""
    extras.install("matplotlib")
    from matplotlib.figure import Figure

    figure = Figure(figsize=(9.5, 1.6 + 0.24 * len(results)), layout="constrained")
    axes = figure.subplots()
    for point in points(results):
        marker, colour = STYLES[point.peer]
        axes.plot(point.speedup, point.row, marker, color=colour, fillstyle="full" if point.is_equal else "none")
    for peer, (marker, colour) in STYLES.items():
        axes.plot([], [], marker, color=colour, label=label(peer))
    axes.plot([], [], "o", color="grey", fillstyle="none", label="Hollow: a weaker guarantee")
    axes.axvline(1, color="black", linewidth=1)
    axes.set_xscale("log")
    axes.xaxis.set_major_formatter("{x:g}×")
    axes.tick_params(axis="x", which="minor", labelbottom=False)
    axes.set_xlabel(f"The peer's time divided by ours. {OURS} is faster to the right of 1×.")
    axes.set_yticks(range(len(results)), [result.title for result in results.values()], fontsize=9)
    axes.set_ylim(len(results) - 0.5, -0.5)
    axes.grid(color="#e4e4e4")
    figure.legend(loc="outside upper center", ncols=3, frameon=False)
    save(figure, path)


def save(figure: Any, path: Path) -> None:
    """Writes a matplotlib figure without a date or random ids."""
    import matplotlib

    with matplotlib.rc_context({"svg.fonttype": "none", "svg.hashsalt": OURS}):
        figure.savefig(path, metadata={"Date": None, "Creator": None})

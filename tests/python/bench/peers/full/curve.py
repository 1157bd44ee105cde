"""A plot of the store's bytes in shuffled epochs against the size of the cache."""

from collections.abc import Mapping
from pathlib import Path

import extras
from bench.peers import chart
from bench.peers.full.counts import Outcome
from bench.peers.full.traces import CURVE
from bench.peers.results import OURS

STYLES = chart.STYLES | {OURS: ("D", "black")}


def draw(outcomes: Mapping[str, Outcome], path: Path) -> None:
    """Writes an SVG file. Each system has a colour, and its default policy has a solid line."""
    extras.install("matplotlib")
    from matplotlib.figure import Figure

    by_size = {percent / 100: outcomes[name] for name, percent in CURVE.items() if name in outcomes}
    # The share for each size, by system and then by label.
    lines: dict[str, dict[str, dict[float, float]]] = {}
    for size, outcome in by_size.items():
        for count in outcome.counts:
            shares = lines.setdefault(count.system, {}).setdefault(count.label, {})
            if not count.not_run:
                shares[size] = outcome.share(count)

    figure = Figure(figsize=(9.5, 4.8), layout="constrained")
    axes = figure.subplots()
    for system, policies in lines.items():
        marker, colour = STYLES[system]
        for index, (label, shares) in enumerate(policies.items()):
            style = marker + ("--" if index else "-")
            fill = "none" if index else "full"
            if shares:
                axes.plot(list(shares), list(shares.values()), style, color=colour, fillstyle=fill, label=label)
    optima = [outcome.optimum for outcome in by_size.values()]
    axes.plot(list(by_size), optima, ".:", color="grey", label="Optimum (Belady)")
    axes.set_title("Shuffled epochs in a cache that starts full of other data")
    axes.set_xlabel("Cache size, as a share of the data set")
    axes.set_ylabel("Store bytes per byte read (lower is better)")
    axes.set_xticks(list(by_size))
    axes.set_ylim(bottom=0)
    for axis in (axes.xaxis, axes.yaxis):
        axis.set_major_formatter("{x:.0%}")
    axes.grid(color="#e4e4e4")
    figure.legend(loc="outside right center", frameon=False)
    chart.save(figure, path)

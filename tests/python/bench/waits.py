"""Counts the reads of a training that wait for the store, at five cache sizes, with and without warming.

Four loaders read shuffled epochs over 600 files of 16 KiB with the official client. Each takes at least 20 ms per file,
and so does the store. A read has waited if a GET of its file was in flight during it. The figures cover epochs 4 and 5.
Nothing is timed, and `--rounds` and `--shrink` have no effect.

The chart is saved as `waits.svg` beside the report. The training guide shows a copy of it from `docs/images`.
"""

import contextlib
import dataclasses
from collections.abc import Iterator
from pathlib import Path
from typing import cast

import extras
from bench import harness
from bench.harness import REPORTS, Figure, Run
from bench.peers import chart
from full_cache.cache import Cache
from full_cache.data import File
from full_cache.loaders import Shares, TrainingJob, layout_for, side_by_side, upload_data_set
from full_cache.readers import Official
from full_cache.slow_store import SlowStore

CACHED_SHARES = (0.1, 0.25, 1 / 3, 0.5, 0.75)
MEASURED_EPOCHS = 2


@dataclasses.dataclass(frozen=True)
class Point:
    cached_share: float
    warmed: Shares
    unwarmed: Shares


def measure(run: Run, files: list[File], cached_share: float) -> Point:
    with contextlib.ExitStack() as cleanup:
        jobs = []
        for warms in (True, False):
            layout = layout_for(files, cached_share, warms=warms)
            cache = Cache(cleanup, run.branch(cleanup).directory, run.bucket, layout)
            jobs.append(TrainingJob(cast(SlowStore, cache.proxy), [Official(cache)], files))
        return Point(cached_share, *side_by_side(jobs, lambda job: job.measure(MEASURED_EPOCHS)))


def draw(points: list[Point], path: Path) -> None:
    import matplotlib.figure

    figure = matplotlib.figure.Figure(figsize=(7, 3.8), layout="constrained")
    axes = figure.subplots()
    cached = [point.cached_share for point in points]
    axes.plot(cached, [point.unwarmed.waits for point in points], "o--", color="grey", label="Warming off")
    axes.plot(cached, [point.warmed.waits for point in points], "D-", color="black", label="Rolling warming (default)")
    axes.set_title("Shuffled epochs 4 and 5 over small files, with four loaders")
    axes.set_xlabel("Share of the data set that fits into the cache")
    axes.set_ylabel("Reads that wait for the store")
    axes.set_xticks(cached)
    axes.set_ylim(0, 1)
    for axis in (axes.xaxis, axes.yaxis):
        axis.set_major_formatter("{x:.0%}")
    axes.grid(color="#e4e4e4")
    axes.legend(frameon=False)
    chart.save(figure, path)


def shuffled_epochs(run: Run) -> Iterator[Figure]:
    extras.install("matplotlib")
    files = upload_data_set(run.bucket, "training")
    points = []
    for cached_share in CACHED_SHARES:
        point = measure(run, files, cached_share)
        points.append(point)
        for what, shares in {"with warming": point.warmed, "without warming": point.unwarmed}.items():
            measured = f"{shares.waits:.0%} of the reads wait; {shares.gets:.2f} GETs per read"
            yield Figure(f"{cached_share:.0%} cached, {what}", measured)
    REPORTS.mkdir(parents=True, exist_ok=True)
    draw(points, REPORTS / "waits.svg")


if __name__ == "__main__":
    harness.main({"shuffled": shuffled_epochs})

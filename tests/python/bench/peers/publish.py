"""`python -m bench.peers.publish FILE.json` writes the table and the chart beside saved results."""

import argparse
from pathlib import Path

from bench.peers import chart, results, summary
from bench.peers.full import counts, curve
from bench.peers.full.traces import CURVE


def publish(path: Path) -> None:
    saved = results.load(path)
    path.with_suffix(".md").write_text(summary.table(saved))
    chart.draw(saved, path.with_suffix(".svg"))


def publish_full(path: Path) -> None:
    saved = counts.load(path)
    path.with_suffix(".md").write_text(counts.table(saved))
    if saved.keys() & CURVE.keys():
        curve.draw(saved, path.with_suffix(".svg"))
    else:
        path.with_suffix(".svg").unlink(missing_ok=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("results", type=Path)
    parser.add_argument("--full", action="store_true", help="the file has the full-cache rows")
    options = parser.parse_args()
    (publish_full if options.full else publish)(options.results)

"""`python -m bench.peers.publish FILE.json` writes the table and the chart beside saved results."""

import argparse
from pathlib import Path

from bench.peers import chart, results, summary


def publish(path: Path) -> None:
    saved = results.load(path)
    path.with_suffix(".md").write_text(summary.table(saved))
    chart.draw(saved, path.with_suffix(".svg"))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("results", type=Path)
    publish(parser.parse_args().results)

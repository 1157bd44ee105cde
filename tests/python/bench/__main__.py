"""Measure speed and memory, print the figures, and save them in the target directory."""

import argparse
import functools
import json
import os
import sys
import tempfile
from pathlib import Path

from bench import catalog, harness, rust_rows
from bench.catalog import PARTS, Selection
from bench.harness import REPORTS, Figure
from bench.report import Report, Section


def parse_options(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "./x bench", description=__doc__, epilog=catalog.describe(), formatter_class=argparse.RawTextHelpFormatter
    )
    add = parser.add_argument
    add("--only", action="append", metavar="PART[:ROW,...]", help="measure only these, in order (may be repeated)")
    add("--row", action="append", default=[], help="measure only this row, unless --only names rows (may be repeated)")
    harness.add_shared_options(parser)
    add("--network", choices=harness.NETWORKS, default=harness.selected_network(), help="the network to the store")
    sized_parts = "`wire`, `group`, `rebuild`, `scale`, `takeover` and `block-reports`"
    add("--files", type=harness.positive, help=f"size of {sized_parts}")
    add("--failovers", type=int, default=50, help="faults in each row of `failover` (default: 50); 0 skips them")
    add("--binary", type=Path, default=os.environ.get("GOOSEFS_BIN"), help="the goosefs binary to run")
    # Prints the programs that `./x` must prepare, and runs nothing.
    add("--needs", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args(arguments)
    if options.dir and not options.dir.is_dir():
        parser.error(f"--dir {options.dir}: not a directory")
    options.selections = []
    for text in options.only or [name for name, part in PARTS.items() if part.is_default]:
        try:
            options.selections += catalog.select(text, options.row)
        except ValueError as error:
            parser.error(f"--only {text}: {error}")
    return options


def measure(selection: Selection, options: argparse.Namespace) -> list[Figure]:
    if PARTS[selection.part].rust_rows:
        return list(harness.each_row(selection.rows, lambda row: rust_rows.measure(row, options)))
    if not os.environ.get("GOOSEFS_TEST_MINIO"):
        return [Figure("all rows", "skipped: put micromamba or minio on PATH")]
    return run_module(selection, options)


def run_module(selection: Selection, options: argparse.Namespace) -> list[Figure]:
    """Runs a part in its own process. If it fails, the figures that it has saved are kept."""
    with tempfile.TemporaryDirectory(prefix="goosefs-bench-", dir=options.dir, ignore_cleanup_errors=True) as directory:
        output = Path(directory, "figures.json")
        output.write_text("[]")
        command = [sys.executable, "-m", f"bench.{selection.part.replace('-', '_')}"]
        command += [f"--row={row}" for row in selection.rows]
        command += [f"--shrink={options.shrink}", f"--rounds={options.rounds}"]
        with harness.child([*command, f"--dir={directory}", f"--output={output}"]) as process:
            status = process.wait()
        figures = [Figure(**fields) for fields in json.loads(output.read_text())]
    if status != 0 and not any(figure.has_failed for figure in figures):
        figures.append(Figure("remaining rows", f"the module exited with status {status}", has_failed=True))
    return figures


def main() -> None:
    """Saves the report after every part. A part that fails does not stop the others."""
    options = parse_options(sys.argv[1:])
    if options.needs:
        print(*sorted({need for selection in options.selections for need in PARTS[selection.part].needs}))
        return
    if not options.binary or not options.binary.is_file():
        sys.exit(f"--binary or GOOSEFS_BIN must name the goosefs binary, but it is {options.binary or 'unset'}")
    os.environ["GOOSEFS_BIN"] = str(options.binary.absolute())
    os.environ[harness.NETWORK_VARIABLE] = options.network
    os.environ["PYTHONPATH"] = str(Path(__file__).parents[1])
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    harness.exit_on_signals()
    report = Report()
    REPORTS.mkdir(parents=True, exist_ok=True)
    path = REPORTS / f"bench-{report.date}.md"
    for selection in options.selections:
        print(f"measuring {selection.part} …", file=sys.stderr)
        seconds, figures = harness.timed(functools.partial(measure, selection, options))
        report.sections.append(Section(selection.part, seconds, figures))
        path.write_text(report.document())
    print(f"{report.document()}\nThe figures are saved in {path}")
    sys.exit(report.problem())


if __name__ == "__main__":
    main()

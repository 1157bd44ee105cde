"""Measure speed and memory, print the figures, and save them in the target directory."""

import argparse
import functools
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from bench import baseline, catalog, harness, rust_rows
from bench.catalog import PARTS, Selection
from bench.harness import CHECKOUT, REPORTS, TARGET, Figure
from bench.quick import rows as quick
from bench.report import Report, Section

QUICK_ROUNDS = 10


def parse_options(arguments: list[str]) -> argparse.Namespace:
    # `./x` chooses the cargo profile by the whole word.
    is_quick = "--quick" in arguments
    epilog = f"{catalog.describe()}\n\nrows of --quick:\n{quick.describe()}"
    parser = argparse.ArgumentParser(
        "./x bench", description=__doc__, epilog=epilog, formatter_class=argparse.RawTextHelpFormatter
    )
    add = parser.add_argument
    add("--only", action="append", metavar="PART[:ROW,...]", help="measure only these, in order (may be repeated)")
    add("--row", action="append", default=[], help="measure only this row, unless --only names rows (may be repeated)")
    add("--quick", action="store_true", help="measure short rows with the profile `tune`; --only then names rows")
    add("--against", metavar="COMMIT|BINARY", help="compare with this build, in the rows that have a baseline")
    add("--profile", action="store_true", help="print the servers' costliest functions in one row of --quick")
    harness.add_shared_options(parser, QUICK_ROUNDS if is_quick else 3)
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
    if options.quick != is_quick:
        parser.error("--quick cannot be abbreviated")
    if options.against and not Path(options.against).is_file() and not baseline.find_commit(CHECKOUT, options.against):
        parser.error(f"--against {options.against}: neither a file nor a commit of this checkout")
    try:
        options.selections = [select_quick(options)] if is_quick else select_parts(options)
    except ValueError as error:
        parser.error(str(error))
    if options.profile and (options.against or not is_quick or len(options.selections[0].rows) != 1):
        parser.error("--profile measures one row of this build; use it with --quick --only ROW, and without --against")
    return options


def select_parts(options: argparse.Namespace) -> list[Selection]:
    selections = []
    for text in options.only or [name for name, part in PARTS.items() if part.is_default]:
        try:
            selections += catalog.select(text, options.row)
        except ValueError as error:
            raise ValueError(f"--only {text}: {error}") from None
    return selections


def select_quick(options: argparse.Namespace) -> Selection:
    rows = [row for text in options.only or [] for row in text.split(",")] + options.row
    return Selection("quick", catalog.choose("--quick", rows, quick.ROWS) if rows else [])


def baseline_binary(against: str) -> Path:
    if Path(against).is_file():
        return Path(against).absolute()
    commit = baseline.find_commit(CHECKOUT, against)
    assert commit
    try:
        return baseline.build(CHECKOUT, TARGET, commit)
    except subprocess.CalledProcessError:
        sys.exit(f"the baseline {against} could not be built; see the errors above")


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
        needs = {need for selection in options.selections for need in PARTS[selection.part].needs}
        print(*sorted(needs | {"perf"} if options.profile else needs))
        return
    if not options.binary or not options.binary.is_file():
        sys.exit(f"--binary or GOOSEFS_BIN must name the goosefs binary, but it is {options.binary or 'unset'}")
    os.environ["GOOSEFS_BIN"] = str(options.binary.absolute())
    os.environ[harness.NETWORK_VARIABLE] = options.network
    if options.against:
        os.environ[harness.BASELINE_VARIABLE] = str(baseline_binary(options.against))
    if options.profile:
        os.environ[harness.PERF_VARIABLE] = "1"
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

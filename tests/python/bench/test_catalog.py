"""Released names and flags select rows that exist, and the report decides the exit status."""

import importlib.util
import runpy
import sys

import pytest

from bench.__main__ import parse_options
from bench.catalog import ALIASES, PARTS, Selection, select
from bench.harness import Figure
from bench.report import Report, Section

RELEASED = """
    advisor audit-log changes checkpoints cold disk dlio failover freshness fuse group growth hdfs hot in-process jobs
    kubernetes load metacache metadata models overload own-reads own-writes past peers pieces python rebuild remote s3
    savings scale security shares slow-readers small-files soak spark start sync tables takeover warm ways web wire
    zookeeper failover:killed,silent,stalled remote:read,write,rename,small,random
""".split()


def test_every_released_name_selects_a_part_that_exists() -> None:
    for name in [*RELEASED, *PARTS]:
        part = select(name)[0].part
        assert PARTS[part].rust_rows or importlib.util.find_spec(f"bench.{part.replace('-', '_')}"), name


def test_modules_accept_the_rows_of_aliases(monkeypatch: pytest.MonkeyPatch) -> None:
    for alias in ALIASES:
        [selection] = select(alias)
        if not PARTS[selection.part].rust_rows:
            # The module checks each row before it reaches --help.
            monkeypatch.setattr(sys, "argv", ["bench", *(f"--row={row}" for row in selection.rows), "--help"])
            with pytest.raises(SystemExit, match="^0$"):
                runpy.run_module(f"bench.{selection.part}", run_name="__main__")


def test_released_flags_are_accepted() -> None:
    parts = "--only remote --only wire --only past --only=fuse:tar,epoch --only jobs --row small"
    flags = "--files 5 --failovers 0 --dir . --binary goosefs --shrink 2 --rounds 1"
    assert parse_options(f"{parts} {flags}".split()).selections == [
        Selection("peers", ["cold-small"]),
        Selection("wire", ["wire"]),
        Selection("reads", ["fallback"]),
        Selection("fuse", ["tar", "epoch"]),
        Selection("jobs", ["small"]),
    ]


def test_a_bad_argument_names_the_cause(capsys: pytest.CaptureFixture[str]) -> None:
    for argument, cause in [
        ("--only=fuze:small", "no part `fuze`"),
        ("--only=fuse:", "is empty"),
        ("--only=wire:stat", "no row `stat`"),
        ("--only=remote:stat", "choose from read, write"),
        ("--only=past:small", "has no rows"),
        ("--shrink=0", "at least 1"),
        ("--dir=/dev/null", "not a directory"),
    ]:
        with pytest.raises(SystemExit):
            parse_options([argument])
        assert cause in capsys.readouterr().err


def test_errors_and_the_misses_of_strict_parts_fail_the_run() -> None:
    missed = Figure("read", "80%", "≥ 90%", holds=False)
    report = Report()
    report.sections.append(Section("dlio", 1, [missed]))
    assert "| read | 80% | ≥ 90% | MISSED |" in " ".join(report.document().split())
    assert report.problem() is None
    report.sections.append(Section("warm", 1, [missed]))
    assert report.problem() == "these parts miss a target: warm"
    report.sections.append(Section("fuse", 1, [Figure("small", "no mount", has_failed=True)]))
    assert report.problem() == "these parts failed: fuse; see the errors above"

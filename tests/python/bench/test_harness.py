"""The harness reports a failed row and its servers, and frees the memory of its store."""

import contextlib
import json
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.driver import MIB
from bench.harness import Figure, Run, each_row, report
from stores.cluster import Cluster


def start_cluster(run: Run) -> Cluster:
    return run.start(Cluster(run.directory / "cluster"))


def test_a_server_that_died_is_reported(capsys: pytest.CaptureFixture[str]) -> None:
    with contextlib.ExitStack() as cleanup:
        cluster = start_cluster(Run(cleanup))
        assert cluster.process
        os.kill(cluster.process.pid, signal.SIGKILL)
        cluster.process.wait()
        last_line = cluster.output().splitlines()[-1]
    report = capsys.readouterr().err
    assert "died with signal 9" in report and last_line in report
    assert not cluster.directory.exists()


def test_a_failed_row_reports_a_healthy_server(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(ConnectionError), contextlib.ExitStack() as cleanup:
        last_line = start_cluster(Run(cleanup)).output().splitlines()[-1]
        raise ConnectionError
    report = capsys.readouterr().err
    assert "ran until it was stopped" in report and last_line in report


def test_a_successful_row_reports_nothing(capsys: pytest.CaptureFixture[str]) -> None:
    with contextlib.ExitStack() as cleanup:
        start_cluster(Run(cleanup)).restart()
    assert capsys.readouterr().err == ""


def test_a_failed_row_keeps_its_figures_and_fails_the_run_at_the_end(tmp_path: Path) -> None:
    def measure(name: str) -> Iterator[Figure]:
        yield Figure(name, "1 s")
        if name == "first":
            raise OSError("no\nmount")

    with pytest.raises(SystemExit, match="failed: first$"):
        report(each_row(["first", "second"], measure), tmp_path / "figures.json")
    assert [Figure(**fields) for fields in json.loads((tmp_path / "figures.json").read_text())] == [
        Figure("first", "1 s"),
        Figure("first", "OSError: no mount", has_failed=True),
        Figure("second", "1 s"),
    ]


@pytest.mark.skipif(not os.environ.get("GOOSEFS_TEST_MINIO"), reason="MinIO is not installed")
def test_deleted_objects_give_their_memory_back() -> None:
    with contextlib.ExitStack() as cleanup:
        run = Run(cleanup)
        kept = os.urandom(MIB)
        run.bucket.put_many({"kept": kept, "deleted": os.urandom(8 * MIB)})
        run.bucket.delete("deleted")
        run.free_deleted_objects()
        parts = run.bucket.server.directory.rglob("part.*")
        assert sum(part.stat().st_size for part in parts) < 2 * MIB
        assert run.bucket.get("kept") == kept

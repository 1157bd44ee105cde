"""The traces and the reports of the full-cache comparison."""

from pathlib import Path
from xml.etree import ElementTree

import pytest

from bench import catalog
from bench.peers.full import counts
from bench.peers.full.counts import Count, Outcome
from bench.peers.full.traces import FILE_BYTES, QUOTA_FILES, TRACES, DataSets
from bench.peers.publish import publish_full


def outcome(*peers: Count) -> Outcome:
    return Outcome("Epochs", 500, 1000, 500, [Count("GooseFS", "adaptive", 540, 54, 495), *peers])


OUTCOMES = {
    "full-epochs-25": outcome(Count("Alluxio", "LRU", 520), Count("rclone", "LRU", not_run="not installed")),
    "full-epochs-50": outcome(Count("Alluxio", "LRU", 850), Count("Alluxio", "LRFU", 510, 51, 500)),
    "full-loaded": outcome(Count("rclone", "LRU", not_run="not installed")),
}


def test_each_trace_has_the_optimum_that_its_sizes_imply() -> None:
    traces = [build(DataSets("row", QUOTA_FILES)) for build in TRACES.values()]
    shares = [trace.optimum_bytes(QUOTA_FILES * FILE_BYTES) / FILE_BYTES / len(trace.measured) for trace in traces]
    assert shares == pytest.approx([0.5, 0.75, 0.5, 0.2, 2 / 3, 0])


def test_one_name_selects_all_full_cache_rows() -> None:
    assert catalog.select("peers-full") == [catalog.Selection("peers", list(TRACES))]


def test_a_row_is_lost_to_any_policy_that_ran_and_is_ahead_beyond_the_tolerance() -> None:
    [total] = counts.totals(OUTCOMES)
    assert (total.what, total.measured, total.holds) == ("Full-cache rows behind a peer, of 2", "full-epochs-50", False)
    assert counts.table(OUTCOMES).splitlines()[3].endswith("| **51.0% (51 requests, disk 100%)** |")


def test_a_cache_that_exceeds_its_quota_is_shown() -> None:
    oversized = Count("rclone", "LRU", 100, 10, 900)
    assert "disk 180%, below the optimum" in outcome(oversized).describe(oversized)


@pytest.mark.full  # type: ignore[untyped-decorator]
def test_the_table_and_the_plot_are_regenerated_from_saved_results(tmp_path: Path) -> None:
    counts.save(tmp_path / "full.json", OUTCOMES)
    publish_full(tmp_path / "full.json")
    assert (tmp_path / "full.md").read_text() == counts.table(OUTCOMES)
    texts = set(ElementTree.parse(tmp_path / "full.svg").getroot().itertext())
    assert {"Optimum (Belady)", "GooseFS, adaptive", "Alluxio, LRFU"} <= texts
    assert "rclone, LRU" not in texts

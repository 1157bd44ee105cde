"""The statistics and the reports of the comparison with other systems."""

from collections.abc import Callable
from pathlib import Path
from xml.etree import ElementTree

import pytest

from bench.peers import chart, results, summary, warm_up
from bench.peers.comparison import alternate_peers
from bench.peers.publish import publish
from bench.peers.results import Entry, Result, Sample, Statistic


def entry(*seconds: float, calls: int = 1, cpu: float = 1, mebibytes: int = 100, caveat: str = "") -> Entry:
    return Entry([Sample(calls, took, cpu, 0.5, mebibytes << 20, 2 * calls, 0) for took in seconds], caveat)


WRITE = Result(
    "Write",
    {
        "GooseFS": entry(2, 1.8, 2.2),
        "Alluxio": entry(1, cpu=4, mebibytes=500, caveat="does not sync"),
        "JuiceFS": Entry(not_run="not installed"),
        "MinIO": entry(30, calls=10),
    },
    cpu_target=5,
)
READ = Result("Read", {"GooseFS": entry(2), "rclone": entry(1)})
RESULTS = {"write": WRITE, "read": READ}


def test_the_spread_is_half_the_range_relative_to_the_median() -> None:
    assert Statistic.of([4, 12, 8]) == Statistic(8, 0.5)
    assert Statistic.of([0, 0, 1]) == Statistic(0, 0)


def test_rounds_alternate_the_order_of_the_systems() -> None:
    clock = iter(range(6))
    sampler: Callable[[], int] = clock.__next__
    assert results.alternate({"a": sampler, "b": sampler}, 3) == {"a": [0, 3, 4], "b": [1, 2, 5]}


def test_a_warm_up_lasts_until_the_compilers_are_idle_or_the_time_is_over() -> None:
    # The compilers' clock before and after each pass.
    clock = iter([0.0, 900.0, 900.0, 1800.0, 1800.0, 1800.0])
    assert warm_up.until_compiled(lambda: None, clock.__next__, max_seconds=3600) == 0
    assert not list(clock)
    assert warm_up.until_compiled(lambda: None, iter([0.0, 900.0]).__next__, max_seconds=0) > warm_up.IDLE_SHARE


def test_only_peers_with_the_same_guarantee_decide_the_target() -> None:
    targets = [(it.measured, it.holds) for row in RESULTS.values() for it in summary.figures(row) if it.target]
    assert targets == [
        ("1.50× the speed of MinIO", True),
        ("4.0× Alluxio", False),
        ("0.50× the speed of rclone", False),
    ]
    [memory] = summary.memory_figures(RESULTS)
    assert (memory.measured, memory.holds) == ("at most 20.0% of Alluxio's (Write)", True)


def test_a_system_that_runs_alone_has_no_targets() -> None:
    for name in ("GooseFS", "Alluxio"):
        assert [figure.target for figure in summary.figures(Result("Read", {name: entry(1)}, 3))] == [""]


def test_the_table_shows_losses_caveats_and_peers_that_did_not_run() -> None:
    lines = summary.table(RESULTS).splitlines()
    write, read = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines[2:4])
    assert write == ["Write", "2 s", "1 s<sup>a</sup>", "not run<sup>b</sup>", "3 s", "", "1.50×"]
    assert read[-1] == "**0.50×**"
    assert "JuiceFS, embedded" in lines[0]
    assert lines[-2:] == ["- <sup>a</sup> Does not sync.", "- <sup>b</sup> Not run: not installed."]


def test_a_difference_is_noise_if_it_is_tiny_or_if_it_is_small_and_the_rounds_overlap() -> None:
    def cells(**peers: Entry) -> str:
        return summary.table({"": Result("", {"GooseFS": entry(9.9, 10, 11), **peers})}).splitlines()[2]

    assert cells(a=entry(9.7)).endswith("| ≈9.7 s | ≈0.97× |")
    assert cells(a=entry(8, 8, 10)).endswith("| ≈8 s | ≈0.80× |")
    assert cells(a=entry(8, 8, 9)).endswith("| 8 s | **0.80×** |")
    assert cells(a=entry(5, 5, 10)).endswith("| 5 s | **0.50×** |")
    assert cells(a=entry(8, 8, 10), b=entry(9)).endswith("**0.80×** |"), "a noisy peer does not hide a steady one"


def test_a_jvm_that_compiles_during_its_samples_is_reported() -> None:
    compiling = Entry([Sample(1, 4, 1, 1, 1, 0, 0, compiler_seconds=1)])
    rows = RESULTS | {"stat": Result("Stat", {"GooseFS": entry(1), "Alluxio": compiling})}
    assert "| Stat | 1 s | 4 s† |" in summary.table(rows)
    lost, cold, _ = summary.totals(rows)
    assert (lost.measured, cold.measured, cold.holds) == ("read", "stat", False)


def test_a_row_may_use_the_warm_up_time_that_others_left() -> None:
    budget, allowed = warm_up.Budget(10), []
    for used in (30, 25, 2, 0):
        allowed.append(budget.next_row())
        budget.spend(used)
    assert allowed == [30, 20, 10, 18]


def test_a_peer_that_fails_drops_out_but_our_failure_is_an_error() -> None:
    not_run: dict[str, str] = {}
    assert alternate_peers({"GooseFS": [1, 2, 3].pop, "MinIO": [4].pop}, 3, not_run) == {"GooseFS": [3, 2, 1]}
    assert not_run == {"MinIO": "pop from empty list"}
    with pytest.raises(IndexError):
        alternate_peers({"GooseFS": [1].pop}, 2, {})


def test_the_chart_has_a_point_for_each_peer_that_ran() -> None:
    assert chart.points(RESULTS) == [
        chart.Point(0, "Alluxio", 0.5, is_equal=False),
        chart.Point(0, "MinIO", 1.5, is_equal=True),
        chart.Point(1, "rclone", 0.5, is_equal=True),
    ]


def test_saved_results_load_unchanged(tmp_path: Path) -> None:
    results.save(tmp_path / "peers.json", RESULTS)
    assert results.load(tmp_path / "peers.json") == RESULTS


@pytest.mark.full  # type: ignore[untyped-decorator]
def test_the_table_and_the_chart_are_regenerated_from_saved_results(tmp_path: Path) -> None:
    results.save(tmp_path / "peers.json", RESULTS)
    publish(tmp_path / "peers.json")
    assert (tmp_path / "peers.md").read_text() == summary.table(RESULTS)
    assert {"Write", "Read"} <= set(ElementTree.parse(tmp_path / "peers.svg").getroot().itertext())

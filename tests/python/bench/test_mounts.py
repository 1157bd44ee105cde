"""The part `mounts` judges medians, and tells a peer's failure from ours."""

from bench.mounts.figures import Result, Sample, Target, figures


def rounds(*seconds: float) -> Result:
    return Result([Sample(it, it + 1, 10) for it in seconds])


def test_a_target_judges_the_median_ratio_of_the_rounds() -> None:
    results = {"cp": {"goosefs": rounds(1, 6, 2), "s3fs": rounds(2, 4, 8)}}
    ours, _, met, missed = figures(results, [Target("cp", "s3fs", 0.5), Target("cp", "s3fs", 0.4)])
    assert ours.measured == "2.00 s (1.00 s to 6.00 s); stored after 3.00 s (2.00 s to 7.00 s); requests: 10"
    assert met.measured == "0.50× (0.25× to 1.50×)" and met.holds and not missed.holds


def test_only_our_errors_fail_the_run() -> None:
    results = {"mv": dict.fromkeys(["goosefs", "goosefs-1min", "s3fs"], Result([Sample(1, 1, 1)], ["no renames"]))}
    *steps, target = figures(results, [Target("mv", "s3fs", 1)])
    assert steps[0].measured == "fails in 1 of 2 rounds: no renames"
    assert [step.has_failed for step in steps] == [True, True, False]
    assert target.measured.startswith("not compared") and not target.target

"""Whatever boto3 finishes on a store with random quirks, `goosefs mount` finishes with the same result.

GOOSEFS_TEST_SEED replays one seed. GOOSEFS_TEST_QUIRKS, a list with commas, replaces its quirks to narrow a fault down.
"""

import os

import pytest

from conftest import rounds
from fuse.mount import why_unavailable
from stores.generator.catalogue import QUIRKS, SEEDS_PER_DEAL, quirks_of
from stores.generator.comparison import compare
from stores.generator.scale import REAL, SCALED

# In this deal, no quirk keeps the requests from another one.
SCALED_SEEDS = range(23404, 23404 + SEEDS_PER_DEAL)
# A seed takes minutes, so it stands for many rounds of another random test.
ROUNDS_PER_SEED = 10
REAL_SEEDS = range(max(SEEDS_PER_DEAL, rounds(0) // ROUNDS_PER_SEED))
# A run in which boto3 finishes fewer operations proves too little.
COMPARED_OPERATIONS_MIN = 8


def chosen(seeds):
    return [int(os.environ["GOOSEFS_TEST_SEED"])] if "GOOSEFS_TEST_SEED" in os.environ else seeds


@pytest.fixture
def check(minio_server, tmp_path, request):
    if reason := why_unavailable():
        pytest.skip(reason)

    def run(seed, scale, names=None):
        quirks = quirks_of(seed)
        if names := names or os.environ.get("GOOSEFS_TEST_QUIRKS"):
            quirks = [quirk for quirk in QUIRKS if quirk.name in names.split(",")]
            assert len(quirks) == len(names.split(",")), f"unknown quirk among {names}"
        heading = f"seed {seed} with {','.join(quirk.name for quirk in quirks)}"
        replay = f"replay: GOOSEFS_TEST_SEED={seed} ./x test --full {request.node.originalname}"
        print(heading, replay, sep="\n")
        report = compare(minio_server, tmp_path / "home", seed, quirks, scale)
        if report.faults:
            pytest.fail("\n".join([heading, *report.faults, replay]), pytrace=False)
        assert len(report.compared) >= COMPARED_OPERATIONS_MIN
        return report

    return run


def test_the_scaled_seeds_have_every_quirk():
    assert {quirk for seed in SCALED_SEEDS for quirk in quirks_of(seed)} == set(QUIRKS)


@pytest.mark.parametrize("seed", chosen(SCALED_SEEDS))
def test_a_mount_matches_boto3_with_small_files_and_short_delays(check, seed):
    report = check(seed, SCALED)
    if seed in SCALED_SEEDS:
        assert not report.idle_quirks, "these quirks have met no request; choose another deal"


def test_a_mount_lists_and_renames_many_pages_of_an_old_store(check):
    check(0, SCALED, "list_version_1,short_pages,no_etags")


@pytest.mark.full
@pytest.mark.parametrize("seed", chosen(REAL_SEEDS))
def test_a_mount_matches_boto3_at_the_real_sizes_and_delays(check, seed):
    check(seed, REAL)

"""Random programs get the same responses from the gateway as from its bucket."""

import pytest

from conftest import rounds
from s3.programs import Program

pytestmark = [pytest.mark.shared_cluster, pytest.mark.minio]

QUICK_SEED = 0
QUICK_STEPS = 20
STEPS = 120
SEEDS_MAX = 20
# The duration expires while the program runs, and is no longer than its wait after an outside change.
FRESHNESSES = ["default", "strict", "1s"]


def findings(cluster, connect, bucket, seed, step_count):
    program = Program(cluster, connect(cluster), bucket, seed)
    program.run(step_count)
    return program.findings


def test_a_short_program_gets_the_responses_of_the_bucket(cluster, connect, bucket):
    assert findings(cluster, connect, bucket, QUICK_SEED, QUICK_STEPS) == []


@pytest.mark.full
@pytest.mark.parametrize("round_index", range(min(rounds(1), SEEDS_MAX)))
@pytest.mark.parametrize("freshness", FRESHNESSES)
def test_a_long_program_gets_the_responses_of_the_bucket(start_cluster, connect, bucket, freshness, round_index):
    cluster = start_cluster(flags=["--freshness", freshness])
    seed = 1 + round_index * len(FRESHNESSES) + FRESHNESSES.index(freshness)
    assert findings(cluster, connect, bucket, seed, STEPS) == []


def test_the_short_program_finds_the_mixed_versions_of_release_0_5(start_cluster, connect, bucket, fifth_binary):
    found = findings(start_cluster(binary=fifth_binary), connect, bucket, QUICK_SEED, QUICK_STEPS)
    assert any(finding.mixes_versions for finding in found), found

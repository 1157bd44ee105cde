"""s3fs and the local file system judge random calls."""

import pytest

from conftest import rounds
from package import scenarios
from package.programs.judge import DIFFERENCES
from package.staging import CHECKOUT

pytestmark = pytest.mark.shared_cluster


@pytest.mark.full
@pytest.mark.parametrize("seed", range(2))
def test_random_calls_have_the_results_of_s3fs(s3_python, s3_variables, cluster, bucket, tmp_path, seed):
    cluster.cli("ns", "setPolicy", "--freshness", ["1h", "default"][seed % 2], "data")
    scenarios.run(
        "judge.compare",
        bucket.name,
        tmp_path / "tree",
        seed,
        max(120, rounds(1)),
        python=s3_python,
        environment=s3_variables,
    )


def test_the_manual_lists_the_differences():
    assert "".join(f"- {line}\n" for line in DIFFERENCES) in (CHECKOUT / "docs/reference/python.md").read_text()

"""The same random program runs with and without acceleration, which must change neither its results nor its bucket."""

import io
from pathlib import Path

import pyarrow.parquet
import pytest

from conftest import rounds
from package import scenarios
from stores.s3 import Bucket

pytestmark = pytest.mark.shared_cluster
PROGRAM = Path(__file__).with_name("programs") / "differential.py"
STEPS = 150
SEEDS_MAX = 20
FILES = ["one.parquet", "k=a b/ü.parquet", "flat/part.0.parquet", "flat/extra.parquet", "by_day/day=a/0.parquet"]
FRESHNESSES = ["default", "strict", "1h", "never"]


@pytest.mark.full
@pytest.mark.parametrize("round_index", range(min(rounds(1), SEEDS_MAX)))
@pytest.mark.parametrize("freshness", FRESHNESSES)
def test_results_errors_and_buckets_equal_those_without_acceleration(
    frames_python, s3_variables, cluster, bucket, proxy, freshness, round_index
):
    cluster.cli("ns", "setPolicy", "--freshness", freshness, "data")
    seed = round_index * len(FRESHNESSES) + FRESHNESSES.index(freshness)
    # A duration allows s3fs to miss a write by another client.
    flags = ["outside"] if freshness in ("default", "strict") else []
    content = io.BytesIO()
    pyarrow.parquet.write_table(pyarrow.table({"n": [0.25, 0.75]}), content)

    def run(target: Bucket, launcher: list[str], *own_flags: str) -> list[str]:
        target.put_many(dict.fromkeys(FILES, content.getvalue()))
        command = [frames_python, *launcher, PROGRAM, target.name, str(seed), str(STEPS), *flags, *own_flags]
        with scenarios.launch(command, s3_variables) as process:
            return scenarios.finish(process).splitlines()

    def count_gets(target: Bucket) -> int:
        return len(proxy.requests("GetObject", where=lambda request: request.bucket == target.name))

    plain = Bucket(bucket.server)
    expected = run(plain, [])
    assert run(bucket, ["-m", "goosefs_io", "run"], "accelerated") == expected
    assert bucket.keys() == plain.keys()
    assert bucket.contents() == plain.contents()
    assert sum(line.endswith("Error") for line in expected) < STEPS / 2, "too few steps succeeded"
    assert count_gets(bucket) < count_gets(plain), "the cache served nothing"

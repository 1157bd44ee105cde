"""Data frame libraries, PyTorch and the manual's examples. The programs check their results."""

import getpass
import re

import pytest

from package import scenarios
from package.staging import CHECKOUT
from s3.gateway import Endpoint, local_port

pytestmark = pytest.mark.full


@pytest.mark.parametrize(
    "function",
    [
        "frames.with_pandas",
        "frames.with_pyarrow",
        "frames.with_duckdb",
        "frames.with_datasets",
        "training.shard_and_batch",
        "training.two_ranks",
        "training.save_without_closing",
        "frameworks.lose_no_samples",
    ],
)
def test_a_library_reads_what_it_wrote(data_python, local, fs, url, tmp_path, function):
    environment = {"HF_HOME": str(tmp_path), "GOOSEFS_MASTER_ADDR": local.address}
    scenarios.run(function, url, python=data_python, environment=environment)
    assert fs.du(url) > 0


def test_libraries_keep_their_s3_paths_and_outlive_the_cache(
    data_python, s3_variables, cluster, bucket, proxy, tmp_path
):
    options = {"python": data_python, "environment": s3_variables | {"HF_HOME": str(tmp_path)}}
    with scenarios.start("unchanged.read_in_phases", f"s3://{bucket.name}", **options) as process:
        assert process.stdout.readline() == "cold\n"
        proxy.clear()
        print(file=process.stdin, flush=True)
        assert process.stdout.readline() == "warm\n"
        assert proxy.requests("GetObject", where=lambda request: request.status != 404) == []
        print(file=process.stdin, flush=True)
        assert process.stdout.readline() == "in an epoch\n"
        cluster.kill()
        scenarios.finish(process)


def test_the_examples_in_the_manual_run(data_python, s3_variables, cluster, bucket, tmp_path):
    blocks = re.findall(r"^```python\n(.*?)^```", (CHECKOUT / "docs/use/python.md").read_text(), re.M | re.S)
    gateway = Endpoint.create_key(cluster.cli, local_port(cluster), getpass.getuser())
    values = {
        "m1:9200": cluster.address,
        "s3://lake": f"s3://{bucket.name}",
        "http://gateway:9211": gateway.url,
        "GATEWAY_KEY": gateway.key_id,
        "GATEWAY_SECRET": gateway.secret,
    }
    code = "\n".join(blocks)
    assert all(example in code for example in values)
    script = tmp_path / "manual.py"
    script.write_text(re.sub("|".join(values), lambda match: values[match[0]], code))
    scenarios.run("runpy.run_path", script, python=data_python, environment=s3_variables | {"HF_HOME": str(tmp_path)})
    assert "checkpoint/.metadata" in bucket.keys()

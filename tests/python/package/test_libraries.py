"""Data frame libraries, PyTorch and the manual's examples. The programs check their results."""

import re

import pytest

from package import scenarios
from package.staging import CHECKOUT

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
    ],
)
def test_a_library_reads_what_it_wrote(data_python, local, fs, url, tmp_path, function):
    environment = {"HF_HOME": str(tmp_path), "GOOSEFS_MASTER_ADDR": local.address}
    scenarios.run(function, url, python=data_python, environment=environment)
    assert fs.du(url) > 0


def test_the_examples_in_the_manual_run(data_python, local, fs, url, root, tmp_path):
    blocks = re.findall(r"^```python\n(.*?)^```", (CHECKOUT / "docs/python.md").read_text(), re.M | re.S)
    script = tmp_path / "manual.py"
    script.write_text("\n".join(blocks).replace("m1:9200", local.address).replace("/data/", f"{root}/"))
    environment = {"HF_HOME": str(tmp_path), "GOOSEFS_MASTER_ADDR": local.address}
    scenarios.run("runpy.run_path", script, python=data_python, environment=environment)
    assert fs.isfile(f"{url}/checkpoint/.metadata")

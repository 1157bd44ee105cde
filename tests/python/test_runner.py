"""The commands of `./x` that answer without a build, and the measurement of CPU time."""

import subprocess
import sys

import pytest

import cpu_time
from prerequisites import X, prepare


def test_shards_are_listed_by_name():
    names = subprocess.check_output([X, "test", "--list-shards"], text=True).splitlines()
    assert {"rust", "s3", "kubernetes-csi"} <= set(names)
    assert len(names) == (X.parent / "tests/shards.toml").read_text().count("\npaths = ")


@pytest.mark.parametrize("arguments", [["--shard", "rus"], ["--shard", "rust", "--shard=rus"]])
def test_an_unknown_shard_is_named(arguments):
    done = subprocess.run([X, "test", *arguments], capture_output=True, text=True)
    assert done.returncode == 1 and "no shard named 'rus'" in done.stderr


def test_a_failed_preparation_fails_the_test():
    with pytest.raises((pytest.fail.Exception, pytest.skip.Exception), match="no prerequisite named") as raised:
        prepare("nothing")
    assert raised.type is pytest.fail.Exception


def test_the_cpu_time_of_a_server_counts_while_it_runs_and_after_it_exits():
    program = "import sys, time\nwhile time.process_time() < 0.3: pass\nprint(flush=True)\nsys.stdin.read()"
    before_ms = cpu_time.used_ms()
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        server.stdout.readline()
        assert cpu_time.used_ms() - before_ms >= 250
    assert cpu_time.used_ms() - before_ms >= 250

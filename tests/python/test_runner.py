"""The commands of `./x` that answer without a build."""

import subprocess

import pytest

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

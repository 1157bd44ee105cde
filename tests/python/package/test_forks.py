"""Forks of a process that is using the package. The programs check what the children see."""

import pytest

from package import scenarios


def test_children_work_while_the_parent_reads_in_threads(fs, url, any_python):
    scenarios.run("forks.while_threads_read", url, python=any_python)
    assert fs.read_many(fs.ls(f"{url}/children")) == [b"0", b"1", b"2", b"3"]


def test_a_child_cannot_write_commit_or_abort_its_parents_file(fs, url):
    scenarios.run("forks.while_writing", url)
    assert fs.cat(f"{url}/file") == b"a" * (5 << 20) + b"b"


@pytest.mark.parametrize("copy", ["memory", "file"])
def test_descendants_outlive_their_parents_and_keep_the_open_version(url, copy):
    assert scenarios.run("forks.after_parents_exit", url, copy) == "old new"

"""Delta Lake writers on each access path take turns with a direct writer, which also checks the result."""

import pytest

from engines.rows import MORE, ROWS, stored_ids

pytestmark = [pytest.mark.full, pytest.mark.minio]

LAST = [(6, "wed")]


def test_a_delta_append_keeps_a_direct_commit(inside, outside):
    outside.append(ROWS)
    assert inside.rows() == ROWS
    outside.append(MORE)
    inside.append(LAST)
    assert outside.rows() == ROWS + MORE + LAST
    assert inside.rows() == ROWS + MORE + LAST


def test_a_delta_reader_finds_the_files_of_a_direct_commit(inside, outside, cluster):
    outside.append(ROWS)
    cluster.cli("fs", "distributedLoad", "/data/t")
    # One file goes into a listed partition, and one into a new partition.
    outside.append(MORE)
    assert inside.rows() == ROWS + MORE


def test_a_delta_vacuum_keeps_the_files_of_a_direct_commit(inside, outside, bucket):
    outside.append(ROWS)
    assert inside.rows() == ROWS
    outside.overwrite(MORE)
    inside.vacuum()
    assert stored_ids(bucket, "t/day=") == [number for number, _ in MORE]
    assert outside.rows() == MORE


def test_a_delta_append_continues_the_log_of_a_recreated_table(inside, outside, bucket):
    outside.append(ROWS[:1])
    inside.append(ROWS[1:])
    assert inside.rows() == ROWS
    for key in bucket.keys("t/"):
        bucket.delete(key)
    # The new log is shorter, and its first commit has the name of a cached file.
    outside.append(MORE)
    inside.append(LAST)
    assert outside.rows() == MORE + LAST
    assert inside.rows() == MORE + LAST

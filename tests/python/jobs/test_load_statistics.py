"""Loads fill the cache without counting as reads."""

import json

from conftest import eventually
from jobs.conftest import run_job


def test_loads_are_not_reads_in_the_hit_ratio_estimates(cluster, bucket):
    keys = [f"{directory}/{number}" for directory in ["job", "command"] for number in range(10)]
    bucket.put_many(dict.fromkeys(keys, b"x" * 1000))

    def report():
        return json.loads(cluster.cli("fsadmin", "report", "cache", "--json"))

    run_job(cluster, "fs", "distributedLoad", "/data/job")
    cluster.cli("fs", "load", "/data/command")
    assert report()["reads"] == 0

    cluster.cli("fs", "cat", *(f"/data/{key}" for key in keys))
    # The advisor counts a read only after the next one.
    eventually(lambda: report()["reads"] >= len(keys) - 2, what="the reads")
    counted = report()
    assert counted["reads"] <= len(keys)
    assert {counted["hits"], *counted["hitsByCapacityPercent"].values()} == {0}, "the store has sent every byte once"

    cluster.cli("fs", "cat", *(f"/data/{key}" for key in keys))
    eventually(lambda: (counted := report())["readBytes"] == 2 * counted["hitBytes"], what="hits in the second pass")

"""A quirk that one worker learns reaches the other servers, and outlasts all of them."""

import goosefs

from conftest import eventually
from fleet.conftest import SECONDS, write_files
from stores import quirks


def test_one_refusal_teaches_every_worker_and_the_next_leader(start_fleet, bucket, proxy):
    fleet = start_fleet(1)
    refusals = quirks.refuse_conditions(proxy)

    def persist(name):
        files = write_files(fleet.client(), f"/data/{name}", goosefs.WriteType.MustCache, count=1)
        fleet.run("fs", "persist", *files)
        assert [bucket.get(f"{name}0")] == list(files.values())

    def is_recorded():
        return "creating a small file can overwrite" in fleet.run("fsadmin", "doctor", "capabilities")

    persist("first")
    eventually(is_recorded, SECONDS, "the mount to record the quirk")
    fleet.stop_worker(0)
    fleet.fail_over()
    fleet.start_workers(1)
    persist("second")
    assert len(refusals.requests) == 1

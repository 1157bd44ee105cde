"""Workers and clients have zones, but share one cache."""

import pytest

from launcher import eventually
from zones.conftest import MIB, UNPERSISTED, check, fetched_bytes, put_files, write


@pytest.mark.full
def test_reads_prefer_a_near_copy_and_reports_agree_with_the_links(start_region):
    region = start_region({"goosefs.master.savings.price.cross.zone": 1024})
    a, b, c = region.zones
    files = put_files(region, "set", 4, 4 * MIB)
    a.run("fs", "distributedLoad", "--zone", "a", "--zone", "b", "/data/set")
    before = region.crossed_bytes()
    for zone in region.zones:
        check(zone, files)
    assert fetched_bytes(c, "set") == 0
    # Two of the three copies are in other zones.
    write(b, "durable", 4 * MIB, *UNPERSISTED, "-Dgoosefs.user.file.replication.durable=3")
    on_links = region.crossed_bytes() - before

    eventually(lambda: a.report("zones")["crossZone"]["bytes"] >= 24 * MIB)
    # A slow read is hedged, also across zones, so some bytes may cross twice.
    assert 24 * MIB <= on_links < 40 * MIB
    savings = a.report("savings")
    crossed = savings["crossZone"]
    assert crossed["bytes"] < 40 * MIB and crossed["cost"] == crossed["bytes"] / MIB
    total = savings["total"]["estimate"]["saved"]
    assert total < -23 and total == pytest.approx(sum(row["estimate"]["saved"] for row in savings["namespaces"]))
    assert b"Crossed Zones: " in a.run("fsadmin", "report", "savings")
    assert {row["name"]: len(row["workers"]) for row in a.report("zones")["zones"]} == {"a": 2, "b": 2, "c": 2}

    for address in ("10.0.0.1:9202", "10.0.1.1:9202"):
        a.run("fsadmin", "journal", "quorum", "elect", "-address", address)
    assert a.report("zones")["crossZone"]["bytes"] >= crossed["bytes"]

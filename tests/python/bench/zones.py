"""The share of warm reads that crosses three zones, by the counters of the links between their network namespaces.

The counters include packet headers, metadata calls, heartbeats and Raft. A client in each zone reads all files.
"""

import functools
import random
from collections.abc import Iterator

from bench import harness
from bench.harness import Figure, Run
from zones.region import CACHE_PER_ZONE, Region, why_unavailable

FILES = 64
FILE_BYTES = 4 << 20
SHARE_TARGET = 0.01


def measure(run: Run, *, caches_per_zone: bool) -> Iterator[Figure]:
    what = f"warm bytes that cross zones, {'with a cache in each zone' if caches_per_zone else 'with one shared cache'}"
    if reason := why_unavailable():
        yield Figure(what, f"skipped: {reason}")
        return
    files = {f"set/{n}": random.Random(n).randbytes(FILE_BYTES) for n in range(run.scaled(FILES))}
    run.bucket.put_many(files)
    expected = b"".join(files.values())
    region = Region(run.cleanup, run.directory, run.bucket, CACHE_PER_ZONE if caches_per_zone else {})

    def read_everywhere() -> None:
        for zone in region.zones:
            assert zone.run("fs", "cat", *(f"/data/{key}" for key in files)) == expected

    read_everywhere()
    for zone in region.zones:
        zone.store.clear()
    before = region.crossed_bytes()
    for _ in range(run.rounds):
        read_everywhere()
    share = (region.crossed_bytes() - before) / (run.rounds * len(region.zones) * len(expected))
    assert not any(zone.store.requests("GetObject", "set/*") for zone in region.zones), "the reads were not warm"
    if caches_per_zone:
        yield Figure(what, f"{share:.2%}", f"≤ {SHARE_TARGET:.0%}", share <= SHARE_TARGET)
    else:
        yield Figure(what, f"{share:.2%}")


if __name__ == "__main__":
    harness.main(
        {
            "per-zone": functools.partial(measure, caches_per_zone=True),
            "shared": functools.partial(measure, caches_per_zone=False),
        }
    )

"""The cost of counting reads by directory and user: warm small reads with and without it, in turns.

Both clusters run the same binary, and differ in goosefs.worker.activity.enabled. The cost is the CPU time of the
servers and the client. Reads go through the worker, because a short-circuit read is counted only once per lease.
"""

import statistics
from collections.abc import Callable, Iterator

from bench.driver import MIB, Driver
from bench.harness import Figure, Run, main
from bench.security import Side
from stores.cluster import Cluster

READ_BYTES = 4096
LARGE_FILE_BYTES = 16 * MIB
# Many short turns cancel the drift of a shared machine.
TURNS_PER_ROUND = 7
COST_MAX = 1.03


def start(run: Run, name: str, *, is_counted: bool) -> Side:
    cluster = run.start(Cluster(run.directory / name, {"goosefs.worker.activity.enabled": str(is_counted).lower()}))
    environment = {"GOOSEFS_USER_SHORT_CIRCUIT_ENABLED": "false"}
    driver = Driver.start(f"gfs://{cluster.address}", run.directory, "--write-type=MUST_CACHE", environment=environment)
    run.cleanup.callback(driver.close)
    return Side(cluster, driver)


def cpu_cost(side: Side, work: Callable[[Driver], float]) -> float:
    before = side.cpu_seconds()
    work(side.driver)
    return side.cpu_seconds() - before


def small_reads(run: Run) -> Iterator[Figure]:
    sides = [start(run, "counted", is_counted=True), start(run, "uncounted", is_counted=False)]
    files = run.scaled(1_000)
    for side in sides:
        for directory, count, size in [("/lake/images/train", files, READ_BYTES), ("/lake/index", 1, LARGE_FILE_BYTES)]:
            side.driver.run("mkdir", directory)
            side.driver.run("write", directory, count, size, in_flight=16)

    def whole_files(driver: Driver) -> float:
        return driver.run("read", "/lake/images/train", files, READ_BYTES, calls=5 * files, in_flight=16)

    def ranges(driver: Driver) -> float:
        return driver.run("random", "/lake/index", 1, LARGE_FILE_BYTES, calls=15 * files, in_flight=16, size=READ_BYTES)

    for what, work in {"files": whole_files, "ranges": ranges}.items():
        ratios = []
        for turn in range(run.rounds * TURNS_PER_ROUND + 1):
            costs = {side: cpu_cost(side, work) for side in (sides if turn % 2 else sides[::-1])}
            ratios.append(costs[sides[0]] / costs[sides[1]])
        # The first turn warms up.
        ratio = statistics.median(ratios[1:])
        label = f"warm 4 KiB {what}: CPU time with accounting, against without"
        yield Figure(label, f"{ratio:.1%}", f"≤ {COST_MAX:.0%}", ratio <= COST_MAX)


if __name__ == "__main__":
    main({"small-reads": small_reads})

"""The cost of TLS and authentication: the native client on a secured and an unsecured cluster, in turns.

TLS reads cannot use `sendfile`, so they pay for extra copies as well as for encryption.
"""

import contextlib
import dataclasses
import statistics
from collections.abc import Callable, Iterator

from bench.driver import MIB, Driver, cpu_seconds
from bench.harness import Figure, Run, main
from security.clusters import SecuredCluster
from stores.cluster import Cluster

SETTINGS = {"goosefs.master.audit.logging.enabled": "false", "goosefs.worker.tieredstore.level0.dirs.quota": "2GB"}
FILES, FILE_BYTES = 4, 64 * MIB


@dataclasses.dataclass(frozen=True)
class Side:
    """A cluster and its client."""

    cluster: Cluster
    driver: Driver

    def cpu_seconds(self) -> float:
        assert self.cluster.process
        return cpu_seconds([self.cluster.process.pid, self.driver.pid])


def start(run: Run, *, short_circuit: bool) -> list[Side]:
    """Returns the unsecured side and the secured one."""
    sides = []
    for kind in (Cluster, SecuredCluster):
        directory = run.directory / kind.__name__
        directory.mkdir()
        cluster = run.cleanup.enter_context(contextlib.closing(kind(directory, SETTINGS))).start()
        environment = {"GOOSEFS_USER_SHORT_CIRCUIT_ENABLED": str(short_circuit).lower()}
        if kind is SecuredCluster:
            environment["GOOSEFS_CONFIG_FILE"] = str(cluster.directory / "admin-site.properties")
        driver = Driver.start(f"gfs://{cluster.address}", directory, "--write-type=MUST_CACHE", environment=environment)
        run.cleanup.callback(driver.close)
        driver.run("mkdir", "/files")
        sides.append(Side(cluster, driver))
    return sides


def compare(
    run: Run, sides: list[Side], what: str, rate: Callable[[Side], float], target: float = 0
) -> Iterator[Figure]:
    """Compares the medians of `rate`, after one round of warm-up."""
    rounds = [[rate(side) for side in sides] for _ in range(run.rounds + 1)][1:]
    plain, secured = (statistics.median(rates) for rates in zip(*rounds, strict=True))
    yield Figure(f"{what}, unsecured", f"{plain:,.0f}")
    yield Figure(f"{what}, secured", f"{secured:,.0f}")
    share = secured / plain
    yield Figure(f"{what}, secured share", f"{share:.0%}", f"≥ {target:.0%}" if target else "", share >= target)


def reads(run: Run, *, short_circuit: bool) -> Iterator[Figure]:
    sides, calls = start(run, short_circuit=short_circuit), run.scaled(32)
    megabytes = calls * FILE_BYTES / 1e6
    for side in sides:
        side.driver.run("write", "/files", FILES, FILE_BYTES)

    def per_second(side: Side) -> float:
        return megabytes / side.driver.run("read", "/files", FILES, FILE_BYTES, calls=calls)

    def per_cpu_second(side: Side) -> float:
        before = side.cpu_seconds()
        per_second(side)
        return megabytes / (side.cpu_seconds() - before)

    if short_circuit:
        yield from compare(run, sides, "short-circuit read, MB/s", per_second, 0.85)
    else:
        yield from compare(run, sides, "warm TCP read, MB/s", per_second)
        yield from compare(run, sides, "warm TCP read, MB per CPU-second of both ends", per_cpu_second, 0.5)


def metadata(run: Run) -> Iterator[Figure]:
    sides, files = start(run, short_circuit=True), run.scaled(1000)
    for side in sides:
        side.driver.run("write", "/files", files, in_flight=64)

    def status(calls: int, in_flight: int) -> Callable[[Side], float]:
        return lambda side: calls / side.driver.run("stat", "/files", files, calls=calls, in_flight=in_flight)

    yield from compare(run, sides, "status calls per second, serial", status(run.scaled(20_000), 1), 0.85)
    yield from compare(run, sides, "status calls per second, 64 in flight", status(run.scaled(100_000), 64), 0.85)


if __name__ == "__main__":
    main(
        {
            "tcp": lambda run: reads(run, short_circuit=False),
            "short-circuit": lambda run: reads(run, short_circuit=True),
            "metadata": metadata,
        }
    )

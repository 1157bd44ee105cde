"""The cost of TLS and authentication: the native client on a secured and an unsecured cluster, in turns.

TLS reads cannot use `sendfile`, so they pay for extra copies as well as for encryption.

The `acls` row compares status calls with and without ACLs, by an ordinary user on an unsecured cluster. If
GOOSEFS_BENCH_BASELINE names another `goosefs` binary, it also compares the calls without ACLs to that binary's. The
`audit-log` row compares the same calls with and without the audit log.
"""

import contextlib
import dataclasses
import os
import statistics
from collections.abc import Callable, Iterator

from bench.driver import MIB, Driver, cpu_seconds
from bench.harness import Figure, Run, main
from conftest import eventually
from security.clusters import SecuredCluster
from stores.cluster import Cluster

SETTINGS = {"goosefs.master.audit.logging.enabled": "false", "goosefs.worker.tieredstore.level0.dirs.quota": "2GB"}
FILES, FILE_BYTES = 4, 64 * MIB
# With the owner, the owning group, the mask and others, an ACL has ten entries. The reader matches none of these.
NAMED_ENTRIES = "user:u1:r-x,user:u2:r-x,user:u3:r-x,group:g1:r-x,group:g2:r-x,group:g3:r-x"
DIRECTORIES = ["/", "/team", "/team/table", "/team/table/day"]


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
        cluster = run.start(kind(directory, SETTINGS))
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


def start_reader(
    run: Run, name: str, files: int, binary: str | None = None, settings: dict[str, str] = SETTINGS
) -> Side:
    """Returns a cluster with files in the deepest of `DIRECTORIES`, and a client that owns none of them."""
    directory = run.directory / name
    directory.mkdir()
    cluster = run.start(Cluster(directory, settings, binary=binary))
    target = f"gfs://{cluster.address}"
    with contextlib.closing(Driver.start(target, directory, "--write-type=MUST_CACHE")) as writer:
        cluster.cli("fs", "mkdir", DIRECTORIES[-1])
        writer.run("write", DIRECTORIES[-1], files, in_flight=64)
    reader = Driver.start(target, directory, environment={"GOOSEFS_AUTH_USERNAME": "nobody"})
    run.cleanup.callback(reader.close)
    return Side(cluster, reader)


def status_rates(run: Run, sides: dict[str, Side], files: int) -> dict[str, float]:
    """Returns the median calls per second of each result of `start_reader`."""
    calls = run.scaled(100_000)
    samples: dict[str, list[float]] = {name: [] for name in sides}
    for _ in range(run.rounds + 1):
        for name, side in sides.items():
            samples[name].append(calls / side.driver.run("stat", DIRECTORIES[-1], files, calls=calls, in_flight=64))
    # The first round warms up.
    return {name: statistics.median(values[1:]) for name, values in samples.items()}


def acls(run: Run) -> Iterator[Figure]:
    files = run.scaled(1000)
    sides = {name: start_reader(run, name, files) for name in ("plain", "acls")}
    if baseline := os.environ.get("GOOSEFS_BENCH_BASELINE"):
        sides["baseline"] = start_reader(run, "baseline", files, baseline)
    for directory in DIRECTORIES:
        sides["acls"].cluster.cli("fs", "setfacl", "-m", NAMED_ENTRIES, directory)
    rates = status_rates(run, sides, files)

    def figure(what: str, name: str, reference: str, target: float) -> Figure:
        share = rates[name] / rates[reference]
        measured = f"{rates[name]:,.0f} against {rates[reference]:,.0f}: {share:.0%}"
        return Figure(f"status calls per second, 64 in flight, {what}", measured, f"≥ {target:.0%}", share >= target)

    yield figure("with a ten-entry ACL on each directory", "acls", "plain", 0.9)
    if baseline:
        yield figure("without ACLs, against the baseline binary", "plain", "baseline", 1)


def audit_log(run: Run) -> Iterator[Figure]:
    files = run.scaled(1000)
    log = run.directory / "audit.log"
    settings = SETTINGS | {
        "goosefs.master.audit.logging.enabled": "true",
        "goosefs.master.audit.logging.file": str(log),
    }
    sides = {"off": start_reader(run, "off", files), "on": start_reader(run, "on", files, settings=settings)}
    rates = status_rates(run, sides, files)
    eventually(lambda: any("nobody" in file.read_text() for file in log.parent.glob("audit*")), what="audit records")
    share = rates["on"] / rates["off"]
    measured = f"{rates['on']:,.0f} against {rates['off']:,.0f}: {share:.0%}"
    yield Figure("status calls per second, 64 in flight, with the audit log", measured, "≥ 90%", share >= 0.9)


if __name__ == "__main__":
    main(
        {
            "tcp": lambda run: reads(run, short_circuit=False),
            "short-circuit": lambda run: reads(run, short_circuit=True),
            "metadata": metadata,
            "acls": acls,
            "audit-log": audit_log,
        }
    )

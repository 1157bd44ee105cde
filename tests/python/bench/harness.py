"""Runs the rows of a benchmark, each with its own MinIO server behind a simulated network."""

import argparse
import contextlib
import dataclasses
import functools
import json
import math
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from launcher import report_failures
from stores.cluster import Cluster
from stores.s3 import Bucket, Server

CHECKOUT = Path(__file__).parents[3]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or CHECKOUT / "target").absolute()
REPORTS = TARGET / "reports"
# `crates/tools/testkit/src/proxy/network.rs` has their parameters.
NETWORKS = ("standard", "office", "wide", "tail", "throttled")
NETWORK_VARIABLE = "GOOSEFS_BENCH_NETWORK"
# These pass --against and --profile on to a module.
BASELINE_VARIABLE = "GOOSEFS_BENCH_BASELINE"
PERF_VARIABLE = "GOOSEFS_BENCH_PERF"


@dataclasses.dataclass(frozen=True)
class Figure:
    """One line of the report. `holds` says whether the measurement meets `target`, if there is one."""

    what: str
    measured: str
    target: str = ""
    holds: bool = True
    # Whether the row ended with an error. `measured` is then the cause.
    has_failed: bool = False


@dataclasses.dataclass(frozen=True)
class Traffic:
    """Requests by HTTP method, and body bytes."""

    requests: dict[str, int]
    # The requests among them that exceeded the network's request rate.
    refused: int
    # The requests that `delay` or `silence` has affected.
    faults: int
    up_bytes: int
    down_bytes: int
    # The most connections that carried a request at once, and the most that were open.
    max_in_flight: int
    max_connections: int

    @property
    def total_requests(self) -> int:
        return sum(self.requests.values())


@dataclasses.dataclass(frozen=True)
class LoggedRequest:
    # On the clock of `time.monotonic`.
    arrived_at: float
    seconds: float
    method: str
    # The path and query.
    target: str
    is_copy: bool
    # 0 if the store sent none.
    status: int
    # In both directions.
    body_bytes: int


def selected_network() -> str:
    """Returns the network that `./x bench --network` has chosen."""
    return os.environ.get(NETWORK_VARIABLE) or "standard"


def _flags(options: Mapping[str, object]) -> list[str]:
    return [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]


class RemoteStore:
    """A proxy that puts a loopback port behind one of `NETWORKS`.

    The `rates` `link_bytes_per_s` and `connection_bytes_per_s` replace those of the network.

    A fault's `selection` may have a `method`, a `target` that the path and query must contain, a number of matching
    requests to `skip` first, and the most `times` that it applies.
    """

    def __init__(self, upstream_port: int, network: str = "standard", **rates: int) -> None:
        command = [os.environ["GOOSEFS_BENCH_TOOL"], "remote-store", str(upstream_port), f"--network={network}"]
        command += _flags(rates)
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.port: int = self._receive()
        self.endpoint = f"http://127.0.0.1:{self.port}"

    def take_traffic(self) -> Traffic:
        """Returns the traffic since the previous call."""
        return Traffic(**self._call("take-traffic"))

    def traffic(self) -> Traffic:
        """Like `take_traffic`, but keeps the counters."""
        return Traffic(**self._call("traffic"))

    def take_log(self) -> list[LoggedRequest]:
        """Returns the requests that have ended since the previous call. The first call starts the log."""
        now = time.monotonic()
        return [LoggedRequest(now - fields.pop("age_seconds"), **fields) for fields in self._call("take-log")]

    def delay(self, seconds: float, **selection: str | int) -> None:
        self._call("delay", str(round(seconds * 1000)), *_flags(selection))

    def silence(self, **selection: str | int) -> None:
        """Receives the selected requests, and never answers them."""
        self._call("silence", *_flags(selection))

    def freeze(self) -> None:
        """Stops all traffic for good, without closing a connection. Only `close` may follow."""
        self._process.send_signal(signal.SIGSTOP)

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()

    def _call(self, *words: str) -> Any:
        print(*words, file=self._process.stdin, flush=True)
        return self._receive()

    def _receive(self) -> Any:
        assert self._process.stdout
        return json.loads(self._process.stdout.readline())


class Run:
    """The resources of one row. Servers start on first use, and `cleanup` stops them.

    If a server dies or the row fails, `cleanup` prints exit statuses and logs before it deletes the directory.
    """

    def __init__(
        self,
        cleanup: contextlib.ExitStack,
        parent: Path | None = None,
        shrink: int = 1,
        rounds: int = 1,
        *,
        is_branch: bool = False,
    ) -> None:
        self.cleanup = cleanup
        self.shrink = shrink
        self.rounds = rounds
        # A row may choose another network before it uses `remote`.
        self.network = selected_network()
        self.directory = self._temporary_directory(parent)
        # The parent of a branch already watches its servers.
        if not is_branch:
            cleanup.enter_context(report_failures())

    def scaled(self, size: int) -> int:
        """Applies --shrink to a size or count."""
        return math.ceil(size / self.shrink)

    def branch(self, cleanup: contextlib.ExitStack) -> "Run":
        """Returns a run that shares this bucket, but has its own directory and its own proxy to count requests."""
        run = Run(cleanup, self.directory, self.shrink, self.rounds, is_branch=True)
        run.bucket = self.bucket
        run.network = self.network
        return run

    @functools.cached_property
    def bucket(self) -> Bucket:
        """Direct access to the bucket. It is in memory, because a remote store does not use the worker's disk."""
        return Bucket(self.cleanup.enter_context(Server("minio", self._temporary_directory(Path("/dev/shm")))))

    def free_deleted_objects(self) -> None:
        """MinIO keeps deleted objects for five minutes, in which a row can fill the host's memory."""
        for deleted in self.bucket.server.directory.glob("data/.minio.sys/tmp/.trash/*"):
            shutil.rmtree(deleted, ignore_errors=True)

    @functools.cached_property
    def remote(self) -> RemoteStore:
        return self.remote_store(self.bucket.server.port)

    def remote_store(self, upstream_port: int) -> RemoteStore:
        return self.cleanup.enter_context(contextlib.closing(RemoteStore(upstream_port, self.network)))

    def start[C: Cluster](self, cluster: C) -> C:
        """Starts a cluster that lives as long as the row."""
        self.cleanup.callback(cluster.close)
        cluster.start()
        return cluster

    def cluster(
        self, settings: Mapping[str, object] | None = None, flags: Iterable[str] = (), **options: Any
    ) -> Cluster:
        """Starts a cluster that serves the remote bucket at /data. `flags` go to `ns create`."""
        endpoint = self.remote.endpoint
        cluster = self.start(Cluster(self._temporary_directory(self.directory), settings or {}, **options))
        cluster.mount("data", f"s3://{self.bucket.name}/", endpoint, *flags)
        return cluster

    def _temporary_directory(self, parent: Path | None) -> Path:
        return Path(self.cleanup.enter_context(tempfile.TemporaryDirectory(prefix="goosefs-", dir=parent)))


def disk_bytes(directory: Path) -> int:
    """Lists all files before it measures any, so that it does not count both a victim and its replacement."""
    paths = [os.path.join(parent, name) for parent, _, names in os.walk(directory) for name in names]
    total = 0
    for path in paths:
        with contextlib.suppress(FileNotFoundError):
            total += os.lstat(path).st_blocks * 512
    return total


def selected_systems[T](systems: Mapping[str, T]) -> list[T]:
    """Returns the systems that $GOOSEFS_BENCH_SYSTEMS names, or all of them."""
    known = {name.lower(): system for name, system in systems.items()}
    names = (os.environ.get("GOOSEFS_BENCH_SYSTEMS") or ",".join(known)).lower().split(",")
    if unknown := set(names) - set(known):
        sys.exit(f"unknown system in GOOSEFS_BENCH_SYSTEMS: {', '.join(unknown)}; choose from {', '.join(known)}")
    return [system for name, system in known.items() if name in names]


def timed[T](work: Callable[[], T]) -> tuple[float, T]:
    """Returns the seconds that `work` took, and its result."""
    start = time.perf_counter()
    result = work()
    return time.perf_counter() - start, result


def exit_on_signals() -> None:
    """Turns termination signals into SystemExit, so that servers are stopped and directories removed."""
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda received, _: sys.exit(128 + received))


@contextlib.contextmanager
def child(command: list[str], stdout: int | None = None) -> Iterator[subprocess.Popen[str]]:
    """Starts a process. If the caller is interrupted, terminates it and its servers, and waits for its cleanup."""
    with subprocess.Popen(command, stdout=stdout, text=True, start_new_session=True) as process:
        try:
            yield process
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGTERM)


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def add_shared_options(parser: argparse.ArgumentParser, rounds: int = 3) -> None:
    """Adds the options that `./x bench` passes on to a module."""
    parser.add_argument("--shrink", type=positive, default=1, help="divide sizes and counts by this number")
    parser.add_argument("--rounds", type=positive, default=rounds, help=f"runs of each workload (default: {rounds})")
    parser.add_argument("--dir", type=lambda text: Path(text).absolute(), help="directory on the disk to be measured")


def parse_options(rows: Iterable[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="./x bench", usage=argparse.SUPPRESS)
    parser.add_argument("--row", action="append", choices=list(rows), help="measure only this row")
    add_shared_options(parser)
    parser.add_argument("--output", type=Path, help="file for the figures, as JSON")
    return parser.parse_args()


def report(figures: Iterable[Figure], output: Path | None) -> None:
    """Prints each figure as it is measured, and saves it in `output`. Exits with an error if a row has failed."""
    saved = []
    for figure in figures:
        print(f"  {figure.what}: {figure.measured}", file=sys.stderr)
        saved.append(figure)
        if output:
            output.write_text(json.dumps(list(map(dataclasses.asdict, saved))))
    if failed := [figure.what for figure in saved if figure.has_failed]:
        sys.exit(f"these rows failed: {', '.join(failed)}")


def each_row(names: Iterable[str], measure: Callable[[str], Iterable[Figure]]) -> Iterator[Figure]:
    """Measures the rows in order. An error ends only its row, and becomes a figure."""
    for name in names:
        start = time.monotonic()
        try:
            yield from measure(name)
        except Exception as error:
            traceback.print_exc()
            yield Figure(name, " ".join(f"{type(error).__name__}: {error}".split())[:200], has_failed=True)
        print(f"  row {name} took {time.monotonic() - start:.0f} s", file=sys.stderr)


def main(rows: Mapping[str, Callable[[Run], Iterable[Figure]]]) -> None:
    options = parse_options(rows)
    exit_on_signals()

    def measure(name: str) -> Iterator[Figure]:
        with contextlib.ExitStack() as cleanup:
            yield from rows[name](Run(cleanup, options.dir, options.shrink, options.rounds))

    report(each_row(options.row or rows, measure), options.output)

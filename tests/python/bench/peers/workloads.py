"""The workloads that a load generator runs. Each function prepares and warms one client, and returns its sampler."""

import contextlib
import dataclasses
import math
import os
import resource
import sys
import time
from collections.abc import Callable

from bench.driver import MIB, cpu_seconds, peak_bytes
from bench.harness import Run, timed
from bench.peers import warm_up
from bench.peers.results import Sample
from bench.peers.system import Client, new_path

Sampler = Callable[[], Sample]
# The systems differ a hundredfold in speed, so each gets as many calls as fill this time.
SAMPLE_SECONDS = 0.35
SETUP_IN_FLIGHT = 32


@dataclasses.dataclass(frozen=True)
class Files:
    count: int
    length: int

    def scaled(self, run: Run) -> "Files":
        """Applies --shrink to the count, or to the length of a single file."""
        scaled = run.scaled
        return Files(scaled(self.count), self.length) if self.count > 1 else Files(1, scaled(self.length // MIB) * MIB)

    def quarter(self) -> "Files":
        return Files(math.ceil(self.count / 4), self.length) if self.count > 1 else Files(1, self.length // 4)


def start(client: Client) -> Sample:
    """Starts another instance of the system in an empty directory. Set-up commands count as server CPU."""
    with contextlib.ExitStack() as cleanup:
        system = type(client.system)(client.system.run.branch(cleanup))
        remote, commands_before = system.run.remote, _ended_children_cpu_seconds()
        seconds, _ = timed(system.start)
        cpu = cpu_seconds(system.servers) + _ended_children_cpu_seconds() - commands_before
        traffic = remote.take_traffic()
        return Sample(1, seconds, cpu, 0, peak_bytes(system.servers), traffic.total_requests, traffic.down_bytes)


def _ended_children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def change(operation: str, in_flight: int, client: Client) -> Sampler:
    """Writes, renames or deletes empty files in a new directory that is not in the store."""

    def batch(calls: int) -> Sample:
        path, moved = new_path(), operation == "rename"
        client.run("mkdir", path)
        if moved:
            client.run("mkdir", f"{path}.moved")
        if operation != "write":
            client.run("write", path, calls, in_flight=SETUP_IN_FLIGHT)
        sample = client.measure(lambda: client.run(operation, path, calls, in_flight=in_flight), calls)
        client.run("list", f"{path}.moved" if moved else path, 0 if operation == "delete" else calls, calls=1)
        return sample

    return calibrated(client, batch, in_flight)


def repeat(operation: str, files: Files, in_flight: int, client: Client, size: int = 0) -> Sampler:
    """Repeats a read-only operation on a shared data set, after loading its metadata and any data that is read."""
    files = files.scaled(client.system.run)
    path = warm_data_set(client, files) if operation in ("read", "random") else _listed_data_set(client, files)

    def batch(calls: int) -> Sample:
        options = {"calls": calls, "in_flight": in_flight, "size": size}
        return client.measure(lambda: client.run(operation, path, files.count, files.length, **options), calls)

    return calibrated(client, batch, in_flight)


def warm_data_set(client: Client, files: Files) -> str:
    path = _listed_data_set(client, files)
    client.run("read", path, files.count, files.length, in_flight=min(files.count, SETUP_IN_FLIGHT))
    return path


def _listed_data_set(client: Client, files: Files) -> str:
    path = client.system.data_set(files.count, files.length)
    client.run("list", path, files.count, calls=1)
    return path


def calibrated(client: Client, batch: Callable[[int], Sample], least_calls: int) -> Sampler:
    """Runs batches until the system is warm and the number of calls that fills a sample is known."""
    shrink = client.system.run.shrink
    target, calls = SAMPLE_SECONDS / shrink, least_calls

    def one_pass() -> None:
        nonlocal calls
        end, seconds = time.monotonic() + client.system.warm_up_seconds / shrink, 0.0
        while time.monotonic() < end or seconds < target / 2:
            seconds = batch(calls).seconds
            calls = max(least_calls, min(10 * calls, math.ceil(calls * target / seconds)))

    _warm_up(client, one_pass)
    return lambda: batch(calls)


def _warm_up(client: Client, one_pass: Callable[[], object]) -> None:
    system, compilers = client.system, warm_up.Compilers([*client.servers, client.driver.pid])
    max_seconds = system.warm_up_budget.next_row()
    with compilers.preferred():
        seconds, share = timed(lambda: warm_up.until_compiled(one_pass, compilers.cpu_seconds, max_seconds))
    system.warm_up_budget.spend(seconds)
    if compilers.cpu_seconds():
        print(f"  {system.name} compiles for {share:.0%} of the time after {seconds:.0f} s of warm-up", file=sys.stderr)


def fixed(batch: Callable[[Client, Files], Sample], files: Files, client: Client) -> Sampler:
    """Runs a workload of a fixed size, after warming up with a quarter of that size."""
    files = files.scaled(client.system.run)
    _warm_up(client, lambda: batch(client, files.quarter()))
    return lambda: batch(client, files)


def cold_read(client: Client, files: Files) -> Sample:
    """Lists and reads new files, with up to 32 readers."""
    path, readers = client.system.seed(files.count, files.length), min(files.count, 32)
    os.sync()
    sample = client.measure(
        lambda: (
            client.run("list", path, files.count, calls=1)
            + client.run("read", path, files.count, files.length, in_flight=readers)
        )
    )
    if sample.store_read_bytes < files.count * files.length:
        raise AssertionError(f"{client.system.name} fetched only {sample.store_read_bytes} bytes in a cold read")
    client.system.origin.run("delete", path, files.count, in_flight=SETUP_IN_FLIGHT)
    return sample


def write_through(client: Client, file: Files) -> Sample:
    system, path = client.system, _new_directory(client)
    sample = client.measure(
        lambda: client.run("write", path, 1, file.length) + timed(lambda: system.await_upload(f"{path}/0"))[0]
    )
    system.refresh(path)
    system.origin.run("read", path, 1, file.length)
    client.run("delete", path)
    return sample


def cache_write(client: Client, file: Files) -> Sample:
    path = _new_directory(client)
    sample = client.measure(lambda: client.run("write", path, 1, file.length))
    client.run("read", path, 1, file.length)
    client.run("delete", path)
    return sample


def _new_directory(client: Client) -> str:
    """Also flushes the disk, so that a write does not wait for the dirty pages of another system."""
    path = new_path()
    client.run("mkdir", path)
    os.sync()
    return path


def directory_rename(client: Client, files: Files) -> Sample:
    system = client.system
    path = system.seed(files.count, files.length)
    client.run("list", path, files.count, calls=1)
    sample = client.measure(lambda: client.run("move", path))
    if left := system.run.bucket.contents(f"{path.removeprefix('/')}/"):
        raise AssertionError(f"{system.name} left {len(left)} objects behind in a rename")
    system.origin.run("read", f"{path}.moved", files.count, files.length, in_flight=SETUP_IN_FLIGHT)
    return sample

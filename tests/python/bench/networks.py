"""`goosefs mount` of a bucket on several networks, against the link's time, s3fs, boto3 or the previous release.

Each measurement has a new mount at default settings, with an empty cache and its own proxy. The systems take turns to
go first. Times and requests are medians, and connections are the most that carried a request at once in any round.
Data is verified after the clock has stopped. s3fs has its disk cache on; like GooseFS, it has stored a file when
`close` returns.
"""

import contextlib
import dataclasses
import functools
import os
import random
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from bench import harness
from bench.bucket_mounts import System, mount_goosefs, mount_s3fs
from bench.driver import MIB
from bench.harness import Figure, RemoteStore, Run, Traffic, timed
from bench.mount_work import (
    SMALL_FILE_BYTES,
    epoch,
    epoch_keys,
    execute,
    local_file,
    put_small_files,
    verify_and_delete,
)
from bench.rounds import in_turn
from fuse.account import Account
from launcher import eventually
from stores.proxy import Proxy
from stores.s3 import s3_client

OLD_BINARY = "GOOSEFS_OLD_BIN"
OFFICE_BYTES_PER_S = 10_000_000 / 8
OFFICE_LATENCY_SECONDS = 0.06
DISTANT_BYTES_PER_S = 100_000_000 // 8
DISTANT_LATENCY_SECONDS = 0.2
LATE_SECONDS = 3
THROTTLED_REQUESTS_PER_S = 200
LISTED_FILES = 20
# The shares of an upload after which a directory is listed.
LISTING_POINTS = (0.1, 0.4, 0.7)
# Requests that follow the work within this time count towards it.
SETTLE_SECONDS = 1
WAIT_SECONDS = 300


@dataclasses.dataclass(frozen=True)
class Sample:
    seconds: float
    traffic: Traffic


# Measures work in a mount point, and verifies its result.
Work = Callable[[Run, Path], Sample]
# Measures work at an endpoint, and verifies its result.
EndpointWork = Callable[[Run, str], Sample]
# Starts the proxies between a client and the run's bucket, and returns the client's endpoint.
Route = Callable[[Run], str]


@dataclasses.dataclass
class Samples:
    """The rounds of one system."""

    rounds: list[Sample] = dataclasses.field(default_factory=list)

    @property
    def seconds(self) -> float:
        return statistics.median(sample.seconds for sample in self.rounds)

    @property
    def requests(self) -> float:
        return statistics.median(sample.traffic.total_requests for sample in self.rounds)

    def __str__(self) -> str:
        connections = max(sample.traffic.max_in_flight for sample in self.rounds)
        megabytes = (
            statistics.median(sample.traffic.up_bytes + sample.traffic.down_bytes for sample in self.rounds) / 1e6
        )
        return f"{self.seconds:.2f} s, {self.requests:.0f} requests, {megabytes:.1f} MB, {connections} connections"


def compare(run: Run, work: Work, baselines: Mapping[str, System]) -> dict[str, Samples]:
    """Measures `work` on GooseFS and on the baselines that are selected."""
    selected = harness.selected_systems({name: name for name in ["goosefs", "s3fs", "previous"]})
    systems: dict[str, System] = {"goosefs": mount_goosefs}
    systems |= {name: system for name, system in baselines.items() if name in selected}
    results = {name: Samples() for name in systems}
    for number in range(run.rounds):
        for name in in_turn(systems, number):
            with contextlib.ExitStack() as cleanup:
                branch = run.branch(cleanup)
                mount_point = systems[name](branch)
                os.sync()
                results[name].rounds.append(work(branch, mount_point))
    return results


def measure(run: Run, work: Callable[[], object]) -> Sample:
    run.remote.take_traffic()
    seconds = timed(work)[0]
    time.sleep(SETTLE_SECONDS)
    return Sample(seconds, run.remote.take_traffic())


def cold_read(run: Run, source: Path) -> Work:
    run.bucket.client.upload_file(str(source), run.bucket.name, "large")

    def work(branch: Run, mount_point: Path) -> Sample:
        sample = measure(branch, lambda: execute("cat", mount_point / "large"))
        execute("cmp", source, mount_point / "large")
        return sample

    return work


def write(run: Run, source: Path) -> Work:
    def work(branch: Run, mount_point: Path) -> Sample:
        sample = measure(branch, lambda: execute("cp", source, mount_point / "copy"))
        verify_and_delete(run, "copy", source)
        return sample

    return work


def against_link(what: str, samples: Samples, mebibytes: int, ratio_max: float) -> Figure:
    link_seconds = mebibytes * MIB / OFFICE_BYTES_PER_S
    ratio = samples.seconds / link_seconds
    measured = f"{ratio:.3f}× the link's {link_seconds:.1f} s: {samples}"
    return Figure(f"office: {what}", measured, f"≤ {ratio_max}×", ratio <= ratio_max)


def office_write(run: Run) -> Iterator[Figure]:
    run.network = "office"
    mebibytes = run.scaled(112)
    source = local_file(run, mebibytes)
    run.bucket.put_many({f"{point}/{number}": b"" for point in LISTING_POINTS for number in range(LISTED_FILES)})
    listing_seconds = []

    def copy_and_list(branch: Run, mount_point: Path) -> None:
        with harness.child(["cp", str(source), str(mount_point / "copy")]) as copy:

            def has_reached(point: float) -> bool:
                return copy.poll() is not None or branch.remote.traffic().up_bytes >= point * mebibytes * MIB

            for point in LISTING_POINTS:
                eventually(functools.partial(has_reached, point), WAIT_SECONDS, "the upload's progress")
                seconds, output = timed(functools.partial(subprocess.check_output, ["ls", mount_point / str(point)]))
                assert len(output.split()) == LISTED_FILES, output
                listing_seconds.append(seconds)
            assert copy.wait() == 0, "cp failed"

    def work(branch: Run, mount_point: Path) -> Sample:
        sample = measure(branch, lambda: copy_and_list(branch, mount_point))
        verify_and_delete(run, "copy", source)
        return sample

    yield against_link(f"cp of {mebibytes} MiB", compare(run, work, {})["goosefs"], mebibytes, 1.05)
    slowest = max(listing_seconds)
    yield Figure("office: the slowest cold ls beside it", f"{slowest:.2f} s", "≤ 2 s", slowest <= 2)


def office_head(run: Run) -> Iterator[Figure]:
    run.network = "office"
    head_mebibytes = run.scaled(3)
    source = local_file(run, run.scaled(256))
    run.bucket.client.upload_file(str(source), run.bucket.name, "large")
    small = random.Random(1).randbytes(MIB)
    run.bucket.put("small", small)
    with open(source, "rb") as file:
        head = file.read(head_mebibytes * MIB)

    def read_both(mount_point: Path) -> None:
        assert subprocess.check_output(["head", "-c", str(len(head)), mount_point / "large"]) == head
        assert subprocess.check_output(["cat", mount_point / "small"]) == small

    results = compare(run, lambda branch, mount_point: measure(branch, lambda: read_both(mount_point)), {})
    what = f"head of {head_mebibytes} MiB, then a file of 1 MiB"
    yield against_link(what, results["goosefs"], head_mebibytes + 1, 1.5)


def against_s3fs(run: Run, what: str, work: Work, ratio_max: float) -> Iterator[Figure]:
    what = f"{run.network}: {what}"
    results = compare(run, work, {"s3fs": mount_s3fs})
    for name, samples in results.items():
        yield Figure(f"{what}, {name}", str(samples))
    if "s3fs" in results:
        ratio = results["goosefs"].seconds / results["s3fs"].seconds
        yield Figure(what, f"{ratio:.3f}× the time of s3fs", f"≤ {ratio_max}×", ratio <= ratio_max)


def wide_read(run: Run) -> Iterator[Figure]:
    run.network = "wide"
    mebibytes = run.scaled(2048)
    return against_s3fs(run, f"cold cat of {mebibytes} MiB", cold_read(run, local_file(run, mebibytes)), 0.18)


def wide_write(run: Run) -> Iterator[Figure]:
    run.network = "wide"
    mebibytes = run.scaled(1024)
    return against_s3fs(run, f"cp of {mebibytes} MiB", write(run, local_file(run, mebibytes)), 0.17)


def tail_read(run: Run) -> Iterator[Figure]:
    run.network = "tail"
    mebibytes = run.scaled(1024)
    return against_s3fs(run, f"cold cat of {mebibytes} MiB", cold_read(run, local_file(run, mebibytes)), 0.45)


def throttled(run: Run) -> Iterator[Figure]:
    """The reader takes one cold file after another, in shuffled order, while the load runs."""
    run.network = "throttled"
    loaded = put_small_files(run, [f"load/{number}" for number in range(run.scaled(6000))])
    others = put_small_files(run, [f"read/{number}" for number in range(run.scaled(2000))])
    failures = []
    read_seconds = []

    def load_and_read(branch: Run, mount_point: Path) -> None:
        # The command finds the mount's cluster by its path.
        home = mount_point.parent
        command = ["env", "-i", f"HOME={home}", f"{home}/bin/goosefs", "fs", "load", f"{mount_point}/load"]
        with harness.child(command, subprocess.DEVNULL) as load:
            for key in random.Random(0).sample(list(others), len(others)):
                try:
                    seconds, data = timed((mount_point / key).read_bytes)
                    assert data == others[key], f"{key} has other bytes"
                    read_seconds.append(seconds)
                except OSError as error:
                    failures.append(f"{key}: {error.strerror}")
                if load.poll() is not None:
                    break
            if load.wait() != 0:
                failures.append(f"the load exited with {load.returncode}")

    def work(branch: Run, mount_point: Path) -> Sample:
        sample = measure(branch, lambda: load_and_read(branch, mount_point))
        assert all((mount_point / key).read_bytes() == data for key, data in loaded.items())
        if branch.remote.take_traffic().down_bytes >= len(loaded) * SMALL_FILE_BYTES / 10:
            failures.append("the load left files uncached")
        return sample

    def used_share(sample: Sample) -> float:
        # The store also allows a burst of one second's requests.
        allowed = THROTTLED_REQUESTS_PER_S * (sample.seconds + 1)
        return (sample.traffic.total_requests - sample.traffic.refused) / allowed

    samples = compare(run, work, {})["goosefs"]
    used = statistics.median(map(used_share, samples.rounds))
    refused = statistics.median(sample.traffic.refused / sample.traffic.total_requests for sample in samples.rounds)
    yield Figure(f"throttled: load of {len(loaded)} files beside a reader", str(samples))
    yield Figure("throttled: failures", "; ".join([str(len(failures)), *failures[:3]]), "0", not failures)
    yield Figure("throttled: share of the allowed rate", f"{used:.1%}", "≥ 90%", used >= 0.9)
    yield Figure("throttled: share refused", f"{refused:.1%}", "< 5%", refused < 0.05)
    if read_seconds:
        measured = f"median {statistics.median(read_seconds):.3f} s, slowest {max(read_seconds):.2f} s"
        yield Figure("throttled: the reader's files", measured)


def against_previous_release(run: Run, what: str, work: Work) -> Iterator[Figure]:
    run.network = "standard"
    what = f"standard: {what}"
    binary = os.environ.get(OLD_BINARY)
    results = compare(run, work, {"previous": functools.partial(mount_goosefs, binary=binary)} if binary else {})
    for name, samples in results.items():
        yield Figure(f"{what}, {name}", str(samples))
    if not binary:
        yield Figure(what, f"no baseline: {OLD_BINARY} is not set")
    elif "previous" in results:
        time_ratio = results["goosefs"].seconds / results["previous"].seconds
        request_ratio = results["goosefs"].requests / results["previous"].requests
        yield Figure(f"{what}, time", f"{time_ratio:.3f}× the previous release", "≤ 1×", time_ratio <= 1)
        measured = f"{request_ratio:.3f}× the previous release"
        yield Figure(f"{what}, requests", measured, "≤ 1.05×", request_ratio <= 1.05)


def standard_read(run: Run) -> Iterator[Figure]:
    mebibytes = run.scaled(192)
    return against_previous_release(run, f"cold cat of {mebibytes} MiB", cold_read(run, local_file(run, mebibytes)))


def standard_write(run: Run) -> Iterator[Figure]:
    mebibytes = run.scaled(192)
    return against_previous_release(run, f"cp of {mebibytes} MiB", write(run, local_file(run, mebibytes)))


def standard_epoch(run: Run) -> Iterator[Figure]:
    """Four processes read their shares of the shuffled files. They know the names, and list nothing."""
    keys = epoch_keys(run)
    files = put_small_files(run, keys)

    def work(branch: Run, mount_point: Path) -> Sample:
        sample = measure(branch, lambda: epoch(mount_point, keys))
        assert all((mount_point / key).read_bytes() == data for key, data in files.items())
        return sample

    return against_previous_release(run, f"cold epoch of {len(keys)} files", work)


def distant_route(run: Run) -> str:
    remote = RemoteStore(run.bucket.server.port, "office", link_bytes_per_s=DISTANT_BYTES_PER_S)
    run.remote = run.cleanup.enter_context(contextlib.closing(remote))
    remote.delay(DISTANT_LATENCY_SECONDS - OFFICE_LATENCY_SECONDS)
    return remote.endpoint


def late_route(run: Run) -> str:
    """Delays only the GETs of the object. A late lookup would add the same time to both systems."""
    run.network = "standard"
    run.remote.delay(LATE_SECONDS, method="GET", target="/large")
    return run.remote.endpoint


def buffering_route(run: Run) -> str:
    """The proxy takes a whole request body at once and then forwards it over the slow link, as nginx does."""
    run.network = "office"
    return str(run.cleanup.enter_context(Proxy(run.remote.port)).endpoint)


def against_boto3(
    run: Run, what: str, route: Route, work: Work, baselines: Mapping[str, EndpointWork], ratio_max: float
) -> Iterator[Figure]:
    """Compares `work` with the fastest of `baselines`, which are the ways to do it with boto3."""

    def mount_work(branch: Run, endpoint: str) -> Sample:
        account = branch.cleanup.enter_context(contextlib.closing(Account(branch.directory / "home", endpoint)))
        return work(branch, account.mount(f"s3://{run.bucket.name}").path)

    systems: dict[str, EndpointWork] = {"goosefs": mount_work, **baselines}
    results = {name: Samples() for name in systems}
    for number in range(run.rounds):
        for name in in_turn(systems, number):
            with contextlib.ExitStack() as cleanup:
                branch = run.branch(cleanup)
                os.sync()
                results[name].rounds.append(systems[name](branch, route(branch)))
    for name, samples in results.items():
        yield Figure(f"{what}, {name}", str(samples))
    ratio = results["goosefs"].seconds / min(results[name].seconds for name in baselines)
    yield Figure(what, f"{ratio:.3f}× the time of boto3", f"≤ {ratio_max}×", ratio <= ratio_max)


def read_against_boto3(run: Run, network: str, route: Route, ratio_max: float) -> Iterator[Figure]:
    mebibytes = run.scaled(40)
    source = local_file(run, mebibytes)
    work = cold_read(run, source)

    def download(branch: Run, endpoint: str) -> Sample:
        client = s3_client(endpoint)
        copy = branch.directory / "copy"
        sample = measure(branch, lambda: client.download_file(run.bucket.name, "large", str(copy)))
        execute("cmp", source, copy)
        return sample

    def get(branch: Run, endpoint: str) -> Sample:
        client = s3_client(endpoint)
        bodies: list[bytes] = []

        def read() -> None:
            bodies.append(client.get_object(Bucket=run.bucket.name, Key="large")["Body"].read())

        sample = measure(branch, read)
        assert bodies == [source.read_bytes()], "boto3 has read other bytes"
        return sample

    # `download_file` uses several connections, but needs a round trip to learn the object's length.
    baselines = {"boto3's download_file": download, "boto3's get_object": get}
    return against_boto3(run, f"{network}: cold cat of {mebibytes} MiB", route, work, baselines, ratio_max)


def distant_read(run: Run) -> Iterator[Figure]:
    return read_against_boto3(run, "200 ms and 100 Mbit/s", distant_route, 1.3)


def late_read(run: Run) -> Iterator[Figure]:
    return read_against_boto3(run, f"first byte after {LATE_SECONDS} s", late_route, 2)


def buffered_write(run: Run) -> Iterator[Figure]:
    mebibytes = run.scaled(64)
    source = local_file(run, mebibytes)
    work = write(run, source)

    def upload(branch: Run, endpoint: str) -> Sample:
        client = s3_client(endpoint)
        sample = measure(branch, lambda: client.upload_file(str(source), run.bucket.name, "copy"))
        verify_and_delete(run, "copy", source)
        return sample

    what = f"office behind a buffering proxy: cp of {mebibytes} MiB"
    return against_boto3(run, what, buffering_route, work, {"boto3's upload_file": upload}, 1.1)


if __name__ == "__main__":
    harness.main(
        {
            "office-write": office_write,
            "office-head": office_head,
            "wide-read": wide_read,
            "wide-write": wide_write,
            "tail-read": tail_read,
            "throttled": throttled,
            "standard-read": standard_read,
            "standard-write": standard_write,
            "standard-epoch": standard_epoch,
            "distant-read": distant_read,
            "late-read": late_read,
            "buffered-write": buffered_write,
        }
    )

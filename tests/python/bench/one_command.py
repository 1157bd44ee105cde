"""`goosefs mount` of a remote bucket: the time to the first byte against rclone, idle memory, and the time to an error.

Each round starts with an empty home directory. rclone runs in the foreground, and its mount point is checked every
millisecond. The first round is a warm-up.
Memory is the proportional set size of both processes, which counts the pages of their shared binary once.
"""

import contextlib
import functools
import re
import socket
import statistics
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from bench import daemon, harness, rclone
from bench.harness import Figure, Run
from fuse.account import Account
from stores.s3 import clean_environment

CONTENT = b"first byte"
RATIO_TARGET = 3
MEMORY_TARGET_MB = 150
ERROR_TARGET_SECONDS = 3
IDLE_SECONDS = 20
POLL_SECONDS = 0.001


def new_account(run: Run, name: str) -> Account:
    run.bucket.put("file", CONTENT)
    return run.cleanup.enter_context(contextlib.closing(Account(run.directory / name, run.remote.endpoint)))


def goosefs_seconds(run: Run, account: Account) -> float:
    seconds, received = harness.timed(lambda: (account.mount(f"s3://{run.bucket.name}") / "file").read_bytes())
    assert received == CONTENT
    account.cli("umount", "mnt")
    return seconds


def rclone_seconds(run: Run, path: Path) -> float:
    path.mkdir()
    start = time.perf_counter()
    with subprocess.Popen(rclone.mount_command(run, path), env=clean_environment()) as process:
        try:
            while not path.is_mount():
                if process.poll() is not None or time.perf_counter() - start > daemon.START_SECONDS:
                    raise daemon.StartError("rclone did not mount")
                time.sleep(POLL_SECONDS)
            assert (path / "file").read_bytes() == CONTENT
            return time.perf_counter() - start
        finally:
            subprocess.run(["fusermount3", "-uzq", path])
            process.kill()


def first_byte(run: Run) -> Iterator[Figure]:
    def measure(number: int) -> dict[str, float]:
        account = new_account(run, str(number))
        return {
            "rclone": rclone_seconds(run, account.home / "rclone"),
            "first mount": goosefs_seconds(run, account),
            "later mount": goosefs_seconds(run, account),
        }

    rounds = [measure(number) for number in range(run.rounds + 1)][1:]
    medians = {name: statistics.median(times[name] for times in rounds) for name in rounds[0]}
    baseline = medians.pop("rclone")
    yield Figure("first byte, rclone", f"{baseline * 1000:.0f} ms")
    for name, seconds in medians.items():
        measured = f"{seconds * 1000:.0f} ms, {seconds / baseline:.2f}× rclone"
        yield Figure(f"first byte, {name}", measured, f"≤ {RATIO_TARGET}×", seconds <= RATIO_TARGET * baseline)


def memory(run: Run) -> Iterator[Figure]:
    mount = new_account(run, "home").mount(f"s3://{run.bucket.name}")
    assert (mount / "file").read_bytes() == CONTENT
    time.sleep(run.scaled(IDLE_SECONDS))
    usage = "".join(Path(f"/proc/{pid}/smaps_rollup").read_text() for pid in mount.pids)

    def megabytes(field: str) -> float:
        return sum(int(size) for size in re.findall(rf"^{field}: +(\d+) kB", usage, re.MULTILINE)) * 1024 / 1e6

    measured = f"{megabytes('Pss'):.0f} MB; resident sizes add up to {megabytes('Rss'):.0f} MB"
    yield Figure("memory of an idle mount", measured, f"≤ {MEMORY_TARGET_MB} MB", megabytes("Pss") <= MEMORY_TARGET_MB)


def errors(run: Run) -> Iterator[Figure]:
    account = new_account(run, "home")
    # A port that is bound but not listening refuses connections.
    closed = run.cleanup.enter_context(socket.socket())
    closed.bind(("127.0.0.1", 0))
    address = f"127.0.0.1:{closed.getsockname()[1]}"

    def measure(mistake: str, cause: str, bucket: str = run.bucket.name, **variables: str) -> Figure:
        command = functools.partial(account.refusal, "mount", f"s3://{bucket}", "mnt", variables=variables)
        samples = [harness.timed(command) for _ in range(run.rounds)]
        assert all(cause in message for _, message in samples), samples
        slowest = max(seconds for seconds, _ in samples)
        target = f"≤ {ERROR_TARGET_SECONDS} s"
        return Figure(f"error for a wrong {mistake}", f"{slowest:.2f} s", target, slowest <= ERROR_TARGET_SECONDS)

    yield measure("endpoint", address, AWS_ENDPOINT_URL=f"http://{address}")
    yield measure("bucket", "no-such-bucket", "no-such-bucket")
    yield measure("key", "Signature", AWS_SECRET_ACCESS_KEY="wrong")


if __name__ == "__main__":
    harness.main({"first-byte": first_byte, "memory": memory, "errors": errors})

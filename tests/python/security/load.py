"""Clients that write files below /ann and verify them, until the first failure."""

import concurrent.futures
import random
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

from goosefs import WriteType

from conftest import eventually

# Writes the content under a new name, and reads it back.
Step = Callable[[str, bytes], bytes]

FILE_BYTES = 100_000
STEPS_PER_PHASE = 5


class Load:
    """Repeats each step on its own thread inside a `with` block."""

    def __init__(self, *steps: Step) -> None:
        self._steps, self._counts = steps, [0] * len(steps)
        self._stop = threading.Event()
        self._pool = concurrent.futures.ThreadPoolExecutor(len(steps))

    def __enter__(self) -> "Load":
        self._threads = [self._pool.submit(self._repeat, index) for index in range(len(self._steps))]
        try:
            self.advance()
        except BaseException:
            self._stop.set()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._pool.shutdown()
        for thread in self._threads:
            thread.result()

    def wait(self, condition: Callable[[], object], what: str) -> None:
        """Waits for `condition`, and raises the error of a step that fails meanwhile."""
        eventually(lambda: [thread.result() for thread in self._threads if thread.done()] or condition(), 240, what)

    def advance(self) -> None:
        """Waits until every step has succeeded a few more times."""
        targets = [count + STEPS_PER_PHASE for count in self._counts]
        self.wait(lambda: all(self._counts[n] >= target for n, target in enumerate(targets)), "progress")

    def _repeat(self, index: int) -> None:
        while not self._stop.is_set():
            name = f"load-{index}-{self._counts[index]}"
            content = random.Random(name).randbytes(FILE_BYTES)
            assert self._steps[index](name, content) == content, name
            self._counts[index] += 1


def official_step(client: Any) -> Step:
    def step(name: str, content: bytes) -> Any:
        # With CacheThrough, the client would hide a failed stream.
        write_type = WriteType.MustCache if content[0] % 2 else WriteType.Through
        client.write_file(f"/ann/{name}.new", content, write_type=write_type)
        client.rename(f"/ann/{name}.new", f"/ann/{name}")
        found = client.read_file(f"/ann/{name}")
        client.delete(f"/ann/{name}")
        return found

    return step


def s3_step(current_client: Callable[[], Any]) -> Step:
    def step(name: str, content: bytes) -> Any:
        client = current_client()
        client.put_object(Bucket="ann", Key=name, Body=content)
        found = client.get_object(Bucket="ann", Key=name)["Body"].read()
        client.delete_object(Bucket="ann", Key=name)
        return found

    return step


def file_step(directory: Path) -> Step:
    def step(name: str, content: bytes) -> bytes:
        (directory / name).write_bytes(content)
        found = (directory / name).read_bytes()
        (directory / name).unlink()
        return found

    return step

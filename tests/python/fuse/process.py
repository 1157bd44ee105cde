"""A separate process that makes system calls for a test, with a time limit on each."""

import contextlib
import os
import pickle
import select
import signal
import subprocess
import sys
from pathlib import Path

from conftest import eventually
from stores.s3 import clean_environment

CALL_SECONDS = 60


class Process:
    """Runs calls.py in its own process group, with `mount` as its working directory.

    `process.name(...)` calls the function of that name in calls.py or `os`, and returns its result or raises its
    `OSError`. `start` and `result` split a call that blocks.
    """

    def __init__(self, mount=None, python=sys.executable, environment=()):
        self.mount = mount
        self.popen = subprocess.Popen(
            [python, "-I", "-B", Path(__file__).with_name("calls.py")],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            env=clean_environment() | dict(environment),
            start_new_session=True,
        )

    def __enter__(self):
        if self.mount:
            self.chdir(str(self.mount.path))
        return self

    def __exit__(self, *_):
        if self.popen.poll() is None:
            os.killpg(self.popen.pid, signal.SIGKILL)
        # A process that hangs in a mount ends only when the mount is killed.
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.popen.wait(2)
        self.popen.stdin.close()
        self.popen.stdout.close()

    def __getattr__(self, name):
        def call(*arguments, **options):
            self.start(name, *arguments, **options)
            return self.result()

        return call

    def start(self, name, *arguments, **options):
        """Returns when the process is about to make the call."""
        self.popen.stdin.write(pickle.dumps((name, arguments, options)))
        self._receive(CALL_SECONDS)

    def result(self, seconds=CALL_SECONDS):
        value = self._receive(seconds)
        if isinstance(value, Exception):
            raise value
        return value

    def is_done(self, seconds=0):
        return bool(select.select([self.popen.stdout], [], [], seconds)[0])

    def wait_until_blocked(self):
        status = Path(f"/proc/{self.popen.pid}/stat")
        eventually(lambda: status.read_text().rpartition(")")[2].split()[0] != "R", what="the call to block")
        assert not self.is_done(), f"the call returned {self.result()}"

    def _receive(self, seconds):
        assert self.is_done(seconds), f"the call did not return within {seconds} s"
        return pickle.loads(self._read(int.from_bytes(self._read(8), "little")))

    def _read(self, size):
        data = bytearray()
        while len(data) < size:
            chunk = self.popen.stdout.read(min(size - len(data), 1 << 16))
            assert chunk, f"the process exited with {self.popen.wait(CALL_SECONDS)}"
            data += chunk
        return data


def together(*calls, seconds=180):
    """Makes calls of the form (process, name, *arguments) at the same time, and returns their results."""
    for process, *call in calls:
        process.start(*call)
    return [process.result(seconds) for process, *_ in calls]

"""Starts server processes for tests and benchmarks, waits for them, and reports how they ended."""

import contextlib
import os
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

START_SECONDS = 60
# Polling slows down as a wait goes on: most waits are short, and the long ones often run a command for each poll.
POLL_SECONDS_MIN = 0.025
POLL_SECONDS_MAX = 0.25
LOG_TAIL_BYTES = 4000
# A failure report covers the servers that died, and this many of the latest ones.
REPORTED_SERVERS = 8
# A new master writes and syncs a whole journal segment. Benchmarks keep the default of 64 MB.
SMALL_JOURNAL = {"goosefs.master.journal.log.size.bytes.max": "8MB"} if "PYTEST_VERSION" in os.environ else {}

# One list of (server, open log) for each active `report_failures` block.
_watchers = []


def eventually(condition, seconds=30, what="the condition"):
    """Waits until `condition()` is true; the only place that waits for time to pass."""
    began = time.monotonic()
    while True:
        value = condition()
        if value:
            return value
        waited = time.monotonic() - began
        if waited > seconds:
            raise AssertionError(f"{what} did not hold within {seconds} s")
        time.sleep(min(max(waited / 50, POLL_SECONDS_MIN), POLL_SECONDS_MAX))


def get(port, path):
    """Returns a page from a loopback port, or None if the request fails."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=2) as response:
            return response.read().decode()
    except (urllib.error.URLError, OSError):
        return None


def command_line(binary, words, settings):
    """Returns a goosefs command with a -D flag for each setting."""
    return [binary, *words, *(f"-D{key}={value}" for key, value in settings.items())]


class ServerProcess(subprocess.Popen):
    """A server that appends both output streams to the file `log`. `options` go to `Popen`."""

    def __init__(self, command, log, **options):
        self.log = Path(log)
        self.name = " ".join([Path(command[0]).name, *map(str, command[1:2])])
        self._was_stopped = False
        with open(log, "ab") as output:
            self._log_start = output.tell()
            super().__init__(command, stdout=output, stderr=output, **options)
        for watched in _watchers:
            # The open file stays readable after the server's directory is deleted.
            watched.append((self, open(log, "rb")))

    def output(self) -> str:
        """Returns the log without the output of earlier processes."""
        return self.log.read_bytes()[self._log_start :].decode(errors="replace")

    def wait_until(self, is_ready):
        """Waits until `is_ready()` is true. If that fails, kills the server and raises an error with its log."""

        def check():
            assert self.poll() is None, "the server exited"
            return is_ready()

        try:
            eventually(check, START_SECONDS, "readiness")
        except BaseException as error:
            self.close()
            if not isinstance(error, AssertionError):
                raise
            with open(self.log, "rb") as log:
                raise AssertionError(f"{error}\n{self._report(log)}") from None
        return self

    def wait_for_http(self, port, path="/readyz"):
        return self.wait_until(lambda: get(port, path) is not None)

    def send_signal(self, number):
        if number in (signal.SIGKILL, signal.SIGTERM) and self.poll() is None:
            self._was_stopped = True
        super().send_signal(number)

    def close(self):
        self.kill()
        self.wait()

    def has_died(self):
        """Returns whether the server has failed, or has exited without being told to."""
        status = self.poll()
        return status is not None and not (self._was_stopped and status in (0, -signal.SIGKILL, -signal.SIGTERM))

    def _report(self, log):
        status = self.poll()
        if status is None:
            state = "is still running"
        else:
            cause = f"signal {-status} ({signal.strsignal(-status)})" if status < 0 else f"exit status {status}"
            state = f"died with {cause}" if self.has_died() else f"ran until it was stopped, with {cause}"
        log.seek(max(0, log.seek(0, 2) - LOG_TAIL_BYTES))
        return f"--- {self.name} (pid {self.pid}) {state}; end of {self.log}:\n{log.read().decode(errors='replace')}"


@contextlib.contextmanager
def report_failures():
    """Prints the exit status and the end of the log of each server that was started in the block and died.

    If the block raises an exception, the latest servers are reported too, whatever their state.
    """
    watched, has_failed = [], False
    _watchers.append(watched)
    try:
        yield
    except Exception:
        has_failed = True
        raise
    finally:
        _watchers.pop()
        for index, (server, log) in enumerate(watched):
            with log:
                if server.has_died() or (has_failed and index >= len(watched) - REPORTED_SERVERS):
                    print(server._report(log), file=sys.stderr)

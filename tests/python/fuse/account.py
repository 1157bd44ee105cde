"""A new user of `goosefs mount`, who has an empty home directory and the test store's keys."""

import contextlib
import ctypes
import dataclasses
import os
import re
import select
import signal
import subprocess
import threading
from collections.abc import Mapping
from pathlib import Path

from fuse.mount import LIFETIME_SECONDS
from stores.s3 import ACCESS_KEY, SECRET_KEY, clean_environment

COMMAND_SECONDS = 120
# Portable builds of Python have no functions for these system calls.
PIDFD_SEND_SIGNAL = 424
PIDFD_OPEN = 434


def system_call(*arguments: int) -> int:
    result: int = ctypes.CDLL(None, use_errno=True).syscall(*map(ctypes.c_long, arguments))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


@dataclasses.dataclass
class Detached:
    """A mount that a command has left running. `mount / name` is a path in it."""

    path: Path
    output: str = ""

    def __post_init__(self) -> None:
        roles = ("supervisor", "daemon")
        self.pids = [int(os.getxattr(self.path, f"system.goosefs.{role}").split()[0]) for role in roles]
        self._processes = [system_call(PIDFD_OPEN, pid, 0) for pid in self.pids]
        # Killing the mount fails every call that hangs in it.
        self._watchdog = threading.Timer(LIFETIME_SECONDS, self.kill)
        self._watchdog.daemon = True
        self._watchdog.start()

    def keep_alive(self) -> None:
        """Lets the mount outlive the limit for a test."""
        self._watchdog.cancel()

    def __truediv__(self, name: str) -> Path:
        return self.path / name

    def directory(self, name: str) -> Path:
        """Returns the directory "cache" or "state", as the command has printed it."""
        (path,) = re.findall(rf"^  {name} +(.*?)(?: \(up to .*)?$", self.output, re.MULTILINE)
        return Path(path)

    def has_ended(self) -> bool:
        poll = select.poll()
        for process in self._processes:
            poll.register(process, select.POLLIN)
        return len(poll.poll(0)) == len(self._processes)

    def kill(self) -> None:
        for process in self._processes:
            with contextlib.suppress(ProcessLookupError):
                system_call(PIDFD_SEND_SIGNAL, process, signal.SIGKILL, 0, 0)

    def close(self) -> None:
        self._watchdog.cancel()
        self.kill()
        for process in self._processes:
            os.close(process)
        subprocess.run(["fusermount3", "-uzq", self.path], stderr=subprocess.DEVNULL, timeout=COMMAND_SECONDS)


class Account:
    """Runs commands in `home`. `close` ends the mounts that it has made or adopted."""

    def __init__(self, home: Path, endpoint: str, binary: str | None = None) -> None:
        self.home = home
        (home / "bin").mkdir(parents=True)
        (home / "bin/goosefs").symlink_to(os.path.abspath(binary or os.environ["GOOSEFS_BIN"]))
        self.environment = clean_environment() | {
            "HOME": str(home),
            "PATH": f"{home}/bin:{os.environ['PATH']}",
            "XDG_CACHE_HOME": "",
            "GOOSEFS_CONFIG_FILE": os.devnull,
            "AWS_ENDPOINT_URL": endpoint,
            "AWS_ACCESS_KEY_ID": ACCESS_KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
        }
        self._mounts: list[Detached] = []

    def run(
        self, *arguments: str | Path, variables: Mapping[str, str] | None = None, stdin: str = ""
    ) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["goosefs", *arguments],
            cwd=self.home,
            env=self.environment | dict(variables or {}),
            input=stdin,
            capture_output=True,
            text=True,
            timeout=COMMAND_SECONDS,
        )

    def cli(self, *arguments: str | Path, stdin: str = "") -> str:
        """Runs a command that must succeed, and returns its output."""
        done = self.run(*arguments, stdin=stdin)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def refusal(self, *arguments: str | Path, variables: Mapping[str, str] | None = None) -> str:
        """Runs a command that must fail, and returns its message."""
        done = self.run(*arguments, variables=variables)
        for path in re.findall(r"^Mounted .* at (.*)$", done.stdout, re.MULTILINE):
            self.adopt(path)
        assert done.returncode in (1, 2), done.stdout + done.stderr
        return done.stderr

    def mount(self, uri: str, *flags: str | Path, at: str = "mnt", stdin: str = "") -> Detached:
        return self.adopt(at, self.cli("mount", uri, at, *flags, stdin=stdin))

    def mount_on_host(self, host: str, uri: str, *flags: str) -> Detached:
        """Like `mount`, under another host name. Needs root."""
        command = ["unshare", "--uts", "sh", "-ec", 'hostname "$0"; exec goosefs mount "$@"', host, uri, "mnt", *flags]
        output = subprocess.check_output(
            command, env=self.environment, cwd=self.home, text=True, timeout=COMMAND_SECONDS
        )
        return self.adopt("mnt", output)

    def adopt(self, directory: str, output: str = "") -> Detached:
        self._mounts.append(Detached(self.home / directory, output))
        return self._mounts[-1]

    def close(self) -> None:
        while self._mounts:
            self._mounts.pop().close()

"""A mount whose processes are killed after a time limit, which fails every call that hangs in it."""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import tempfile
import threading
from pathlib import Path

from conftest import START_SECONDS, eventually, free_ports, get
from cpu_time import adopting_orphans
from fuse import binds
from stores.s3 import clean_environment

LIFETIME_SECONDS = 300
EXPIRED = "the watchdog has killed the mount"
# Runs a command beside a watchdog. The watchdog kills their process group at the time limit or when the tests exit,
# even if the supervisor has died by then. Each line of input restarts the time limit.
WITH_WATCHDOG = f"""
    {{ while read -t "$1"; do :; done; echo {EXPIRED} >&2; kill -KILL 0; }} <&0 >/dev/null &
    exec "${{@:2}}" </dev/null
"""


def why_unavailable():
    if not os.access("/dev/fuse", os.R_OK | os.W_OK):
        return "/dev/fuse is missing or not accessible"
    return None if shutil.which("fusermount3") else "fusermount3 is not installed"


def read_and_drop_pages(path: Path) -> bytes:
    """Reads a file of a mount, and keeps the kernel's page cache from serving the next read."""
    with open(path, "rb") as file:
        data = file.read()
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    return data


class Mount:
    """Mounts `root` of a cluster at `path` inside a `with` block. `mount / name` is a path in it.

    `process` is the supervisor, and `site` its site file.
    """

    def __init__(self, cluster, root="/data", options="", lifetime=LIFETIME_SECONDS, site=os.devnull):
        # Not in pytest's directory, which other users cannot enter.
        self.home = Path(tempfile.mkdtemp(prefix="goosefs-fuse-"))
        self.home.chmod(0o755)
        self.path = self.home / "mnt"
        self.path.mkdir()
        # A test may replace `path` by a bind mount.
        self._mount_point = self.path
        self.binds = self.home / "binds"
        self.binds.mkdir()
        [self.port] = free_ports(1)
        web = f"goosefs.fuse.web.enabled=true,goosefs.fuse.web.bind.host=127.0.0.1,goosefs.fuse.web.port={self.port}"
        self.binary = cluster.binary
        self.root = root
        self._environment = clean_environment() | {"GOOSEFS_HOME": str(self.home), "GOOSEFS_CONFIG_FILE": str(site)}
        self._command = ["bash", "-c", WITH_WATCHDOG, "bash", str(lifetime), self.binary, "fuse", "mount"]
        self._command += ["--foreground", "-o", web, "-o", options, self.path, f"gfs://{cluster.address}{root}"]

    def __enter__(self):
        with open(self.home / "log", "wb") as log:
            self.process = subprocess.Popen(
                self._command, env=self._environment, stdin=subprocess.PIPE, stderr=log, start_new_session=True
            )
        with contextlib.ExitStack() as on_failure:
            on_failure.push(self)
            eventually(lambda: self.process.poll() is not None or ": mounted" in self.log(), START_SECONDS, "a mount")
            assert self.process.poll() is None, self.log()
            on_failure.pop_all()
        return self

    def __exit__(self, *_):
        self.kill()
        binds.unbind_all(self.binds)
        subprocess.run(["fusermount3", "-uzq", self._mount_point], stderr=subprocess.DEVNULL, timeout=60)
        self._mount_point.rmdir()
        shutil.rmtree(self.home)

    def __truediv__(self, name):
        return self.path / name

    def path_to_open(self, name):
        """Returns the path of a file for another program. A test may redirect it to a bind mount."""
        return self / name

    def bind(self, name):
        """Returns a new bind mount of a file or directory. Needs root."""
        return binds.bind(self / name, self.binds / str(len(os.listdir(self.binds))))

    @property
    def pid(self):
        """The process id of the current daemon."""
        return int(os.getxattr(self._mount_point, "system.goosefs.daemon").split()[0])

    def note_progress(self):
        """Restarts the time limit, so that it bounds one step of a long test instead of their sum."""
        os.write(self.process.stdin.fileno(), b"\n")

    def kill(self):
        """Kills the supervisor and the daemon, as the failure of their host would."""
        if not self.process.stdin.closed:
            with adopting_orphans():
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(self.process.pid, signal.SIGKILL)
                self.process.stdin.close()
                self.process.wait()
            # A daemon that is blocked in the kernel may exit late.
            threading.Thread(target=self._reap_group, daemon=True).start()

    def _reap_group(self):
        with contextlib.suppress(ChildProcessError):
            while True:
                os.waitpid(-self.process.pid, 0)

    @contextlib.contextmanager
    def paused(self):
        """Stops the supervisor and the daemon inside a `with` block. The watchdog keeps running."""
        for pid in (self.process.pid, self.pid):
            os.kill(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.killpg(self.process.pid, signal.SIGCONT)

    def replace_daemon(self, how="kill"):
        """Ends the daemon in one of the ways "kill", "terminate" and "restart", and waits for its successor."""
        old = self.pid
        if how == "restart":
            self.cli("restart", self._mount_point)
        else:
            os.kill(old, {"kill": signal.SIGKILL, "terminate": signal.SIGTERM}[how])
        if how == "kill":
            # Before Linux 6.9, a request that the dying daemon has taken fails.
            eventually(lambda: not os.path.exists(f"/proc/{old}"), what="the end of the daemon")
        eventually(lambda: self.pid != old, what="a new daemon")

    def spawn(self, *arguments, binary=None):
        """Starts a `goosefs fuse` command in the mount's environment, and returns its `Popen`."""
        command = [binary or self.binary, "fuse", *arguments]
        pipes = dict.fromkeys(["stdout", "stderr"], subprocess.PIPE)
        return subprocess.Popen(command, env=self._environment, text=True, **pipes)

    def cli(self, *arguments, binary=None):
        """Runs a `goosefs fuse` command that must succeed, and returns its output."""
        process = self.spawn(*arguments, binary=binary)
        try:
            stdout, stderr = process.communicate(timeout=START_SECONDS)
        finally:
            process.kill()
        assert process.returncode == 0, stderr
        return stdout

    def is_mounted(self):
        return f" {self.path} " in Path("/proc/self/mountinfo").read_text()

    def log(self):
        return (self.home / "log").read_text(errors="replace")

    def metric(self, name):
        page = eventually(lambda: get(self.port, "/metrics/prometheus"))
        found = re.search(f"^goosefs_fuse_{re.escape(name)} (.*)$", page, re.MULTILINE)
        return float(found[1]) if found else 0

    def requests(self, operation):
        return self.metric(f'request_seconds_count{{operation="{operation}"}}')

    def wait_until_closed(self):
        """The kernel releases a file some time after `close` has returned."""
        eventually(lambda: self.metric("open_handles") == 0)

    def sh(self, script, *arguments, **options):
        """Runs a bash script in the mount, and returns its output."""
        command = ["bash", "-euo", "pipefail", "-c", script, "bash", *arguments]
        environment = clean_environment() | {"LC_ALL": "C", "HOME": str(self.home), "GIT_CONFIG_NOSYSTEM": "1"}
        done = subprocess.run(
            command, cwd=self.path, env=environment, capture_output=True, text=True, timeout=LIFETIME_SECONDS, **options
        )
        assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
        return done.stdout

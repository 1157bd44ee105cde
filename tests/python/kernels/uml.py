"""Runs tests on Debian's User-Mode Linux, a real kernel that runs as a process.

The guest sees the host's files, and has one processor and only a loopback network. It cannot install prerequisites.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from prerequisites import prepare

HERE = Path(__file__).parent
# Only the pages that the guest has used take memory. Its temporary files are among them.
MEMORY_BYTES = 3 << 30
SHARED_MEMORY = "/dev/shm"
CONSOLE_TAIL_CHARS = 4000
# The kernel's checks of its host, which come before its first own message.
HOST_REFUSAL = re.compile(r"^.*(ptrace.*(failed|not permitted)|must be not mounted noexec).*$", re.MULTILINE | re.I)


def run_pytest(arguments: Sequence[str], directory: Path, seconds: int) -> str:
    """Boots, runs pytest in `tests/python`, and returns its output. Fails the calling test unless pytest succeeds.

    `directory` takes the logs. `seconds` limits the whole run.
    """
    package = Path(prepare("user-mode-linux"))
    [fuse_module] = package.glob("usr/lib/uml/modules/*/kernel/fs/fuse/fuse.ko")
    # Each system call is slow, so no plugin is loaded without need.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    job = {
        "fuse_module": str(fuse_module),
        "command": [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-v", "-ra", "--full", *arguments],
        "directory": str(HERE.parent),
        "environment": environment,
    }
    (directory / "job.json").touch(0o600)
    (directory / "job.json").write_text(json.dumps(job))
    (directory / "output").touch()
    _boot(package / "usr/bin/linux.uml", directory, seconds)
    output, console = ((directory / name).read_text(errors="replace") for name in ["output", "console"])
    if "Linux version" not in console and (refusal := HOST_REFUSAL.search(console)):
        pytest.skip(f"User-Mode Linux cannot run here: {refusal[0]}")
    if not (directory / "status").exists():
        pytest.fail(f"{output}\nThe guest has crashed or timed out:\n{console[-CONSOLE_TAIL_CHARS:]}", pytrace=False)
    if (directory / "status").read_text() != "0":
        pytest.fail(output, pytrace=False)
    return output


def _boot(kernel: Path, directory: Path, seconds: int) -> None:
    library = directory / "xsave.so"
    subprocess.run(["gcc", "-O2", "-shared", "-fPIC", "-o", library, HERE / "xsave.c"], check=True)
    command = ["setpriv", "--pdeathsig", "TERM", "taskset", "--cpu-list", str(_core())]
    command += [str(kernel), f"mem={MEMORY_BYTES >> 20}M", f"uml_dir={directory}"]
    command += ["rootfstype=hostfs", "rw", "con=null", "con0=null,fd:1", f"init={sys.executable}"]
    command += ["--", "-I", "-B", str(HERE / "guest.py"), str(directory)]
    environment = {"PATH": os.environ["PATH"], "LD_PRELOAD": str(library), "TMPDIR": _memory_directory(directory)}
    with open(directory / "console", "wb") as console:
        # The kernel signals its whole process group when it ends.
        guest = subprocess.Popen(
            command, env=environment, stdin=subprocess.DEVNULL, stdout=console, stderr=console, start_new_session=True
        )
    try:
        with contextlib.suppress(subprocess.TimeoutExpired):
            guest.wait(seconds)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(guest.pid, signal.SIGKILL)
        guest.wait()


def _core() -> int:
    """Chooses a core for this pytest process. Each system call of the guest would otherwise wake another one."""
    cores = sorted(os.sched_getaffinity(0))
    worker = os.environ.get("PYTEST_XDIST_WORKER", f"gw{os.getpid()}")
    return cores[int(worker.removeprefix("gw")) % len(cores)]


def _memory_directory(fallback: Path) -> str:
    """Returns a directory for the file that holds the guest's memory. A container's /dev/shm is small and `noexec`."""
    is_executable = not os.statvfs(SHARED_MEMORY).f_flag & os.ST_NOEXEC
    return SHARED_MEMORY if is_executable and shutil.disk_usage(SHARED_MEMORY).free > MEMORY_BYTES else str(fallback)

"""Other vendors' servers and FUSE daemons, which live as long as a run."""

import os
import signal
import socket
import subprocess
import tempfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from bench.harness import Run
from conftest import eventually
from stores.s3 import clean_environment

START_SECONDS = 120


class StartError(Exception):
    """A program is not installed, or exited while it started."""


def program(variable: str) -> str:
    """Returns the path that ./x put in an environment variable."""
    if not (path := os.environ.get(variable)):
        raise StartError(f"not installed; ./x sets {variable} if it can install the program")
    return path


def start(
    run: Run, command: Sequence[str | Path], ready: Callable[[], bool], environment: Mapping[str, str] | None = None
) -> int:
    """Starts a process, waits until it is `ready`, and returns its id. The run's cleanup kills its process group."""
    log = run.cleanup.enter_context(tempfile.NamedTemporaryFile(dir=run.directory, suffix=".log"))
    environment = clean_environment() | dict(environment or {})
    process = subprocess.Popen(
        command, cwd=run.directory, env=environment, stdout=log, stderr=log, start_new_session=True
    )

    def stop() -> None:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    run.cleanup.callback(stop)
    eventually(lambda: process.poll() is not None or ready(), START_SECONDS, f"{command[0]} to be ready")
    if process.returncode is not None:
        raise StartError(f"exited with {process.returncode}: {Path(log.name).read_text(errors='replace')[-1000:]}")
    return process.pid


def mount(run: Run, command: Sequence[str | Path], path: Path, environment: Mapping[str, str] | None = None) -> int:
    """Starts a daemon that mounts `path`, and returns its process id."""
    path.mkdir()
    run.cleanup.callback(subprocess.run, ["fusermount3", "-uzq", str(path)])
    return start(run, command, path.is_mount, environment)


def listens(port: int) -> bool:
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", port)) == 0

"""Runs functions in interpreters of their own, which can fork, exit and import other libraries."""

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

from package.staging import stage
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY, clean_environment

SECONDS_MAX = 300
OFFLINE = {"HF_HUB_OFFLINE": "1", "HF_HUB_DISABLE_TELEMETRY": "1", "GLOO_SOCKET_IFNAME": "lo", "OMP_NUM_THREADS": "1"}


def job_variables(masters, endpoint):
    """Returns the environment of a program that uses both a cluster and its store."""
    keys = {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY, "AWS_DEFAULT_REGION": REGION}
    return keys | {"AWS_ENDPOINT_URL": endpoint, "GOOSEFS_MASTER_ADDR": masters}


def start(function, *arguments, python=sys.executable, environment=()):
    """Starts `MODULE.FUNCTION` of `programs` with text arguments."""
    module = function.partition(".")[0]
    command = [python, "-B", "-u", "-c", f"import sys, {module}; {function}(*sys.argv[1:])", *map(str, arguments)]
    return launch(command, environment)


@contextlib.contextmanager
def launch(command, environment, stderr=None):
    """Starts a command that can import the package. Kills it and its children afterwards."""
    directories = [stage(), Path(__file__).with_name("programs"), dict(environment).get("PYTHONPATH")]
    path = {"PYTHONPATH": ":".join(str(directory) for directory in directories if directory)}
    variables = clean_environment() | OFFLINE | dict(environment) | path
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": stderr}
    with subprocess.Popen(command, env=variables, text=True, start_new_session=True, **pipes) as process:
        try:
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def finish(process):
    """Closes the input, and returns the remaining output once the process and its children have exited."""
    output, _ = process.communicate(timeout=SECONDS_MAX)
    assert process.returncode == 0, output
    return output.strip()


def run(function, *arguments, **options):
    with start(function, *arguments, **options) as process:
        return finish(process)

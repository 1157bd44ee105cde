"""Runs `goosefs runUfsTests`."""

import json
import os
import subprocess

from stores.s3 import clean_environment

SUITE_SECONDS = 900


def start(uri, *flags, environment=()):
    command = [os.environ["GOOSEFS_BIN"], "runUfsTests", "--path", uri, *flags]
    environment = clean_environment() | {"GOOSEFS_CONFIG_FILE": os.devnull} | dict(environment)
    return subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def run(uri, *flags, **options):
    """Returns the exit code, standard output and standard error."""
    with start(uri, *flags, **options) as process:
        try:
            stdout, stderr = process.communicate(timeout=SUITE_SECONDS)
        finally:
            process.kill()
    return process.returncode, stdout, stderr


def capabilities(uri, *flags, failing=(), **options):
    """Requires exactly the `failing` checks to fail, and returns the capabilities that the store has."""
    code, stdout, stderr = run(uri, "--json", *flags, **options)
    assert stdout, stderr
    report = json.loads(stdout)
    failed = [check for check in report["checks"] if not check["passed"]]
    assert [check["name"] for check in failed] == list(failing), failed
    assert code == int(bool(failing)) and report["checks"], stderr
    return {name for name, value in report["capabilities"].items() if value is True}

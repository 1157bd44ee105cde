"""Fixtures: `start_remote` puts a port behind a named network, and `mount_bucket` runs `goosefs mount` through it."""

import contextlib
import subprocess

import pytest

from bench.harness import RemoteStore
from full_cache.conftest import *  # noqa: F403
from fuse.account import Account
from fuse.mount import why_unavailable
from package.staging import stage

stage()


@pytest.fixture(scope="package", autouse=True)
def prerequisites(minio_server):
    if reason := why_unavailable():
        pytest.skip(reason)


@pytest.fixture
def cleanup(tmp_path):
    """Ends before `tmp_path` is removed, because that would walk into a mount whose store is gone."""
    with contextlib.ExitStack() as cleanup:
        yield cleanup


@pytest.fixture
def start_remote(cleanup, s3_server):
    """Takes the network and the rates of `RemoteStore`. The store is MinIO, unless `port` names another."""

    def start(network, port=s3_server.port, **rates):
        return cleanup.enter_context(contextlib.closing(RemoteStore(port, network, **rates)))

    return start


@pytest.fixture
def mount_bucket(cleanup, tmp_path, bucket):
    def print_logs(home):
        for log in home.rglob("*.log"):
            if "journal" not in log.parts and log.stem.isalpha():
                print(log.read_text(errors="replace")[-4000:])

    def mount(remote, settings=()):
        home = tmp_path / "home"
        cleanup.callback(print_logs, home)
        account = cleanup.enter_context(contextlib.closing(Account(home, remote.endpoint)))
        return account.mount(f"s3://{bucket.name}", *(f"-o{key}={value}" for key, value in dict(settings).items()))

    return mount


@pytest.fixture
def spawn(cleanup):
    """Starts a command whose output is discarded, and kills it after the test."""

    def start(*command):
        process = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        # A call that hangs in a mount ends only with the mount, so nothing waits for the process.
        cleanup.callback(process.kill)
        return process

    return start

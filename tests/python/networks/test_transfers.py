"""On every access path, a transfer that advances succeeds, and one that has stopped fails."""

import os
import signal
import subprocess

import pytest

from full_cache.conftest import full
from networks.data import MIB, SHORT_TIMEOUTS, SHORTEST_TIMEOUTS
from networks.transfers import ACCESS_PATHS, CLIENTS, DIRECTIONS, Deployment, Transfer

MBIT_PER_S = 125_000
# With six access paths, each transfer has 23 others beside it.
TRANSFERS_PER_PATH = 4
# A transfer that starts again from its beginning exceeds this multiple of its size.
TRAFFIC_RATIO_MAX = 1.5


@pytest.fixture
def deploy(cleanup, tmp_path, bucket, plain_jvm):
    return lambda settings: Deployment(cleanup, tmp_path, bucket, plain_jvm, settings)


def start_alone(deployment, access_paths, size):
    """Starts a read and a write on each access path. Each has a link of 1 Mbit/s to itself."""
    transfers = [
        Transfer(access_path, direction, f"{access_path}-{direction}", size)
        for access_path in access_paths
        for direction in DIRECTIONS
    ]
    for transfer in transfers:
        deployment.add_namespace(transfer.namespace, MBIT_PER_S)
    deployment.start(transfers)


def assert_all_succeed(deployment, link_seconds):
    outcomes = deployment.outcomes(2 * link_seconds + 60)
    assert {name: outcome for name, outcome in outcomes.items() if outcome != "succeeded"} == {}
    ratios = {name: deployment.carried_bytes(name) / deployment.needed_bytes(name) for name in deployment.links}
    assert {name: ratio for name, ratio in ratios.items() if ratio > TRAFFIC_RATIO_MAX} == {}


# The link needs 25 s, or 143 s, which is more than the default deadline of any request.
@pytest.mark.parametrize("settings, size", [(SHORT_TIMEOUTS, 3 * MIB), full({}, 17 * MIB)], ids=["short", "default"])
def test_a_slow_transfer_succeeds_alone(deploy, settings, size):
    deployment = deploy(settings)
    start_alone(deployment, ACCESS_PATHS, size)
    assert_all_succeed(deployment, size / MBIT_PER_S)


# The link needs 25 s, or 141 s. Each file fits in one request.
@pytest.mark.parametrize("settings, size", [(SHORT_TIMEOUTS, 1280 << 10), full({}, 7 * MIB)], ids=["short", "default"])
def test_slow_transfers_succeed_beside_twenty_others_and_renames_and_listings_work(deploy, bucket, settings, size):
    deployment = deploy(settings)
    for namespace in DIRECTIONS:
        bucket.put_many({f"{namespace}/{name}": b"small" for name in ["listed/a", "listed/b", "file", "tree/a"]})
        deployment.add_namespace(namespace, 10 * MBIT_PER_S)
    deployment.start(
        Transfer(access_path, direction, direction, size, number)
        for access_path in ACCESS_PATHS
        for direction in DIRECTIONS
        for number in range(TRANSFERS_PER_PATH)
    )
    deployment.wait_until_carried(2 * size)

    script = 'cd "$0" && ls listed && mv file renamed && mv tree moved'
    commands = [["sh", "-c", script, deployment.mount / namespace] for namespace in DIRECTIONS]
    shells = [subprocess.Popen(command, stdout=subprocess.PIPE, text=True) for command in commands]
    listings = [shell.communicate(timeout=120)[0] for shell in shells]
    busy_links = {transfer.namespace for transfer in deployment.unfinished()}

    assert_all_succeed(deployment, len(ACCESS_PATHS) * TRANSFERS_PER_PATH * size / (10 * MBIT_PER_S))
    assert [shell.returncode for shell in shells] == [0, 0]
    assert listings == ["a\nb\n", "a\nb\n"]
    for namespace in DIRECTIONS:
        small_files = [key.partition("/")[2] for key, data in bucket.contents(namespace).items() if data == b"small"]
        assert small_files == ["listed/a", "listed/b", "moved/a", "renamed"]
    if not settings:
        assert busy_links == set(DIRECTIONS), "the renames and listings waited for the transfers"


def freeze_store(deployment):
    for link in deployment.links.values():
        link.freeze()


def freeze_worker(deployment):
    os.kill(deployment.cluster.workers[0].pid, signal.SIGSTOP)


def kill_worker(deployment):
    deployment.cluster.kill_worker(0)


@pytest.mark.parametrize(
    "fault, settings, clients, seconds",
    [
        # The other clients wait a minute more, while the master asks the store whether their writes have arrived.
        pytest.param(freeze_store, SHORTEST_TIMEOUTS, ("mount", "gateway"), 60, id="frozen-store-short"),
        pytest.param(freeze_worker, SHORTEST_TIMEOUTS, CLIENTS, 90, id="frozen-worker-short"),
        pytest.param(freeze_store, {}, CLIENTS, 400, id="frozen-store-default", marks=pytest.mark.full),
        pytest.param(freeze_worker, {}, CLIENTS, 300, id="frozen-worker-default", marks=pytest.mark.full),
        pytest.param(kill_worker, {}, CLIENTS, 180, id="killed-worker-default", marks=pytest.mark.full),
    ],
)
def test_a_transfer_fails_when_the_store_or_the_worker_dies(deploy, fault, settings, clients, seconds):
    """Jobs are left out, because they wait for the store and for another worker."""
    deployment = deploy(settings)
    start_alone(deployment, clients, 7 * MIB)
    deployment.wait_until_carried(64 << 10)
    fault(deployment)
    assert {name: outcome for name, outcome in deployment.outcomes(seconds).items() if outcome != "failed"} == {}

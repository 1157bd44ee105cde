"""One table of faults. Each strikes a call of every access path at once, and the bucket is the judge."""

import contextlib
import random
import signal
import uuid
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from faults import paths
from full_cache.cache import Cache, Layout
from fuse.mount import why_unavailable
from launcher import eventually
from stores.s3 import Bucket

DATA = random.Random(0).randbytes(200_000)
SECONDS = 120
# A call that does not wait has failed by then.
OUTAGE_SECONDS = 1


@pytest.fixture(scope="module")
def cache(tmp_path_factory, minio_server):
    # With this timeout, the worker hands a store's outage on to its clients.
    layout = Layout(file_bytes=len(DATA), files_per_worker=20, settings={"goosefs.worker.ufs.read.timeout": "1s"})
    with contextlib.ExitStack() as cleanup:
        cache = Cache(cleanup, tmp_path_factory.mktemp("faults"), Bucket(minio_server), layout)
        cache.fill()
        yield cache


@pytest.fixture(scope="module")
def access_paths(cache, plain_jvm, tmp_path_factory):
    if reason := why_unavailable():
        pytest.skip(reason)
    cluster = cache.cluster
    with contextlib.ExitStack() as cleanup:
        yield {
            "mount": paths.mount(cleanup, cluster),
            "gateway": paths.gateway(cleanup, cluster),
            "jar": paths.jar(cleanup, cluster, plain_jvm),
            "command": paths.command_line(cluster, tmp_path_factory.mktemp("local")),
            **paths.python(cluster),
        }


class Calls:
    """The same call on each access path, each with its own key. It sends the request `operation` to the store."""

    def __init__(self, cache, access_paths, operation):
        self.cache = cache
        self.operation = operation
        self.prefix = uuid.uuid4().hex
        self.paths = {f"{self.prefix}-{name}": path for name, path in access_paths.items()}
        self.everything = dict.fromkeys(self.paths, DATA)
        if operation == "GetObject":
            cache.bucket.put_many(self.everything)

    def start(self, rule=None):
        """Starts the calls, and waits until the proxy's `rule` has caught each one."""
        pool = ThreadPoolExecutor(len(self.paths))
        self.futures = {
            key: pool.submit(path.read, key) if self.operation == "GetObject" else pool.submit(path.write, key, DATA)
            for key, path in self.paths.items()
        }
        pool.shutdown(wait=False)
        if rule:
            eventually(lambda: {request.key for request in rule.requests} >= set(self.paths), SECONDS, "all requests")

    def keep_waiting(self, seconds=OUTAGE_SECONDS):
        wait(self.futures.values(), seconds)
        assert {key: future.exception() for key, future in self.futures.items() if future.done()} == {}

    def failures(self):
        return {key: error for key, future in self.futures.items() if (error := future.exception(SECONDS))}


def no_worker(cache, calls):
    cache.cluster.kill_worker(0)
    try:
        calls.start()
        calls.keep_waiting()
    finally:
        cache.cluster.start_worker_again(0)


def a_frozen_worker(cache, calls):
    process = cache.cluster._worker_process(0)
    process.send_signal(signal.SIGSTOP)
    try:
        calls.start()
        calls.keep_waiting()
    finally:
        process.send_signal(signal.SIGCONT)


def a_crash_before_the_store_acts(cache, calls, after=False):
    with cache.proxy.hold(calls.operation, after=after) as held:
        calls.start(held)
        cache.cluster.kill_worker(0)
        held.discard()
    cache.cluster.start_worker_again(0)


def a_crash_after_the_store_has_acted(cache, calls):
    a_crash_before_the_store_acts(cache, calls, after=True)


def a_throttling_store(cache, calls):
    with cache.proxy.refuse(calls.operation, status=503, code="SlowDown") as refused:
        calls.start(refused)
        calls.keep_waiting(3 * OUTAGE_SECONDS)


def a_lost_response(cache, calls):
    with cache.proxy.refuse(calls.operation, status=500, code="InternalError", after=True) as refused:
        calls.start(refused)


FAULTS = [
    no_worker,
    a_frozen_worker,
    a_crash_before_the_store_acts,
    a_crash_after_the_store_has_acted,
    a_throttling_store,
    a_lost_response,
]


@pytest.mark.parametrize("fault", FAULTS)
def test_a_read_outlasts(cache, access_paths, fault):
    calls = Calls(cache, access_paths, "GetObject")
    fault(cache, calls)
    assert calls.failures() == {}
    assert [key for key, future in calls.futures.items() if future.result() != DATA] == []


@pytest.mark.parametrize("fault", FAULTS)
def test_a_write_outlasts(cache, access_paths, fault):
    calls = Calls(cache, access_paths, "PutObject")
    fault(cache, calls)
    assert calls.failures() == {}
    assert [key for key in calls.paths if cache.bucket.get(key) != DATA] == []


@pytest.mark.parametrize("operation", ["GetObject", "PutObject"])
def test_a_denial_is_final(cache, access_paths, operation):
    calls = Calls(cache, access_paths, operation)
    before = cache.bucket.keys(calls.prefix)
    with cache.proxy.refuse(operation):
        calls.start()
        assert calls.failures().keys() == calls.paths.keys()
    assert cache.bucket.keys(calls.prefix) == before
    # The kernel repeats a failed read by itself. A client that waited would send dozens of requests.
    assert max(len(cache.proxy.requests(operation, key)) for key in calls.paths) <= 6

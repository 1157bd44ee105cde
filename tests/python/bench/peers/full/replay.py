"""Replays a trace on every system and policy at once."""

import collections
import contextlib
import os
import posixpath
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.harness import RemoteStore, Run, disk_bytes
from bench.peers.comparison import excusing_peers, start_system
from bench.peers.full.counts import Count, Outcome
from bench.peers.full.traces import FILE_BYTES, QUOTA_FILES, TRACES, DataSets, Trace
from bench.peers.system import CacheConfig, System, new_path
from full_cache.data import File, total_bytes
from fuse.mount import read_and_drop_pages

UPLOADS_IN_FLIGHT = 16
READS_PER_DISK_SAMPLE = 13
# Prefetch and asynchronous caching count as finished after this time without traffic.
IDLE_SECONDS = 0.5
MAX_IDLE_CHECKS = 120


class Contender:
    """One system with one policy."""

    def __init__(self, run: Run, kind: type[System], cache: CacheConfig) -> None:
        self.kind = kind
        self.cache = cache
        self._run = run
        self._cleanup = run.cleanup.enter_context(contextlib.ExitStack())
        self._system: System | None = None

    def instance_for(self, trace: Trace) -> System:
        """Returns a mounted instance. If it is reused, the data of earlier rows is part of what fills its cache."""
        if not (self._system and self.kind.starts_slowly and trace.starts_full):
            self.stop()
            self._system = start_system(self.kind, self._run.branch(self._cleanup), self.cache)
            self._system.mount_point()
        return self._system

    def stop(self) -> None:
        self._system = None
        self._cleanup.close()


class FullCaches:
    """Measures rows. `unavailable` has the cause for each system that cannot run. Servers start on first use."""

    def __init__(self, run: Run, kinds: Iterable[type[System]], unavailable: Mapping[str, str]) -> None:
        self._run = run
        self._bucket = run.bucket
        self._unavailable = unavailable
        self._quota_files = run.scaled(QUOTA_FILES)
        self._quota_bytes = self._quota_files * FILE_BYTES
        self._contenders = [
            Contender(run, kind, CacheConfig(self._quota_bytes, policy)) for kind in kinds for policy in kind.policies
        ]

    def measure(self, row: str) -> Outcome:
        trace = TRACES[row](DataSets(new_path().removeprefix("/"), self._quota_files))
        self._bucket.put_many({file.key: file.content() for file in trace.files()})
        counts: dict[Contender, Count] = {}
        systems = {}
        for contender in self._contenders:
            with _recording_failure(contender, counts):
                if cause := self._unavailable.get(contender.kind.name):
                    raise RuntimeError(cause)
                systems[contender] = contender.instance_for(trace)
        # The pool is not joined on a signal, because a reader may end only when its mount is stopped.
        pool = ThreadPoolExecutor(max(1, len(systems)))
        replays = {contender: pool.submit(replay, system, trace) for contender, system in systems.items()}
        pool.shutdown()
        for contender, finished in replays.items():
            with _recording_failure(contender, counts):
                counts[contender] = finished.result()
        return Outcome(
            title=trace.title,
            quota_bytes=self._quota_bytes,
            read_bytes=total_bytes(list(trace.measured)),
            optimum_bytes=trace.optimum_bytes(self._quota_bytes),
            counts=[counts[contender] for contender in self._contenders],
        )


@contextlib.contextmanager
def _recording_failure(contender: Contender, counts: dict[Contender, Count]) -> Iterator[None]:
    """Records a peer that fails as not run, and stops it, so that the next row gets a new instance."""
    name = contender.kind.name
    causes: dict[str, str] = {}
    with excusing_peers(name, causes):
        yield
    if causes:
        counts[contender] = Count(name, _policy(contender.kind, contender.cache), not_run=causes[name])
        contender.stop()


def _policy(kind: type[System], cache: CacheConfig) -> str:
    return f"{cache.policy} (default)" if cache.policy == kind.policies[0] else str(cache.policy)


def replay(system: System, trace: Trace) -> Count:
    if not system.serves_objects:
        _import_files(system, trace.files())
    mount = system.mount_point()
    for directory in _directories(trace.files()):
        os.listdir(mount / directory)
    for file in trace.warm_up:
        _verify(mount, file)
    for directory in _directories(trace.loaded):
        system.load(f"/{directory}")
    _traffic_until_idle(system.run.remote)

    # The pause is counted, because a system might use it to fetch or recheck files.
    time.sleep(trace.pause_seconds / system.run.shrink)
    peak_bytes = 0
    for number, file in enumerate(trace.measured):
        if number % READS_PER_DISK_SAMPLE == 0:
            peak_bytes = max(peak_bytes, disk_bytes(system.cache_directory()))
        _verify(mount, file)
    traffic = _traffic_until_idle(system.run.remote)
    return Count(system.name, _policy(type(system), system.cache), traffic["bytes"], traffic["requests"], peak_bytes)


def _import_files(system: System, files: Sequence[File]) -> None:
    """Writes the files through a system that has its own format, and evicts them."""
    with ThreadPoolExecutor(UPLOADS_IN_FLIGHT) as pool:
        list(pool.map(lambda file: system.put(f"/{file.key}", file.content()), files))
    for directory in _directories(files):
        system.refresh(f"/{directory}")


def _directories(files: Iterable[File]) -> list[str]:
    return sorted({posixpath.dirname(file.key) for file in files})


def _verify(mount: Path, file: File) -> None:
    if read_and_drop_pages(mount / file.key) != file.content():
        raise AssertionError(f"{file.key} has the wrong content")


def _traffic_until_idle(store: RemoteStore) -> collections.Counter[str]:
    """Waits until the store is idle, and returns its `bytes` and `requests` since the previous call."""
    total: collections.Counter[str] = collections.Counter()
    for _ in range(MAX_IDLE_CHECKS):
        time.sleep(IDLE_SECONDS)
        traffic = store.take_traffic()
        if not traffic.total_requests and not traffic.down_bytes:
            return total
        total.update(bytes=traffic.down_bytes, requests=traffic.total_requests)
    raise TimeoutError(f"the store is still busy {MAX_IDLE_CHECKS * IDLE_SECONDS:.0f} s after the last read")

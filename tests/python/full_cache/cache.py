"""A cluster with a small quota, and a proxy that counts the bytes that its store sends."""

import contextlib
import dataclasses
import json
import tempfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from bench.split_cluster import SplitCluster
from full_cache.data import PACKED, File, total_bytes
from launcher import SMALL_JOURNAL, eventually
from stores.proxy import Proxy
from stores.s3 import Bucket

TIERS = "goosefs.worker.tieredstore"


@dataclasses.dataclass(frozen=True)
class Layout:
    file_bytes: int = PACKED
    files_per_worker: int = 100
    workers: int = 1
    # Objects from a store have blocks of 64 MiB, so files with other blocks are written through the cluster.
    block_bytes: int | None = None
    # The part of the quota that is in a second tier.
    lower_tier: float = 0
    settings: Mapping[str, object] = dataclasses.field(default_factory=dict)
    cluster_type: type[SplitCluster] = SplitCluster
    proxy_type: type[Proxy] = Proxy
    namespace_flags: Sequence[str] = ()

    def quotas(self, directory: Path) -> dict[str, object]:
        quota_bytes = self.files_per_worker * self.file_bytes
        lower_bytes = round(quota_bytes * self.lower_tier)
        settings: dict[str, object] = {f"{TIERS}.level0.dirs.quota": quota_bytes - lower_bytes}
        if lower_bytes:
            assert self.workers == 1, "workers cannot share the second tier's directory"
            settings[f"{TIERS}.levels"] = 2
            settings[f"{TIERS}.level1.alias"] = "HDD"
            settings[f"{TIERS}.level1.dirs.path"] = directory / "lower"
            settings[f"{TIERS}.level1.dirs.quota"] = lower_bytes
        return settings


class Cache:
    """Serves `bucket` at /data. The size of a data set is a multiple of all workers' quotas together."""

    def __init__(self, cleanup: contextlib.ExitStack, directory: Path, bucket: Bucket, layout: Layout) -> None:
        self.cleanup = cleanup
        self.bucket = bucket
        self.layout = layout
        self.proxy = cleanup.enter_context(layout.proxy_type(bucket.server.port))
        self.cluster = layout.cluster_type(directory, {**SMALL_JOURNAL, **layout.quotas(directory), **layout.settings})
        cleanup.callback(self.cluster.close)
        self.cluster.start().add_workers(layout.workers - 1)
        self.cluster.mount("data", f"s3://{bucket.name}/", self.proxy.endpoint, *layout.namespace_flags)

    def fill(self) -> list[File]:
        """Overfills the cache with files that are read once, and returns them."""
        # Hashing does not divide the files evenly among workers.
        files = self.upload("filler", 1.1 if self.layout.workers == 1 else 1.25)
        fs = self.cluster.client()
        for file in files:
            assert fs.read_file(f"/data/{file.key}") == file.content(), file.key
        return files

    def name_files(self, directory: str, size: float) -> list[File]:
        count = round(size * self.layout.files_per_worker * self.layout.workers)
        return [File(f"{directory}/{number:04}", self.layout.file_bytes) for number in range(count)]

    def upload(self, directory: str, size: float) -> list[File]:
        """Creates a data set in the store, without caching it."""
        files = self.name_files(directory, size)
        if self.layout.block_bytes is None:
            self.bucket.put_many({file.key: file.content() for file in files})
            return files
        with tempfile.TemporaryDirectory() as local:
            for file in files:
                Path(local, Path(file.key).name).write_bytes(file.content())
            block_size = f"-Dgoosefs.user.block.size.bytes.default={self.layout.block_bytes}"
            write_type = "-Dgoosefs.user.file.writetype.default=THROUGH"
            self.cluster.cli("fs", "copyFromLocal", local, f"/data/{directory}", block_size, write_type)
        return files

    def store_bytes(self, files: list[File] | None = None) -> int:
        """Returns the bytes that the store has sent so far, of these files or of all."""
        eventually(lambda: self.proxy.in_flight == 0, what="an idle store")
        keys = {file.key for file in files or []}
        requests = self.proxy.requests("GetObject", where=lambda request: files is None or request.key in keys)
        return sum(request.response_bytes for request in requests)

    def meter(self, reads: list[File]) -> Callable[[], float]:
        """Returns a function that gives the store's bytes of these files from now on, per byte of `reads`."""
        before = self.store_bytes(reads)
        return lambda: (self.store_bytes(reads) - before) / total_bytes(reads)

    def report(self, name: str) -> Any:
        return json.loads(self.cluster.cli("fsadmin", "report", name, "--json"))

    def used_share(self) -> float:
        directories = self.report("capacity")["directories"]
        used_bytes: int = sum(directory["usedBytes"] for directory in directories)
        capacity_bytes: int = sum(directory["capacityBytes"] for directory in directories)
        return used_bytes / capacity_bytes

    def restart_worker(self, index: int = 0) -> None:
        self.cluster.stop_worker(index)
        worker = self.cluster.start_worker_again(index)
        eventually(lambda: worker.metric("goosefs_worker_registrations_total"), 60, "the registration")

"""Keeps the cache of a `goosefs local` cluster evicting while another test runs on it."""

import concurrent.futures
import contextlib
import threading

from conftest import eventually
from package.staging import stage

MIB = 1 << 20
QUOTA_MIB = 16
# The default policy would protect the test's files from a scan.
SMALL_CACHE = {
    "goosefs.worker.tieredstore.level0.dirs.quota": f"{QUOTA_MIB}MB",
    "goosefs.worker.block.annotator.class": "LRUAnnotator",
}
PAUSE_SECONDS = 0.5


class Churn:
    """Reads twice as much as fits into `SMALL_CACHE`, from a namespace of its own."""

    def __init__(self, cluster):
        stage()
        from goosefs_io import GooseFileSystem

        self.fs = GooseFileSystem(cluster.address, skip_instance_cache=True)
        store = cluster.directory.with_name(f"{cluster.directory.name}-filler")
        store.mkdir()
        self.paths = []
        for number in range(2 * QUOTA_MIB):
            (store / str(number)).write_bytes(bytes(MIB))
            self.paths.append(f"/filler/{number}")
        cluster.cli("ns", "create", "filler", f"file://{store}")

    def turn_over(self):
        """Evicts every block that was not used meanwhile. Outlasts a restart of the cluster."""
        for path in self.paths:
            eventually(lambda path=path: self._read(path), 60, f"a read of {path}")

    @contextlib.contextmanager
    def running(self):
        def repeat():
            while not stopped.wait(PAUSE_SECONDS):
                self.turn_over()

        stopped = threading.Event()
        self.turn_over()
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            reader = pool.submit(repeat)
            try:
                yield
            finally:
                stopped.set()
            reader.result()

    def _read(self, path):
        try:
            return self.fs.cat_file(path)
        except OSError:
            return None

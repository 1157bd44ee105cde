"""Cold reads of HDFS files through GooseFS, against Hadoop's own client in the same JVM.

A MiniDFSCluster with one DataNode holds the files, which stay in the page cache. Each round reads them in 1 MiB calls,
first with Hadoop's client and then through a new cluster that caches them on disk. The first round is a warm-up.
"""

import contextlib
import random
import statistics
from collections.abc import Iterator

from bench import harness
from bench.harness import Figure, Run
from spark.connectors import accelerated
from spark.gateway import Job, Jvm
from stores.cluster import Cluster
from stores.hdfs import MiniDfs

FILES = 4
FILE_BYTES = 200_000_000
TARGET = 1.2


def cold_read(run: Run) -> Iterator[Figure]:
    dfs = run.cleanup.enter_context(MiniDfs(run.directory / "dfs", java_options=()))
    length, names = run.scaled(FILE_BYTES), [f"part-{number}" for number in range(FILES)]
    content = random.Random(0).randbytes(length)
    for name in names:
        dfs.write(f"/data/{name}", content)
    jvm = run.cleanup.enter_context(contextlib.closing(Jvm(run.directory, [], options=[])))

    def seconds(uri: str, settings: dict[str, str]) -> float:
        with contextlib.closing(Job(jvm, uri, settings)) as job:
            job.fs.listStatus(job.path(""))
            elapsed, lengths = harness.timed(lambda: [jvm.java.Reads.drain(job.fs.open(job.path(it))) for it in names])
        assert lengths == [length] * FILES
        return elapsed

    def cold(number: int) -> float:
        settings = {"goosefs.worker.tieredstore.level0.dirs.quota": "2GB"}
        with contextlib.closing(Cluster(run.directory / f"cluster{number}", settings)) as cluster:
            cluster.start().cli("ns", "create", "data", f"{dfs.uri}/data")
            elapsed = seconds(f"gfs://{cluster.address}/data", accelerated(cluster.address))
            cluster.cli("ns", "delete", "data")
            return elapsed

    # The first round lets the JIT compile the DataNode and both clients, and is not counted.
    rounds = [(seconds(f"{dfs.uri}/data", {}), cold(number)) for number in range(run.rounds + 1)][1:]
    direct_rate, cold_rate = (FILES * length / 1e6 / statistics.median(times) for times in zip(*rounds, strict=True))
    ratio = statistics.median(through / direct for direct, through in rounds)
    yield Figure("Hadoop's HDFS client", f"{direct_rate:.0f} MB/s")
    measured = f"{ratio:.2f}× the time, {cold_rate:.0f} MB/s"
    yield Figure("cold read through GooseFS", measured, f"≤ {TARGET}×", ratio <= TARGET)


if __name__ == "__main__":
    harness.main({"cold": cold_read})

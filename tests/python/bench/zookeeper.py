"""Journal flush latency of Raft and of ZooKeeper mode, and the failover time of ZooKeeper mode.

All servers share one disk, and Raft, HDFS and the shared directory all sync to it. Flush latency is the mean of
`Master.JournalFlushTimer` for serial creates. Each batch is a new HDFS file, which costs more than an append. A
failover lasts from SIGKILL until `fs mkdir` succeeds, with a ZooKeeper tick of 2 s and a session timeout of 10 s.
"""

import statistics
import time
from collections.abc import Iterable
from typing import Any

import goosefs

from bench.harness import Figure, Run, main
from stores.hdfs import MiniDfs
from zookeeper.servers import SharedGroup, ZooKeeper

WARM_UP_CHANGES = 200
CHANGES = 200
TARGET_RATIO = 0.35
# The defaults of ZooKeeper's sample configuration and of goosefs.zookeeper.session.timeout.
TICK_MS = 2000
SESSION_SECONDS = 10
TARGET_EXTRA_SECONDS = 3
TIMER = "Master_JournalFlushTimer"


def start(run: Run, name: str, zookeeper: ZooKeeper, folder: str | None) -> SharedGroup:
    """Starts three masters with a shared journal in `folder`, or with Raft."""
    settings = {"goosefs.zookeeper.session.timeout": f"{SESSION_SECONDS}s"}
    group = SharedGroup(run.directory / name, zookeeper.port, folder, settings)
    group.uses_raft = folder is None
    run.cleanup.callback(group.stop)
    group.start()
    return group


def mean_flush_ms(group: SharedGroup, client: Any, prefix: str, count: int) -> float:
    """Creates cache-only empty files one after another, and returns the leader's mean time from proposal to commit."""
    leader = group.leader()

    def totals() -> tuple[int, int]:
        entries = group.metric(leader, f"{TIMER}_Count")
        return entries * group.metric(leader, f"{TIMER}_MeanUs"), entries

    before = totals()
    for number in range(count):
        client.write_file(f"/{prefix}-{number}", b"", write_type=goosefs.WriteType.MustCache)
    after = totals()
    assert group.leads(leader) and after[1] - before[1] >= count, "the leader changed during the measurement"
    return (after[0] - before[0]) / (after[1] - before[1]) / 1000


def flush(run: Run) -> Iterable[Figure]:
    zookeeper = run.cleanup.enter_context(ZooKeeper(run.directory / "zookeeper", TICK_MS))
    hdfs = run.cleanup.enter_context(MiniDfs(run.directory / "hdfs", datanodes=3, java_options=()))
    folders = {
        "Raft, three masters": None,
        "ZooKeeper mode, HDFS with three DataNodes": f"{hdfs.uri.rstrip('/')}/journal",
        "ZooKeeper mode, shared directory": str(run.directory / "shared"),
    }
    means = []
    for number, (name, folder) in enumerate(folders.items()):
        group = start(run, f"group{number}", zookeeper, folder)
        client = group.client()
        mean_flush_ms(group, client, "warm-up", run.scaled(WARM_UP_CHANGES))
        rounds = [mean_flush_ms(group, client, f"round{n}", run.scaled(CHANGES)) for n in range(run.rounds)]
        group.stop()
        means.append(statistics.median(rounds))
        yield Figure(f"Journal flush, {name}", f"{means[-1]:.2f} ms ({min(rounds):.2f} to {max(rounds):.2f})")
    raft, on_hdfs, on_directory = means
    ratio = raft / on_hdfs
    yield Figure("Raft against HDFS", f"{ratio:.2f}×", f"≤ {TARGET_RATIO}×", ratio <= TARGET_RATIO)
    yield Figure("Raft against the shared directory", f"{raft / on_directory:.2f}×")


def failover(run: Run) -> Iterable[Figure]:
    zookeeper = run.cleanup.enter_context(ZooKeeper(run.directory / "zookeeper", TICK_MS))
    group = start(run, "group", zookeeper, str(run.directory / "shared"))
    seconds = []
    for number in range(run.rounds):
        leader = group.leader()
        began = time.perf_counter()
        group.kill(leader)
        group.successor(leader)
        group.run("fs", "mkdir", f"/after-{number}")
        seconds.append(time.perf_counter() - began)
        group.start_master(leader)
        group.wait_until_registered(leader)
    limit = SESSION_SECONDS + TARGET_EXTRA_SECONDS
    yield Figure(
        f"From SIGKILL of the leader to the next acknowledged change, {SESSION_SECONDS} s session timeout",
        f"median {statistics.median(seconds):.1f} s, maximum {max(seconds):.1f} s",
        f"≤ {limit} s",
        max(seconds) <= limit,
    )


if __name__ == "__main__":
    main({"flush": flush, "failover": failover})

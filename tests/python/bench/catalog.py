"""The parts of `./x bench`, and the `--only PART[:ROW,...]` argument that selects them."""

import dataclasses
from collections.abc import Collection, Sequence


@dataclasses.dataclass(frozen=True)
class Part:
    """One group of figures. Unless it has `rust_rows`, the module of the same name defines its rows."""

    summary: str
    # The optional programs that `./x` must prepare for it.
    needs: Sequence[str] = ()
    rust_rows: Sequence[str] = ()
    # Whether a missed target fails the run. Most targets depend on spare cores for the clients and the store.
    is_strict: bool = False
    # Whether it runs without --only.
    is_default: bool = True


PARTS = {
    "quick": Part("Short rows against another build and a floor, as with --quick; 5 minutes", is_default=False),
    "peers": Part("Alluxio, JuiceFS, MinIO and rclone beside GooseFS; 40 minutes", needs=["peers", "hadoop"]),
    "day": Part("Mixed work in a full cache, beside no cache and peers; 120 minutes", needs=["peers", "hadoop"]),
    "models": Part("Cold loads of a model file, against a parallel download"),
    "checkpoints": Part("Checkpoints on a mount, against a direct upload", needs=["hadoop"]),
    "changes": Part("Store requests and time of small writes, renames and deletes; 2 minutes"),
    "dlio": Part("DLIO on a mount, beside a local disk, JuiceFS and rclone; 5 minutes", needs=["peers", "dlio"]),
    "python": Part("The Python package beside other clients and a local disk", needs=["python"]),
    "columns": Part("Store bytes and time for cold Parquet columns; 1 minute", needs=["python"]),
    "engines": Part("TPC-H in Polars, ClickHouse and DuckDB through the gateway"),
    "reads": Part("Random cold reads, under-store fallback, and memory under slow readers; 1 minute"),
    "prefetch": Part("The gain of each kind of prefetch on its own workload; 3 minutes", needs=["hadoop"]),
    "hot": Part("Many readers of one file on bandwidth-limited workers; needs root"),
    "zones": Part("Warm bytes that cross three zones, with and without a cache in each; needs root, 1 minute"),
    "small-files": Part("Disk space, inodes, memory and restart time of a worker with many small files"),
    "disk": Part("Reads of a data set that is larger than the page cache, against fio"),
    "fuse": Part("Reads through a mount against a local file and rclone, and its memory; 4 minutes"),
    "one-command": Part("`goosefs mount`: the first byte against rclone, idle memory, and time to an error; 1 minute"),
    "mounts": Part("Everyday work on `goosefs mount`, beside other mounts of a bucket; 20 minutes", needs=["s3fs"]),
    "networks": Part("`goosefs mount` on slow, wide, late and throttled networks; 25 minutes", needs=["s3fs"]),
    "jobs": Part("Load jobs against rclone, their memory, and their effect on warm reads; 4 minutes"),
    "security": Part("The cost of TLS, authentication, ACLs and the audit log; 2 minutes"),
    "spark": Part("Spark queries and an ETL job, against the bare connector; 6 minutes", needs=["hadoop"]),
    "tables": Part("Partition lookup in a Hive metastore, and the first query after `table load`", needs=["hadoop"]),
    "s3": Part("The S3 gateway beside MinIO: reads, listings and uploads"),
    "mistakes": Part("Time until a wrong endpoint, bucket or key is explained"),
    "cos": Part("Cold reads of a single-block object from the COS mock, against the S3 mock"),
    "hdfs": Part("Cold reads from HDFS against Hadoop's own client; 2 minutes", needs=["hadoop"]),
    "freshness": Part("Listings of cold trees, the cost of rechecks, and memory on ten million keys; 15 minutes"),
    "shares": Part("A namespace with a bandwidth limit, and another one beside it; 2 minutes"),
    "sync": Part("Delay until active sync shows an outside change; 2 minutes"),
    "activity": Part("The cost of counting reads by directory and user; 1 minute"),
    "savings": Part("Store traffic and cost for a skewed mix of reads, at four cache sizes; 2 minutes"),
    "full-cache": Part("Store bytes of epochs, hot sets and new data in a full cache"),
    "waits": Part("The share of a training's reads that wait for the store, at five cache sizes; 2 minutes"),
    "growth": Part("Cost per call at ten times the files, entries and clients, and scaling with workers; 5 minutes"),
    "metacache": Part("Renames with a full metadata cache, under LRU and the baseline RANDOM; 2 minutes"),
    "block-reports": Part("A heartbeat's blocks, against lookups through the cache", rust_rows=["block-reports"]),
    "many-clients": Part("Idle connections, parallel downloads, and leader calls per file", needs=["python"]),
    "web": Part("File-browser pages by directory size; 2 minutes"),
    "zookeeper": Part("ZooKeeper mode: journal flush latency against Raft, and failover time; 2 minutes"),
    "kubernetes": Part("Installation time and warm reads in a pod; needs root, 5 minutes", needs=["kubernetes"]),
    "soak": Part("Resource use under long churn; 70 minutes", needs=["hadoop"], is_strict=True, is_default=False),
    "wire": Part("Metadata calls per CPU-second, for official and native clients", rust_rows=["wire"], is_strict=True),
    "group": Part("Metadata calls per CPU-second of the leader of three masters", rust_rows=["group"]),
    "warm": Part("A warm read by the official client, against a bare server", rust_rows=["warm"], is_strict=True),
    "advisor": Part("CPU cost of the cache advisor", rust_rows=["advisor"], is_strict=True),
    "overload": Part("Load shedding of a master at twice its capacity", rust_rows=["overload"], is_strict=True),
    "failover": Part(
        "Pause of writes when the leader fails; 30 minutes", rust_rows=["killed", "silent", "stalled"], is_strict=True
    ),
    "takeover": Part("A new leader with 1,000 simulated workers; 3 minutes", rust_rows=["takeover"], is_strict=True),
    "scale": Part("A master's memory, disk and start-up with ten million files", rust_rows=["scale"], is_strict=True),
    "rebuild": Part("Time and bytes to rebuild an empty master", rust_rows=["rebuild"], is_default=False),
}

# Groups of rows and names from earlier releases, with the selection that each stands for.
ALIASES = {
    "audit-log": "security:audit-log",
    "cold": "peers:cold-small,cold-large",
    "in-process": "wire",
    "load": "freshness:memory",
    "metadata": "wire",
    "own-reads": "peers:random-4k-tcp,small-tcp,sequential-tcp,random-4k-local,small-local,sequential-local",
    "own-writes": "peers:write-through,cache-write",
    "past": "reads:fallback",
    "peers-full": "peers:full-epochs-empty,full-epochs-25,full-epochs-50,full-epochs-80,full-hot-set,full-loaded",
    "pieces": "reads:random",
    "remote:read": "peers:cold-large",
    "remote:write": "peers:write-through",
    "remote:rename": "peers:directory-rename",
    "remote:small": "peers:cold-small",
    "remote:random": "reads:random",
    "slow-readers": "reads:slow-readers",
    "start": "scale",
    "ways": "peers:sequential-tcp",
}


@dataclasses.dataclass(frozen=True)
class Selection:
    """A part, and the rows to measure. No rows means all rows of its module."""

    part: str
    rows: Sequence[str]


def select(text: str, default_rows: Sequence[str] = ()) -> list[Selection]:
    """Resolves one `--only` argument, or raises ValueError. A module checks its own rows when it starts.

    `default_rows` apply if `text` names no rows, and its part has a choice of them.
    """
    if text in ALIASES:
        return select(ALIASES[text])
    name, colon, listed = text.partition(":")
    rows = listed.split(",") if colon else default_rows
    if "" in rows:
        raise ValueError("a row name is empty")
    if name in ALIASES:
        raise ValueError(f"`{name}` has no rows")
    if aliased_rows := [alias.partition(":")[2] for alias in ALIASES if alias.startswith(f"{name}:")]:
        return [selection for row in choose(name, rows, aliased_rows) for selection in select(f"{name}:{row}")]
    if name not in PARTS:
        raise ValueError(f"there is no part `{name}`; choose from {', '.join(PARTS)}")
    rust_rows = PARTS[name].rust_rows
    if len(rust_rows) == 1 and not colon:
        return [Selection(name, rust_rows)]
    return [Selection(name, choose(name, rows, rust_rows) if rust_rows else rows)]


def choose(part: str, rows: Sequence[str], known: Collection[str]) -> list[str]:
    for row in rows:
        if row not in known:
            raise ValueError(f"`{part}` has no row `{row}`; choose from {', '.join(known)}")
    return list(rows or known)


def describe() -> str:
    """Returns the list for `--help`."""
    lines = ["parts, with approximate times:"]
    for name, part in PARTS.items():
        lines.append(f"  {name:<15}{part.summary}{'' if part.is_default else '; runs only on request'}")
    lines += ["", "aliases:"]
    lines += [f"  {alias:<15}{target}" for alias, target in ALIASES.items()]
    return "\n".join(lines)

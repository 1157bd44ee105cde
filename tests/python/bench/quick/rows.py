"""The rows of the quick comparison. Most are rows of `peers`, under the same names."""

import dataclasses
from functools import partial

from bench.engines import ENGINES
from bench.peers import rows as peers
from bench.peers.system import Client, Work
from bench.peers.workloads import Files, Sampler, repeat
from bench.quick import gateway, mounts


@dataclasses.dataclass(frozen=True)
class Row:
    measured: peers.Row
    # The file that one call transfers, if the figures are to be given per GiB instead of per call.
    file: Files | None = None
    # Whether it runs without --only. The default rows must fit into ten minutes on two cores.
    is_default: bool = True


def direct_scan(client: Client) -> Sampler:
    """Reads with O_DIRECT, because the kernel's page cache would otherwise serve every call without the daemon."""
    assert client.mount
    direct = dataclasses.replace(client, driver=client.system.driver(client.mount, "--direct"))
    return repeat("read", peers.LARGE, 1, direct)


ROWS = {
    "create-32": Row(peers.ROWS["create-32"]),
    "stat-32": Row(peers.ROWS["stat-32"]),
    "sequential-tcp": Row(peers.ROWS["sequential-tcp"], peers.LARGE),
    "list-fuse": Row(peers.ROWS["list-fuse"]),
    "small-fuse": Row(peers.ROWS["small-fuse"]),
    "small-store-mount": Row(
        dataclasses.replace(
            peers.ROWS["small-fuse"], title="The same on a mount of a store", work=Work.STORE_MOUNT_READ
        )
    ),
    "epoch": Row(peers.ROWS["epoch"]),
    "large-epoch": Row(
        peers.Row("Epoch of 800 files of 256 KiB, a third cached, FUSE", Work.REMOTE_FUSE, mounts.large_epochs)
    ),
    "miss-fuse": Row(peers.Row("Miss of 256 KiB, FUSE", Work.REMOTE_FUSE, peers.each(mounts.misses))),
    "model-fuse": Row(peers.Row("Cold safetensors model of 384 MiB, FUSE", Work.REMOTE_FUSE, mounts.model)),
    "direct-fuse": Row(peers.Row("Warm direct scan, FUSE", Work.FUSE_READ, peers.each(direct_scan)), peers.LARGE),
    "s3-small": Row(peers.ROWS["s3-small"]),
    "s3-large": Row(peers.ROWS["s3-large"], peers.LARGE),
    "s3-ranges": Row(
        peers.Row("Warm ranges of 1 to 4 MiB in partly cached blocks", Work.S3_READ, peers.each(gateway.ranges))
    ),
    "s3-first-listing": Row(
        peers.Row("First listing of a directory", Work.REMOTE_S3, peers.each(gateway.first_listing))
    ),
    "s3-multipart": Row(peers.Row("Multipart upload of 384 MiB", Work.REMOTE_S3, gateway.multipart)),
    "cold-pyarrow": Row(peers.Row("Cold pyarrow scan of two columns", Work.REMOTE_S3, gateway.cold_pyarrow)),
    "cold-polars": Row(
        peers.Row("Cold TPC-H query 1 in Polars", Work.REMOTE_S3, gateway.cold_polars), is_default=False
    ),
    **{
        f"warm-{name.lower()}": Row(
            peers.Row(f"Warm TPC-H queries 1 and 6 in {name}", Work.S3_READ, partial(gateway.warm_engine, name)),
            is_default=False,
        )
        for name in ENGINES
    },
    "cold-small": Row(peers.ROWS["cold-small"]),
    "cold-large": Row(peers.ROWS["cold-large"]),
    "write-through": Row(peers.ROWS["write-through"]),
    "directory-rename": Row(peers.ROWS["directory-rename"]),
}


def describe() -> str:
    """Returns the list for `--help`."""
    return "\n".join(
        f"  {name:<19}{row.measured.title}{'' if row.is_default else '; runs only on request'}"
        for name, row in ROWS.items()
    )

"""The rows of the quick comparison. Most are rows of `peers`, under the same names."""

import dataclasses

from bench.peers import rows as peers
from bench.peers.system import Client, Work
from bench.peers.workloads import Files, Sampler, repeat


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
    "direct-fuse": Row(peers.Row("Warm direct scan, FUSE", Work.FUSE_READ, peers.each(direct_scan)), peers.LARGE),
    "s3-small": Row(peers.ROWS["s3-small"]),
    "s3-large": Row(peers.ROWS["s3-large"], peers.LARGE),
    "cold-small": Row(peers.ROWS["cold-small"]),
    "cold-large": Row(peers.ROWS["cold-large"]),
    "write-through": Row(peers.ROWS["write-through"]),
    "directory-rename": Row(peers.ROWS["directory-rename"]),
}


def describe() -> str:
    """Returns the list for `--help`."""
    return "\n".join(
        f"  {name:<18}{row.measured.title}{'' if row.is_default else '; runs only on request'}"
        for name, row in ROWS.items()
    )

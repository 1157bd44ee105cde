"""The five access paths to /data, behind one interface. A failed call raises an exception."""

import contextlib
import getpass
import os
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import boto3
import botocore.config

from fuse.mount import Mount
from s3.gateway import Endpoint, proxy_process, read
from spark.gateway import Job, Jvm
from stores.cluster import Cluster
from stores.s3 import REGION


class AccessPath(NamedTuple):
    read: Callable[[str], bytes]
    write: Callable[[str, bytes], object]


def mount(cleanup: contextlib.ExitStack, cluster: Cluster) -> AccessPath:
    mounted = cleanup.enter_context(Mount(cluster))
    return AccessPath(lambda key: (mounted / key).read_bytes(), lambda key, data: (mounted / key).write_bytes(data))


def gateway(cleanup: contextlib.ExitStack, cluster: Cluster) -> AccessPath:
    """Only writes use boto3's retries. The gateway keeps no copy of a body, so it asks the client to send it again."""
    _, port = cleanup.enter_context(proxy_process(cluster, cluster.address))
    endpoint = Endpoint.create_key(cluster.cli, port, getpass.getuser())
    reader = endpoint.client()
    session = boto3.Session(endpoint.key_id, endpoint.secret, region_name=REGION)
    config = botocore.config.Config(proxies={}, retries={"total_max_attempts": 10})
    writer = session.client("s3", endpoint_url=endpoint.url, config=config)
    return AccessPath(
        lambda key: read(reader, key), lambda key, data: writer.put_object(Bucket="data", Key=key, Body=data)
    )


def jar(cleanup: contextlib.ExitStack, cluster: Cluster, jvm: Jvm) -> AccessPath:
    job = cleanup.enter_context(contextlib.closing(Job(jvm, f"gfs://{cluster.address}/data", {})))
    return AccessPath(job.read, job.write)


def python(cluster: Cluster) -> dict[str, AccessPath]:
    """Returns one path for each kind of read, because they take different native calls."""
    from goosefs_io import GooseFileSystem

    fs = GooseFileSystem(cluster.address)

    def write(key: str, data: bytes) -> None:
        fs.pipe(f"/data/{key}", data)

    return {
        "python-file": AccessPath(lambda key: fs.open(f"/data/{key}").read(), write),
        "python-batch": AccessPath(lambda key: fs.cat_file(f"/data/{key}"), write),
        "python-range": AccessPath(lambda key: fs.cat_file(f"/data/{key}", 0, 1 << 30), write),
    }


def command_line(cluster: Cluster, directory: Path) -> AccessPath:
    def write(key: str, data: bytes) -> None:
        source = directory / os.path.basename(key)
        source.write_bytes(data)
        cluster.cli("fs", "cp", f"file://{source}", f"/data/{key}")

    return AccessPath(lambda key: cluster.cli("fs", "cat", f"/data/{key}", text=False), write)

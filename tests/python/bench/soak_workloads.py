"""The soak benchmark's workloads. Names are never reused, but the number of live files is bounded.

A workload is an endless generator. Each step does some verified work, and yields its name and its number of calls.
"""

import collections
import itertools
import json
import random
import zlib
from collections.abc import Iterator

from bench.driver import MIB, Driver, content
from bench.soak_clients import Client
from bench.split_cluster import SplitCluster
from conftest import eventually, get
from stores.s3 import Bucket
from web.support import PRIVATE_PAGES, PUBLIC_PAGES, Visitor, address

Workload = Iterator[tuple[str, int]]

# A read-only data set of 64 MiB in the bucket, which every protocol reads.
SHARED_DIRECTORIES, SHARED_FILES = 32, 8
LIVE_FILES, LIVE_DIRECTORIES = 32, 8
# Relative frequencies.
SIZES = {0: 1, 1000: 6, 16 << 10: 6, 100 << 10: 5, MIB + 1: 1}
STEPS = {
    "delete": 4,
    "overwrite": 2,
    "rename": 2,
    "stat": 3,
    "list": 2,
    "read own": 4,
    "read hot": 3,
    "read cold": 3,
    "reconnect": 1,
}


def shared_objects() -> dict[str, bytes]:
    numbers = itertools.product(range(SHARED_DIRECTORIES), range(SHARED_FILES))
    return {f"shared/{directory}/{file}": content(file, shared_length(directory)) for directory, file in numbers}


def shared_length(directory: int) -> int:
    """Directories differ in the length of their files, so that a read from the wrong one fails."""
    return (256 << 10) + directory


def verify(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise AssertionError(f"{what}: expected {describe(expected)}, found {describe(found)}")


def describe(value: object) -> str:
    return f"{len(value)} bytes with CRC-32 {zlib.crc32(value):08x}" if isinstance(value, bytes) else repr(value)


def mixed(client: Client, directory: str) -> Workload:
    """Changes and reads files in the client's own directory, and reads the shared data set."""
    rng, keys = random.Random(directory), (f"{directory}/{number}" for number in itertools.count())
    files: dict[str, bytes] = {}

    def new_data() -> bytes:
        return rng.randbytes(rng.choices(list(SIZES), list(SIZES.values()))[0])

    while True:
        if len(files) < LIVE_FILES:
            key, data = next(keys), new_data()
            client.write(key, data)
            files[key] = data
            yield "create", 1
            continue
        [step], key = rng.choices(list(STEPS), list(STEPS.values())), rng.choice(list(files))
        match step:
            case "delete":
                client.delete(key)
                del files[key]
            case "overwrite":
                files[key] = new_data()
                client.overwrite(key, files[key])
            case "rename":
                target = next(keys)
                client.rename(key, target)
                files[target] = files.pop(key)
            case "stat":
                verify(f"length of {key}", client.length(key), len(files[key]))
            case "list":
                listed = sorted(f"{directory}/{name}" for name in client.names(directory))
                verify(f"listing of {directory}", listed, sorted(files))
            case "read own":
                verify(key, client.read(key), files[key])
            case "read hot" | "read cold":
                number, file = (
                    rng.randrange(SHARED_DIRECTORIES) if step == "read cold" else 0,
                    rng.randrange(SHARED_FILES),
                )
                key = f"shared/{number}/{file}"
                verify(key, client.read(key), content(file, shared_length(number)))
            case "reconnect":
                if not client.reconnect():
                    continue
        yield step, 1


def native(cluster: SplitCluster, driver: Driver) -> Workload:
    """Takes whole directories through their life, as the load generator works on directories."""
    rng, files = random.Random(0), 4
    live: collections.deque[tuple[str, int]] = collections.deque()

    def call(operation: str, path: str, count: int = files, length: int = 0) -> tuple[str, int]:
        driver.run(operation, path, count, length)
        return operation, count

    for number in itertools.count():
        parent, [length] = f"/data/native/{number}", rng.choices(list(SIZES), list(SIZES.values()))
        yield call("mkdir", f"{parent}/files", 1)
        yield call("write", f"{parent}/files", files, length)
        yield call("move", f"{parent}/files", 1)
        live.append((parent, length))
        parent, length = rng.choice(live)
        yield call("stat", f"{parent}/files.moved", files, length)
        yield call("read", f"{parent}/files.moved", files, length)
        driver.run("list", f"{parent}/files.moved", files, calls=1)
        yield "list", 1
        shared = rng.randrange(SHARED_DIRECTORIES)
        yield call("read", f"/data/shared/{shared}", SHARED_FILES, shared_length(shared))
        if len(live) > LIVE_DIRECTORIES:
            parent, _ = live.popleft()
            yield call("mkdir", f"{parent}/files.moved.moved", 1)
            yield call("rename", f"{parent}/files.moved", files // 2)
            yield call("delete", f"{parent}/files.moved.moved", files // 2)
            # Each command opens new native connections.
            cluster.cli("fs", "rm", "-R", parent)
            yield "delete tree", 1


def background(cluster: SplitCluster, bucket: Bucket, gateway_port: int) -> Workload:
    """Runs load jobs, changes the bucket below a sync point, and requests web pages and metrics."""
    rng, visitor = random.Random(0), Visitor.logged_in(cluster)
    fs = cluster.client({"goosefs.user.metadata.cache.enabled": "false"})
    pages = [*PUBLIC_PAGES, *PRIVATE_PAGES, address("/files", path="/data/shared/0")]
    live: dict[str, bytes] = {}

    def is_synced() -> bool:
        return {entry.name for entry in fs.list_status("/data/outside")} == set(live)

    cluster.cli("fs", "startSync", "/data/outside")
    for name in map(str, itertools.count()):
        directory = f"/data/shared/{rng.randrange(SHARED_DIRECTORIES)}"
        job = json.loads(cluster.cli("fs", "distributedLoad", "--json", directory))
        verify(f"load of {directory}", (job["status"], job["total"]["files"]), ("COMPLETED", SHARED_FILES))
        yield "load job", 1

        live[name] = rng.randbytes(16 << 10)
        bucket.put(f"outside/{name}", live[name])
        if len(live) > LIVE_FILES:
            oldest = next(iter(live))
            bucket.delete(f"outside/{oldest}")
            del live[oldest]
        yield "outside write", 1

        for page in pages:
            verify(f"status of {page}", visitor.get(page).status, 200)
        yield "web page", len(pages)

        ports = [cluster.master.web_port, cluster.workers[0].web_port, gateway_port]
        for port in ports:
            assert get(port, "/metrics"), f"no metrics on port {port}"
        yield "metrics page", len(ports)

        eventually(is_synced, what=f"the sync of outside/{name}")
        verify(f"outside/{name}", fs.read_file(f"/data/outside/{name}"), live[name])
        yield "synced read", 1

"""The store requests for warm reads cost no more than reading the objects directly, except as the manual says."""

import collections
import dataclasses
import os
import time

import pytest

from fuse.mount import Mount, why_unavailable

# S3's prices, relative to the GET that a direct read costs. A warm read may send no other request.
PRICES = {"HeadObject": 1, "ListObjects": 12.5}
FRESHNESS_SECONDS = 1
RENEWAL_SECONDS = 0.9 * FRESHNESS_SECONDS
# Smaller trees are never rechecked by a listing.
LISTED_FILES_MIN = 26


@dataclasses.dataclass
class Pattern:
    """`files` are cached. The first round reads `first`, and the following ones read `later`."""

    files: list
    first: list | None = None
    later: list | None = None
    is_listed: bool = True

    def reads(self, round_index):
        return (self.later if round_index > 0 else None) or self.first or self.files

    def allowance(self, direct_price):
        """Listings that do not pay off may use up what the first listings saved, 2% of the reads, and one listing."""
        if len(self.files) < LISTED_FILES_MIN:
            return 0
        saved = min(len(self.files), 8 * PRICES["ListObjects"])
        return saved + direct_price / 50 + PRICES["ListObjects"]


def tree(directories, files, below=""):
    return [f"d{directory:02}/{below}f{file:03}" for directory in range(directories) for file in range(files)]


SMALL = {
    "directories-of-2": Pattern(tree(3, 2)),
    "directory-of-13": Pattern(tree(1, 13)),
    "all-and-then-two": Pattern(tree(1, 15), later=tree(1, 2)),
    "never-listed": Pattern(tree(1, 2), is_listed=False),
    "one-file": Pattern(tree(1, 2), first=tree(1, 1)),
    "hot-file": Pattern(tree(1, 2), first=tree(1, 1) * 10),
    "deep-paths": Pattern(tree(1, 2, below="year/month/day/")),
}
# Directories of 13, 15 and 26 files lie just above the price of one and of two listings.
LARGE = {f"directories-of-{files}": Pattern(tree(30, files)) for files in [2, 13, 15, 26]} | {
    "directory-of-300": Pattern(tree(1, 300)),
    "part-of-a-directory": Pattern(tree(1, 30), first=tree(1, 14)),
    "interleaved": Pattern(sorted(tree(30, 3), key=os.path.basename)),
    "hot-file": Pattern(tree(1, 2), first=tree(1, 1) * 300),
    "deep-paths": Pattern(tree(30, 2, below="year/month/day/")),
}


@pytest.fixture
def cluster(start_local):
    return start_local()


@pytest.fixture(params=["gateway", "mount", "official"])
def read(request, cluster, connect):
    """Reads a file by its path below the root."""
    if request.param == "gateway":
        gateway = connect(cluster)
        yield lambda path: gateway.request("GET", f"/{path}").body
    elif request.param == "official":
        fs = cluster.client({"goosefs.user.metadata.cache.enabled": "false"})
        yield lambda path: fs.read_file(f"/{path}")
    else:
        if reason := why_unavailable():
            pytest.skip(reason)
        with Mount(cluster, "/", lifetime=1800) as mount:
            yield lambda path: (mount / path).read_bytes()


def requests_of(proxy, name):
    requests = proxy.requests(where=lambda it: it.keys[0].split("/")[0] == name)
    return collections.Counter(request.operation for request in requests)


@pytest.mark.parametrize(
    "workload, round_count",
    [
        pytest.param(SMALL, 2, id="small"),
        pytest.param(LARGE, 3, id="large", marks=pytest.mark.full),
    ],
)
def test_warm_reads_cost_at_most_the_price_of_direct_reads(cluster, bucket, proxy, read, workload, round_count):
    # Each pattern has a namespace of its own, so the patterns share the waits but no request.
    for name, pattern in workload.items():
        bucket.put_many({f"{name}/{key}": key.encode() for key in pattern.files})
        cluster.mount(name, f"s3://{bucket.name}/{name}", proxy.endpoint, "--freshness", f"{FRESHNESS_SECONDS}s")
        if pattern.is_listed:
            cluster.cli("fs", "ls", "-R", f"/{name}")
        for key in pattern.files:
            assert read(f"{name}/{key}") == key.encode()
    time.sleep(FRESHNESS_SECONDS)
    proxy.clear()
    direct_prices = collections.Counter()
    expiries = collections.Counter()
    excesses = []
    for index in range(round_count):
        for name, pattern in workload.items():
            last_use = {}
            for key in pattern.reads(index):
                directory = os.path.dirname(key)
                began = time.monotonic()
                assert read(f"{name}/{key}") == key.encode()
                # A directory that expires in the middle of a round needs a lookup of its own.
                expiries[name] += (time.monotonic() - last_use.get(directory, began)) // RENEWAL_SECONDS
                last_use[directory] = began
                direct_prices[name] += 1
        # The bound passes again, and renewals in the background are counted too.
        time.sleep(FRESHNESS_SECONDS)
        for name, direct_price in direct_prices.items():
            requests = requests_of(proxy, name)
            assert requests.keys() <= PRICES.keys(), f"{name} was not warm"
            assert requests.total() > index, f"{name} was not rechecked in every round"
            price = sum(PRICES[operation] * count for operation, count in requests.items())
            if price > direct_price + expiries[name] + workload[name].allowance(direct_price):
                excesses.append(f"{name} up to round {index + 1}: {dict(requests)} cost {price}, not {direct_price}")
    assert not excesses, "\n".join(excesses)

"""Runs the same random operations through a bare connector and ours, each on its own bucket."""

import random

import pytest
from py4j.protocol import Py4JJavaError

from conftest import rounds
from spark.checks import SHORT_TIMEOUTS, content, wait_until_cached
from spark.connectors import BARE, same_store
from spark.gateway import counting, drain
from spark.servers import OUTAGES
from stores.s3 import Bucket

NAMES = ["a", "b", "k=x%3Ay", "é z"]
# Few sizes, so that many overwrites keep the length.
SIZES = [0, 1, 5000, 5000, 300_000]
STEPS_PER_PHASE = 30
SEEDS_MAX = 20


class Side:
    """One connector and its bucket. Operations return comparable values, and draw their arguments from `rng`."""

    def __init__(self, job, bucket):
        self.job, self.fs, self.bucket = job, job.fs, bucket

    def create(self, key, rng):
        self.job.write(key, random_content(rng), overwrite=rng.random() < 0.7)

    def put_from_outside(self, key, rng):
        self.bucket.put(key, random_content(rng))
        return self.job.read(key)

    def delete_from_outside(self, key, _):
        self.bucket.delete(key)
        return self.job.read(key)

    def put_from_outside_and_list(self, key, rng):
        self.bucket.put(key, random_content(rng))
        self.fs.listStatus(self.job.path(key))
        return self.job.read(key)

    def mkdirs(self, key, _):
        return self.fs.mkdirs(self.job.path(key))

    def rename(self, key, rng):
        return self.fs.rename(self.job.path(key), self.job.path(random_key(rng)))

    def delete(self, key, rng):
        return self.fs.delete(self.job.path(key), rng.random() < 0.5)

    def status(self, key, _):
        return self.describe(self.fs.getFileStatus(self.job.path(key)))

    def listing(self, key, rng):
        path = self.job.path(rng.choice([key, key.rpartition("/")[0]]))
        listings = [self.fs.listStatus(path), drain(self.fs.listLocatedStatus(path))]
        listings.append(drain(self.fs.listFiles(path, True)))
        return [sorted(map(self.describe, statuses)) for statuses in listings]

    def read(self, key, _):
        return self.job.read(key)

    def read_ranges(self, key, rng):
        size = self.fs.getFileStatus(self.job.path(key)).getLen()
        with self.job.open(key) as stream:
            results = [(self.read_range(stream, size, rng), stream.getPos()) for _ in range(4)]
            results.append(outcome(stream.seek, -1))
            results.append(outcome(self.job.java.Reads.positioned, stream, max(size - 1, 0), 2))
        return results

    def read_range(self, stream, size, rng):
        offset = rng.randrange(max(size, 1))
        length = rng.randint(0, size - offset)
        method = rng.choice(["byte", "seek", "positioned", "vectored"])
        if method == "byte" or length < 2:
            return stream.read()
        if method == "seek":
            stream.seek(offset)
            return stream.readNBytes(2 * length)
        return getattr(self.job.java.Reads, method)(stream, offset, length)

    def describe(self, status):
        return status.getPath().toString().replace(self.bucket.name, "bucket"), status.isDirectory(), status.getLen()


WEIGHTS = {
    Side.create: 4,
    Side.put_from_outside: 3,
    Side.delete_from_outside: 1,
    Side.mkdirs: 1,
    Side.rename: 2,
    Side.delete: 1,
    Side.status: 1,
    Side.listing: 1,
    Side.read: 4,
    Side.read_ranges: 4,
}
# An explicit freshness allows a job to miss another program's change until it lists the file.
OUTSIDE_CHANGES = (Side.put_from_outside, Side.delete_from_outside)
TRUSTING_WEIGHTS = {operation: weight for operation, weight in WEIGHTS.items() if operation not in OUTSIDE_CHANGES}
TRUSTING_WEIGHTS[Side.put_from_outside_and_list] = 4
FRESHNESSES = {"default": WEIGHTS, "strict": WEIGHTS, "1h": TRUSTING_WEIGHTS, "never": TRUSTING_WEIGHTS}


# MinIO cannot hold both "a" and "a/b".
@pytest.mark.moto
@pytest.mark.full
@pytest.mark.parametrize("seed", range(min(rounds(1), SEEDS_MAX)))
@pytest.mark.parametrize("freshness", FRESHNESSES)
def test_results_exceptions_and_buckets_equal_the_bare_connectors(
    freshness, seed, scheme, uri, servers, mount, start_job, bucket
):
    mount(flags=["--freshness", freshness])
    other = Bucket(bucket.server)
    bare = Side(start_job(BARE, uri=f"{scheme}://{other.name}"), other)
    ours = Side(start_job(SHORT_TIMEOUTS | same_store(uri)), bucket)
    rng = random.Random(f"{freshness} {seed}")
    for outage in rng.sample(OUTAGES, len(OUTAGES)):
        for side in (bare, ours):
            side.bucket.put(f"before-{outage}", b"probe")
        wait_until_cached(ours.job, f"before-{outage}", b"probe")
        healthy = compare(bare, ours, FRESHNESSES[freshness], rng)
        assert healthy["cached"] + healthy["fetched"], "the phase did not exercise the cache"
        with servers.outage(outage):
            compare(bare, ours, FRESHNESSES[freshness], rng)


def compare(bare, ours, weights, rng):
    """Runs one phase, and returns our byte counters."""
    with counting(ours.job.java) as counted:
        for operation in rng.choices(list(weights), list(weights.values()), k=STEPS_PER_PHASE):
            existing = [key.rstrip("/") for key in bare.bucket.keys()]
            key = rng.choice(existing) if existing and rng.random() < 0.7 else random_key(rng)
            arguments = rng.random()
            print(operation.__name__, key)
            expected, actual = (outcome(operation, side, key, random.Random(arguments)) for side in (bare, ours))
            assert actual == expected
    assert ours.bucket.keys() == bare.bucket.keys()
    assert ours.bucket.contents() == bare.bucket.contents()
    return counted


def outcome(function, *arguments):
    """Returns the result, or the class of the Java exception."""
    try:
        return function(*arguments)
    except Py4JJavaError as error:
        return error.java_exception.getClass().getName()


def random_key(rng):
    return "/".join(rng.choices(NAMES, k=rng.randint(1, 3)))


def random_content(rng):
    return content(rng.random(), rng.choice(SIZES))

"""A tree in which a user keeps missing small files is loaded by a job that the leader starts."""

import json
import random

import goosefs
import pytest

from conftest import eventually, free_ports
from fuse.test_dense_reads import worker_metric
from jobs.conftest import fetched, stat
from monitoring.test_savings import usage

MISSES = 128
SIZE = 1024
MIB = 1 << 20
SWITCH = "goosefs.underfs.warming.enabled"
QUOTA = "goosefs.worker.tieredstore.level0.dirs.quota"


@pytest.fixture
def put(bucket):
    """Creates numbered objects, and returns their keys."""

    def put(prefix, count=MISSES, size=SIZE):
        keys = [f"{prefix}{number:03}" for number in range(count)]
        bucket.put_many({key: key.encode().ljust(size) for key in keys})
        return keys

    return put


def read(fs, keys, root="/data"):
    for key in random.Random(0).sample(keys, len(keys)):
        assert bytes(fs.read_file(f"{root}/{key}")).rstrip() == key.encode()


def client_of(cluster, user):
    return cluster.client({"goosefs.security.login.username": user})


def jobs(cluster):
    return json.loads(cluster.cli("job", "ls", "--json"))


def completed(cluster):
    """Waits for the only job to complete, and returns it."""
    [job] = eventually(lambda: jobs(cluster), 60, "a warming job")
    cluster.cli("job", "wait", job["jobId"])
    return stat(cluster, job["jobId"])


def settled_jobs(cluster):
    """Returns the jobs that the reads so far have started. The job of a later reader shows that all were handled."""
    store = cluster.directory / "later"
    store.mkdir()
    names = [str(number) for number in range(MISSES)]
    for name in names:
        (store / name).write_text(name)
    cluster.cli("ns", "create", "later", store)
    read(cluster.client(), names, "/later")
    eventually(lambda: any(job["path"] == "/later" for job in jobs(cluster)), 60)
    return [job for job in jobs(cluster) if job["path"] != "/later"]


def test_misses_in_one_partition_load_its_small_files_and_no_other_partition(cluster, fs, put, proxy):
    missed = [key for hour in range(4) for key in put(f"t/day=2/hour={hour}/", MISSES // 4)]
    rest = put("t/day=2/hour=4/", 20)
    put("t/day=2/large", 1, 4 * MIB + 1)
    stray = put("t/day=1/", 10)[:3]
    read(fs, stray)
    read(fs, missed)
    job = completed(cluster)
    assert (job["type"], job["path"], job["priority"]) == ("LOAD", "/data/t/day=2", -100)
    assert (job["done"]["files"], job["total"]["files"]) == (20, MISSES + 21)
    assert fetched(proxy) == sorted(stray + missed + rest)

    read(fs, rest[:5])
    assert fetched(proxy) == sorted(stray + missed + rest)
    # The fifteen unread files are waste.
    listed = sum(request.response_bytes for request in proxy.requests() if request.operation != "GetObject")
    eventually(lambda: usage(cluster.cli).get("savedBytes") == -15 * SIZE - listed, 60)
    cluster.cli("fs", "free", "/data/t")
    eventually(lambda: worker_metric(cluster, "ahead_wasted_bytes") == 15 * SIZE, 60)


def test_warming_loads_eight_times_the_bytes_read_and_stops_with_its_reader(cluster, fs, put, proxy):
    missed = put("t/a")
    rest = put("t/b", 24, MISSES * SIZE)
    read(fs, missed)
    eventually(lambda: fetched(proxy) == missed + rest[:8], 60)
    # Only the first read of a file adds to the allowance.
    read(fs, [rest[0], rest[0], *missed[:8]])
    assert completed(cluster)["done"]["files"] == 16
    assert fetched(proxy) == missed + rest[:16]


def test_reading_the_start_of_a_warmed_file_loads_no_further_files(cluster, fs, put, proxy):
    missed = put("t/a")
    # Smaller files share a pack, which allows no short-circuit reads.
    rest = put("t/b", 24, 2 * MISSES * SIZE)
    read(fs, missed)
    for key in rest[:2]:
        eventually(lambda key=key: "100%" in cluster.cli("fs", "ls", f"/data/{key}"), 60)
    # Both commands read by short circuit, and only the second adds to the allowance.
    assert cluster.cli("fs", "head", "-c", 1, f"/data/{rest[0]}") == "t"
    assert cluster.cli("fs", "cat", f"/data/{rest[1]}").rstrip() == rest[1]
    assert worker_metric(cluster, "lent_blocks") == 2
    assert completed(cluster)["done"]["files"] == 12
    assert fetched(proxy) == missed + rest[:12]


def test_few_reads_and_partial_reads_start_no_warming(cluster, fs, put):
    read(fs, put("t/a")[1:])
    for key in put("t/b", 10):
        assert cluster.cli("fs", "head", "-c", len(key), f"/data/{key}") == key
    read(client_of(cluster, "ann"), put("t/c", 10))
    assert settled_jobs(cluster) == []


def test_a_namespace_turns_warming_off(start_cluster, put):
    cluster = start_cluster(flags=["--attribute", f"{SWITCH}=false"])
    read(cluster.client(), put("t/"))
    assert settled_jobs(cluster) == []
    refused = cluster.run("ns", "create", "other", cluster.directory, "--attribute", f"{SWITCH}=no")
    assert "must be true or false" in refused.stderr


def test_warming_obeys_rights_restrictions_and_admission(start_cluster, put, proxy, tmp_path):
    cluster = start_cluster({"goosefs.worker.read.cache.file.size.max": "2KB"})
    missed = [key for part in "abcd" for key in put(f"t/{part}/", MISSES // 4)]
    [rest, private] = put("t/a/rest", 2)
    put("t/a/large", 1, 4 * SIZE)
    put("t/b/closed/", 2)
    put("t/unlisted/", 2)
    cluster.cli("fs", "ls", "-R", "/data/t")
    for key in [private, "t/b/closed"]:
        cluster.cli("fs", "chmod", "700", f"/data/{key}")
    (tmp_path / "paths").write_text("".join(f"/data/t/{part}\n" for part in "abcd"))
    cluster.cli("ns", "cacheRestrict", "--apply", tmp_path / "paths")
    read(client_of(cluster, "ann"), missed)
    assert completed(cluster)["user"] == "ann"
    assert fetched(proxy) == sorted([*missed, rest])


@pytest.mark.parametrize("share, spare_mib", [(None, 15), (40, 6)])
def test_warming_uses_only_spare_space_within_the_share(start_cluster, put, proxy, share, spare_mib):
    # With one task at a time, the space runs out at an exact file.
    cluster = start_cluster({QUOTA: "16MB", "goosefs.job.worker.threadpool.size": 1})
    if share:
        cluster.cli("ns", "setCacheShare", "--min", 0, "--max", share, "data")
    missed = put("t/a", size=2 * MIB // MISSES)
    rest = put("t/b", 16, MIB)
    fs = cluster.client()
    read(fs, missed)
    completed(cluster)
    read(fs, missed)
    assert fetched(proxy) == missed + rest[: spare_mib - 2]


def test_warming_obeys_the_readers_limit_on_jobs(cluster, put, proxy):
    cluster.cli("limit", "set", "--user", "ann", "--jobs", 1)
    [held] = put("held", 1)
    with proxy.hold("GetObject", held):
        cluster.cli("fs", "ls", "/data")
        cluster.cli("fs", "distributedLoad", "--async", f"/data/{held}", user="ann")
        read(client_of(cluster, "ann"), put("t/"))
        assert [job["path"] for job in settled_jobs(cluster)] == [f"/data/{held}"]


@pytest.mark.full
@pytest.mark.parametrize("scope", [["--ns", "data"], ["--cluster"]], ids=["namespace", "cluster"])
def test_misses_do_not_queue_behind_many_warming_fetches_under_a_store_limit(cluster, fs, put, proxy, scope):
    missed = put("t/a")
    rest = put("t/b", 8, MISSES * SIZE)
    cluster.cli("limit", "set", *scope, "--store-bandwidth", "1MB")
    with proxy.hold("GetObject", "t/b*"):
        read(fs, missed)
        completed(cluster)
    assert fetched(proxy) == missed + rest[:1]


def test_a_restarted_leader_ends_the_warming_job(cluster, fs, put, proxy):
    missed = put("t/a")
    put("t/b", 1, 2 * MIB)
    read(fs, missed)
    eventually(lambda: jobs(cluster), 60)
    cluster.restart()
    completed(cluster)
    assert fetched(proxy) == missed


@pytest.mark.full
def test_a_canceled_warming_job_does_not_return_while_its_reader_continues(cluster, fs, put):
    first = put("t/a")
    put("t/b", 1, 4 * MIB)
    second = put("t/c")
    read(fs, first)
    [job] = eventually(lambda: jobs(cluster), 60)
    cluster.cli("job", "cancel", job["jobId"])
    read(fs, second)
    assert [job["status"] for job in settled_jobs(cluster)] == ["CANCELED"]


def read_from_fleet(fleet, keys):
    addresses = fleet.addresses("rpc")
    properties = {"goosefs.master.rpc.addresses": addresses, "goosefs.security.login.username": "ann"}
    fs = goosefs.Goosefs(goosefs.Config(addresses, properties=properties))
    try:
        read(fs, keys)
    finally:
        fs.close()


@pytest.mark.full
def test_the_misses_of_several_clients_and_workers_add_up(fleet, put, proxy):
    keys = put("t/", MISSES + 30)
    for client in range(4):
        read_from_fleet(fleet, keys[client:MISSES:4])
    assert completed(fleet)["done"]["files"] == 30
    read_from_fleet(fleet, keys)
    assert fetched(proxy) == keys


def test_warming_skips_the_files_of_an_older_worker(fleet, put, third_binary):
    rpc, web = free_ports(2)
    command = fleet.command(["worker"], "old", {"goosefs.worker.rpc.port": rpc, "goosefs.worker.web.port": web})
    fleet.spawn("old", [third_binary, *command[1:]]).wait_for_http(web)
    eventually(lambda: len(fleet.task_queues()) == 4, 60)
    keys = put("t/", 3 * MISSES)
    read_from_fleet(fleet, keys[: 2 * MISSES])
    job = completed(fleet)
    assert job["done"]["files"] > 0 and job["failed"]["files"] == 0

"""Limits on unevictable bytes and on jobs."""

import contextlib
import dataclasses
import errno
import json
import os
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from goosefs import WriteType

from conftest import eventually
from fuse.mount import Mount, why_unavailable
from hadoop import junit
from s3.gateway import Endpoint, Upload, fails, local_port
from security.browsing import fetch, session
from security.clusters import SecuredCluster
from stores.cluster import Cluster

MIB = 1 << 20
HEARTBEAT = {"goosefs.master.worker.heartbeat.interval": "50ms"}
WRITE_TYPE = "goosefs.user.file.writetype.default"


def usage(client, name, scope="user", kind="unevictable"):
    rows = json.loads(client.cli("limit", "ls", "--json"))
    return sum(row["used"] for row in rows if (row["scope"], row["name"], row["kind"]) == (scope, name, kind))


class Member:
    """A new user with a namespace of the same name over a local directory."""

    def __init__(self, cluster, directory):
        self.name = f"u{uuid.uuid4().hex[:8]}"
        self.home = f"/{self.name}"
        self.admin = cluster.admin
        self.store = directory / self.name
        self.store.mkdir()
        self.admin.cli("ns", "create", self.name, self.store, "--wPolicy", "1")
        self.admin.cli("fs", "chown", self.name, self.home)
        self.user = cluster.token_user(self.name)

    def limit(self, size):
        self.admin.cli("limit", "set", "--user", self.name, "--unevictable", size)

    def used(self):
        return usage(self.admin, self.name)

    def copy(self, name, data, write_type="MUST_CACHE"):
        """Returns the command that writes a file into the namespace."""
        source = self.store.with_name(uuid.uuid4().hex)
        source.write_bytes(data)
        settings = [f"-D{WRITE_TYPE}={write_type}", "-Dgoosefs.user.block.size.bytes.default=2MB"]
        return ["fs", "copyFromLocal", *settings, source, f"{self.home}/{name}"]

    def write(self, name, length, write_type="MUST_CACHE"):
        self.user.cli(*self.copy(name, bytes(length), write_type))
        return f"{self.home}/{name}"

    def refusal(self, length):
        return self.user.fails(*self.copy("refused", bytes(length)))

    def wait_until_cached(self, path):
        eventually(lambda: "100%" in self.admin.cli("fs", "ls", path))


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with contextlib.closing(SecuredCluster(tmp_path_factory.mktemp("quotas"), HEARTBEAT)) as cluster:
        yield cluster.start()


@pytest.fixture
def alice(secured, tmp_path):
    return Member(secured, tmp_path)


@pytest.fixture
def bob(secured, tmp_path):
    return Member(secured, tmp_path)


def test_only_the_user_at_the_limit_is_refused(alice, bob):
    bob.limit("5MB")
    assert f"user {bob.name} holds" in bob.refusal(6 * MIB)
    eventually(lambda: bob.used() == 0)
    bob.write("most", 5 * MIB - 7)
    bob.write("rest", 7)
    assert "unevictable limit is 5.00MB" in bob.refusal(1)
    alice.write("file", 6 * MIB)
    assert "superuser" in bob.user.fails("limit", "set", "--user", bob.name, "--unevictable", "none")
    bob.limit("none")
    bob.write("more", 1)


def test_the_default_limit_spares_superusers_and_users_with_their_own(secured, alice, bob):
    alice.limit("1MB")
    secured.cli("limit", "set", "--default-user", "--unevictable", "0")
    try:
        assert "limit is 0B" in bob.refusal(1)
        alice.write("file", 1)
        secured.cli(*bob.copy("file", b"x"))
    finally:
        secured.cli("limit", "set", "--default-user", "--unevictable", "none")


def test_concurrent_writers_share_one_limit(bob):
    bob.limit("3000")
    with ThreadPoolExecutor(8) as pool:
        results = list(pool.map(lambda n: bob.user.run(*bob.copy(n, bytes(1000))), range(8)))
    assert sum(result.returncode == 0 for result in results) == 3
    assert bob.used() == 3000


def test_a_namespace_limit_binds_everyone_and_shows_only_to_its_users(secured, alice, bob):
    secured.cli("fs", "chmod", "700", bob.home)
    secured.cli("limit", "set", "--ns", bob.name, "--unevictable", "1000")
    bob.write("file", 600)
    assert f"namespace {bob.home} holds 600B" in secured.admin.fails(*bob.copy("more", bytes(600)))
    alice.write("file", 2000)

    assert usage(bob.user, bob.name, "namespace") == 600
    assert "Unevictable{used=600B, limit=1000B}" in bob.user.cli("ns", "stat", bob.name)
    assert bob.name not in alice.user.cli("limit", "ls")
    assert "unevictable" not in json.loads(alice.user.cli("ns", "stat", "--json", bob.name))
    port = secured.ports["web"]
    labels = f'{{scope="namespace",name="{bob.name}",kind="unevictable"}}'
    assert secured.scrape(port, f"goosefs_master_quota_used{labels}") == 600
    context = secured.authority.context()
    page = fetch(port, "/namespaces", context, session(secured.cli("fsadmin", "ui"), context))
    assert bob.name in page.text.partition("Quotas")[2]


@pytest.mark.parametrize("limit", ["3MB", "4MB"])
def test_data_for_the_store_is_written_through(bob, limit):
    bob.limit(limit)
    data = os.urandom(4 * MIB + 5)
    for write_type in ["CACHE_THROUGH", "THROUGH", "ASYNC_THROUGH", "TRY_CACHE"]:
        bob.user.cli(*bob.copy(write_type, data, write_type))
        assert (bob.store / write_type).read_bytes() == data
        assert bob.user.cli("fs", "cat", f"{bob.home}/{write_type}", text=False) == data
        assert bob.used() == 0


def test_usage_follows_rename_chown_persist_and_delete(secured, alice, bob):
    bob.user.cli("fs", "mkdir", f"{bob.home}/old")
    for name, length in [("given", 100), ("persisted", 20), ("deleted", 3)]:
        bob.write(f"old/{name}", length)
    directory = f"{bob.home}/new"
    bob.user.cli("fs", "mv", f"{bob.home}/old", directory)
    assert bob.used() == 123
    secured.cli("fs", "chown", alice.name, f"{directory}/given")
    assert (alice.used(), bob.used()) == (100, 23)
    bob.user.cli("fs", "persist", f"{directory}/persisted")
    assert bob.used() == 3
    assert usage(secured, bob.name, "namespace") == 103
    secured.cli("fs", "rm", "-R", directory)
    eventually(lambda: (alice.used(), bob.used()) == (0, 0))


def test_pins_count_towards_the_pinner(secured, alice, bob):
    first = alice.write("first", 600, "CACHE_THROUGH")
    second = alice.write("second", 600, "CACHE_THROUGH")
    secured.cli("fs", "chmod", "-R", "777", alice.home)
    alice.wait_until_cached(first)
    bob.limit("1000")
    assert "unevictable limit" in bob.user.fails("fs", "pin", alice.home)
    bob.user.cli("fs", "pin", first)
    assert (alice.used(), bob.used()) == (0, 600)
    assert "unevictable limit" in bob.user.fails("fs", "pin", second)
    bob.user.cli("fs", "unpin", first)
    bob.user.cli("fs", "pin", second)


def test_a_pinned_directory_cannot_grow_beyond_the_limit(bob):
    bob.limit("1000")
    bob.user.cli("fs", "pin", bob.home)
    for name, length, used in [("first", 600, 600), ("second", 600, 600), ("third", 100, 700)]:
        path = bob.write(name, length, "THROUGH")
        bob.user.cli("fs", "load", path)
        bob.wait_until_cached(path)
        eventually(lambda used=used: bob.used() == used)


def test_a_reader_cannot_free_or_unpin_a_pinned_file(secured, alice, bob):
    path = alice.write("file", 600, "CACHE_THROUGH")
    secured.cli("fs", "chmod", "-R", "755", alice.home)
    alice.wait_until_cached(path)
    alice.user.cli("fs", "pin", path)
    assert "it is pinned" in bob.user.fails("fs", "free", "-f", path)
    assert "it is pinned" in bob.user.fails("fs", "free", "-f", alice.home)
    job = bob.user.run("job", "free", "--force", path)
    assert "it is pinned" in job.stdout + job.stderr
    assert "may not write" in bob.user.fails("fs", "unpin", path)
    assert "100%" in secured.cli("fs", "ls", path)

    secured.cli("fs", "chown", "root", path)
    alice.user.cli("fs", "free", "-f", path)
    alice.user.cli("fs", "unpin", path)


def test_slow_jobs_do_not_block_another_user(secured, alice, bob):
    secured.cli("limit", "set", "--user", bob.name, "--jobs", 16)
    for number in range(40):
        (bob.store / str(number)).write_bytes(bytes(10_000))
    (alice.store / "file").write_bytes(b"x")
    slow = ["fs", "distributedLoad", "--async", "--json", "--bandwidth", "1", "--priority", "100", bob.home]
    jobs = [json.loads(bob.user.cli(*slow))["jobId"] for _ in range(16)]
    assert "the jobs limit is 16" in bob.user.fails(*slow)
    alice.user.cli("fs", "distributedLoad", alice.home)
    assert usage(bob.user, bob.name, kind="jobs") == 16
    for job in jobs:
        bob.user.cli("job", "cancel", job)
    bob.user.cli("fs", "distributedLoad", bob.home)


def test_the_gateway_refuses_objects_and_staged_parts(secured, bob):
    bob.limit("1000")
    key = Endpoint.create_key(secured.cli, local_port(secured), bob.name)
    client = dataclasses.replace(key, certificate=str(secured.authority / "ca.pem")).client()
    upload = Upload(client, "parts", bob.name)
    upload.put(1, bytes(600))
    assert bob.used() == 600
    with fails("QuotaExceeded"):
        upload.put(2, bytes(600))
    with fails("QuotaExceeded"):
        client.put_object(Bucket=bob.name, Key="object", Body=bytes(600))
    client.abort_multipart_upload(**upload.at)
    eventually(lambda: bob.used() == 0)


@pytest.mark.skipif(bool(why_unavailable()), reason=why_unavailable() or "")
def test_a_mount_reports_edquot(secured, bob):
    bob.limit("1000")
    with Mount(secured, bob.home, site=bob.user.site.path) as mount:
        for length in [2000, 8 * MIB]:
            with pytest.raises(OSError, match=os.strerror(errno.EDQUOT)):
                (mount.path / str(length)).write_bytes(bytes(length))


@pytest.mark.skipif(bool(why_unavailable()), reason=why_unavailable() or "")
def test_a_mount_writes_asynchronous_files_through(secured, bob):
    secured.cli("ns", "setPolicy", "--wPolicy", "5", bob.name)
    data = os.urandom(5 * MIB)
    with Mount(secured, bob.home, "goosefs.user.block.size.bytes.default=2MB", site=bob.user.site.path) as mount:
        for limit in ["0", "3MB"]:
            bob.limit(limit)
            (mount.path / limit).write_bytes(data)
            assert (bob.store / limit).read_bytes() == data


def test_hadoop_throws_a_quota_exception(cluster):
    cluster.cli("ns", "setPolicy", "--wPolicy", "1", "data")
    cluster.cli("limit", "set", "--ns", "data", "--unevictable", "1000")
    junit.run(["QuotaTest"], {"uri": f"gfs://{cluster.address}/", "directory": "/data"})


def test_an_official_client_is_refused_while_its_open_stream_holds_the_limit(tmp_path):
    with contextlib.closing(Cluster(tmp_path / "cluster")) as cluster:
        cluster.start().cli("limit", "set", "--ns", "/", "--unevictable", "8MB")
        fs = cluster.client({"goosefs.user.file.replication.durable.min": "1"})
        stream = fs.create_file("/open", write_type=WriteType.MustCache)
        stream.write(bytes(6 * MIB))
        eventually(lambda: usage(cluster, "/", "namespace") >= 4 * MIB)
        with pytest.raises(Exception, match="unevictable limit is 8"):
            fs.write_file("/refused", bytes(5 * MIB), write_type=WriteType.MustCache)
        fs.write_file("/through", bytes(5 * MIB), write_type=WriteType.CacheThrough)
        # This client cannot switch to the store after a worker has refused a block.
        with pytest.raises(Exception, match="unevictable limit is 8"):
            fs.write_file("/async", bytes(5 * MIB), write_type=WriteType.AsyncThrough)
        # The refusal arrives while this client still has more to send than its buffers hold.
        with pytest.raises(Exception, match="unevictable limit is 8"):
            fs.write_file("/large", bytes(60 * MIB), write_type=WriteType.MustCache)


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ("--user bob", "required"),
        ("--jobs 1", "required"),
        ("--user bob --cluster --jobs 1", "cannot be used with"),
        ("--user bob --unevictable lots", "a size such as"),
        ("--user bob --bandwidth 1MB", "does not apply to a user"),
        ("--ns missing --unevictable 1", "does not exist"),
        ("--cluster --requests 0", "must be positive"),
    ],
)
def test_an_invalid_limit_is_explained(secured, flags, message):
    assert message in secured.admin.fails("limit", "set", *flags.split())


@pytest.mark.full
def test_usage_and_limits_survive_a_failover_and_a_restart(start_group, tmp_path):
    group = start_group(HEARTBEAT)
    bob = Member(group, tmp_path)
    bob.limit("1000")
    bob.user.cli("fs", "pin", bob.write("pinned", 300, "CACHE_THROUGH"))
    bob.write("cached", 600)
    eventually(lambda: all(group.metric(n, "Master_UnevictableBytes") == 900 for n in group.MASTERS))
    leader = group.leader()
    group.kill(leader)
    assert "holds 900B" in bob.refusal(101)
    for n in set(group.MASTERS) - {leader}:
        group.kill(n)
    for n in group.MASTERS:
        group.start_master(n)
    group.leader()
    eventually(lambda: bob.used() == 900)
    assert "holds 900B" in bob.refusal(101)


def test_files_and_pins_of_release_0_3_count(third_binary, tmp_path):
    with contextlib.closing(Cluster(tmp_path / "cluster", binary=third_binary)) as old:
        fs = old.start().client()
        fs.write_file("/cached", bytes(600), write_type=WriteType.MustCache)
        fs.write_file("/pinned", bytes(300), write_type=WriteType.CacheThrough)
        old.cli("fs", "pin", "/pinned")
        old.stop()
    with contextlib.closing(Cluster(tmp_path / "cluster")) as new:
        new.start()
        eventually(lambda: usage(new, "/", "namespace") == 900)

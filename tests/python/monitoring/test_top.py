"""`goosefs top` and `goosefs fuse stat`."""

import contextlib
import json
import os
import pty
import select
import subprocess

import pytest

from conftest import Group, eventually, get
from fuse.mount import Mount, why_unavailable
from monitoring.activity import MIB, SOURCES, await_row, top
from package.staging import stage
from s3.gateway import Endpoint, local_port, read

DATA = b"x" * MIB


@pytest.fixture
def native(cluster):
    stage()
    from goosefs_io import GooseFileSystem

    return GooseFileSystem(cluster.address)


def sources(row):
    return {source: row[source] for source in SOURCES if row[source]}


def test_every_access_path_is_counted_for_its_user_and_users_see_only_themselves(cluster, bucket):
    bucket.put_many({f"{name}/f": DATA for name in ["by-official", "by-gateway", "by-descriptor"]})
    official = cluster.client({"goosefs.security.login.username": "ann"})
    s3 = Endpoint.create_key(cluster.cli, local_port(cluster), "bob").client()
    for name in ["by-gateway", "by-descriptor"]:
        cluster.cli("fs", "load", f"/data/{name}/f")
    for _ in range(3):
        assert official.read_file("/data/by-official/f") == DATA
        assert read(s3, "by-gateway/f") == DATA
        assert cluster.cli("fs", "cat", "/data/by-descriptor/f", user="cyd", text=False) == DATA

    for user, directory, first_source in [
        ("ann", "/data/by-official", "storeBytes"),
        ("bob", "/data/by-gateway", "prefetchedBytes"),
        ("cyd", "/data/by-descriptor", "prefetchedBytes"),
    ]:
        expected = {first_source: MIB, "cacheBytes": 2 * MIB}
        assert sources(await_row(cluster, user, 3 * MIB)) == expected
        assert sources(await_row(cluster, directory, 3 * MIB)) == expected
        own = top(cluster, user)
        assert [row["user"] for row in own["users"]] == [user] and sources(own["total"]) == expected
        assert [row["path"] for row in own["directories"] if "by-" in row["path"]] == [directory]
    assert await_row(cluster, "ann", 0)["storeWaitUs"] > 0
    assert json.loads(cluster.cli("fsadmin", "report", "savings", "--json"))["total"]["shortCircuitBytes"] >= 3 * MIB
    assert "none" in cluster.cli("top", user="dan")
    for port in ["web", "worker_web"]:
        assert "by-official" not in get(cluster.ports[port], "/metrics/prometheus")


def test_small_cold_ranges_count_all_bytes_that_the_store_has_sent_once(cluster, bucket, proxy):
    data = DATA * 16
    bucket.put("sparse/f", data)
    official = cluster.client()
    proxy.clear()
    for offset in range(0, 12 * MIB, 2 * MIB):
        assert official.read_range("/data/sparse/f", offset, 4096) == data[:4096]

    def sent_bytes():
        return sum(request.response_bytes for request in proxy.requests("GetObject"))

    eventually(lambda: sources(await_row(cluster, "/data/sparse", 0)) == {"storeBytes": sent_bytes()})
    assert sent_bytes() > 6 * 4096
    assert official.read_file("/data/sparse/f") == data
    row = await_row(cluster, "/data/sparse", len(data))
    assert row["storeBytes"] + row["prefetchedBytes"] == sent_bytes() == len(data)


def test_a_batch_over_many_small_directories_appears_as_their_tree(cluster, native, bucket):
    files = {f"images/{number}/f": b"x" * 100 for number in range(200)}
    bucket.put_many(files)
    assert list(native.cat([f"/data/{key}" for key in files]).values()) == list(files.values())
    # Hits are left out, because the client repeats the reads of a slow batch.
    eventually(lambda: sum(map(top(cluster)["total"].get, ["storeBytes", "prefetchedBytes"])) == 20_000)
    assert top(cluster)["directories"][0]["path"] == "/data/images"


def test_the_live_view_refreshes_fits_the_terminal_and_shows_names_as_text(cluster, fs):
    directory = "/" + "long" * 30 + "\x1b[31m"
    fs.write_file(f"{directory}/f", DATA, recursive=True)
    terminal, device = pty.openpty()
    shown = bytearray()

    def shows(text):
        while select.select([terminal], [], [], 0)[0]:
            shown.extend(os.read(terminal, 1 << 16))
        return text in shown

    with contextlib.ExitStack() as cleanup:
        cleanup.callback(os.close, terminal)
        cleanup.callback(os.close, device)
        environment = cluster.environment | {"GOOSEFS_MASTER_ADDR": cluster.address}
        process = cleanup.enter_context(subprocess.Popen([cluster.binary, "top"], env=environment, stdout=device))
        cleanup.callback(process.kill)
        eventually(lambda: shows(b"Reads of all users"))
        fs.read_file(f"{directory}/f")
        eventually(lambda: shows(rb"\u{1b}[31m"))
        assert b"\x1b[31m" not in shown
        assert all(len(line) <= 80 for line in shown.decode().splitlines() if "long" in line or "31m" in line)
        cluster.kill()
        eventually(lambda: shows(b"No leader responds"))


@pytest.mark.skipif(why_unavailable() is not None, reason="needs FUSE")
def test_a_mount_shows_its_own_traffic_and_notices_an_outage(cluster, fs, bucket):
    bucket.put_many({"a/cold": DATA, "b/warm": DATA, "c/small": DATA[:1000], "d/loaded": DATA, "held/f": 8 * DATA})
    for name in ["b/warm", "c/small", "held/f"]:
        fs.read_file(f"/data/{name}")
    cluster.cli("fs", "load", "/data/d/loaded")
    with Mount(cluster) as mount:

        def status():
            rows = map(json.loads, mount.cli("stat", "--json").splitlines())
            return next(row for row in rows if row["mountPoint"] == str(mount.path))

        # The kernel's own read-ahead can overtake the first read. The mount then reads and counts those bytes twice.
        mount.sh("for f in a/cold b/warm c/small d/loaded; do dd if=$f of=/dev/null iflag=direct bs=256k; done")
        view = json.loads(cluster.cli("top", mount.path, "--json", "--period", "1s"))
        total = view["total"]
        assert (total["cacheBytes"], total["storeBytes"]) == (MIB + 1000, 2 * MIB)
        assert total["operations"]["open"]["calls"] == 4 and total["operations"]["read"]["p99Us"] > 0
        assert view["recent"]["readBytes"] == 0 and "read" not in view["recent"]["operations"]
        row = status()
        assert (row["state"], round(row["hitRatio"], 2)) == ("running", 0.33) and row["waitUs"] > 0
        assert "/data/a" in cluster.cli("top", mount.path, "--cluster")

        # Short-circuit reads appear while their file is still open.
        with open(mount / "held/f", "rb") as file:
            assert os.pread(file.fileno(), 4096, 5 * MIB) == DATA[:4096]
            await_row(cluster, "/data/held", 8 * MIB + 4096)

        cluster.kill()
        assert status()["state"] == "disconnected"
        assert ": disconnected" in cluster.cli("top", mount.path, "--period", "1s")
        cluster.start()
        eventually(lambda: status()["state"] == "running")


def read_and_await_the_count(group):
    assert len(group.run("fs", "cat", "/f")) == MIB
    eventually(lambda: sum(sources(json.loads(group.run("top", "--json"))["total"]).values()) == MIB)


@pytest.mark.full
def test_a_new_leader_counts_the_reads_after_a_failover(group):
    (group.directory / "ufs/f").write_bytes(DATA)
    group.kill(group.leader())
    group.leader()
    read_and_await_the_count(group)


class GroupWithRareHeartbeats(Group):
    """A failover and a read both fit between two heartbeats."""

    def settings(self, home):
        return super().settings(home) | {"goosefs.master.worker.heartbeat.interval": "5s"}


@pytest.mark.full
def test_reads_that_were_reported_to_a_dead_leader_reach_its_successor(tmp_path):
    group = GroupWithRareHeartbeats(tmp_path)
    (group.directory / "ufs/f").write_bytes(DATA)
    try:
        group.start()
        read_and_await_the_count(group)
        group.kill(group.leader())
        group.leader()
        read_and_await_the_count(group)
    finally:
        group.stop()

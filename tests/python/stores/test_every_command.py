"""Runs every CLI command against live servers. A command without a row fails `test_every_command_has_a_row`."""

import contextlib
import hashlib
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import uuid

import pytest

from conftest import Group, eventually, free_ports
from fuse.account import Account
from fuse.csi_node import Node
from fuse.mount import Mount, why_unavailable
from s3.gateway import Endpoint, proxy_process
from security.clusters import SecuredCluster
from security.relay import Relay
from stores.cluster import Cluster, store_flags
from warehouse.support import TOKEN, DeltaLog, rules, secured_catalog
from zookeeper.servers import SharedGroup

# Each row is a transcript: commands, each followed by a pattern that its output must contain, or by its exit code.
# A command that starts with "!" is a system program.
# {ns} is a new namespace, mounted at {d} over the directory {store}. Its uncached file f contains "hello".
LOAD = [("fs load {d}", "loaded: 1 file")]
CACHED, UNCACHED = ("fs ls {d}/f", " 100% "), ("fs ls {d}/f", " 0% ")
USED = ("fs getUsedBytes", "^Used Bytes: [1-9]")
AFTER_HEARTBEAT = [CACHED, UNCACHED, USED]
RESTRICT = [("ns cacheRestrict -apply {tmp}/paths", 0), ("ns cacheRestrictList", "{ns} +{d}/hot")]
SHARE = ("ns setCacheShare --max 37 {ns}", 0)
SYNC = [("fs startSync {d}", 0), ("fs getSyncPathList", "^{d} +SYNC"), ("fs stopSync {d}", 0), ("fs stopSync {d}", 1)]
TTL = [
    ("fs setTtl {d} 1d", 0),
    ("fs getTtl", "^{d} +1d +FREE"),
    ("fs unsetTtl {d}", 0),
    ("fs getTtl {d}", "^No"),
]
JOB = ("fs distributedLoad {d}", r"COMPLETED: 1 file \(5B\) done")
CERTIFICATES = [
    ("cert init --dir {tmp}/tls", "^Created a CA"),
    ("cert issue --dir {tmp}/tls ann", "^Wrote {tmp}/tls/ann.pem$"),
    ("cert show {tmp}/tls/ann.pem", "^name +ann\nrole +user "),
]
ANY_PORTS = " ".join(
    [f"-Dgoosefs.{it}.port=0" for it in ["master.rpc", "master.web", "master.internal.rpc", "worker.rpc", "worker.web"]]
    + [f"-Dgoosefs.{it}.bind.host=127.0.0.1" for it in ["master", "master.web", "worker", "worker.web"]]
    + ["-Dgoosefs.worker.hostname=127.0.0.1"]
)
TRANSCRIPTS = {
    "version": [("version", r"^\d+\.\d+\.\d+(\+commit\.[0-9a-f]+)?$")],
    "getConf": [("getConf --source goosefs.master.web.port -Dgoosefs.master.web.port=7", r"^7 \(-D\)$")],
    "readJournal": [("readJournal {state}/journal", "{ns}")],
    "runUfsTests": [("runUfsTests --path {store}", r"^\d+ passed, 0 failed$"), ("!ls -A {store}", r"\Af\n\Z")],
    "doctor": [("doctor {d}/f --json", '"healthy":true'), ("doctor {d}/missing", 1)],
    "runTests": [("runTests --directory {d}", "^ok +write with THROUGH"), ("!ls -A {store}", r"\Af\n\Z")],
    "validateConf": [("validateConf", "^ok +settings of a master$"), ("validateConf -Dgoosefs.master.hostnam=m", 1)],
    **{
        command: [
            (f"{command} {ANY_PORTS}", "^ok .* port "),
            (f"{command} {ANY_PORTS} -Dgoosefs.work.dir={{store}}/f", 1),
        ]
        for command in ["validateEnv", "validateEnv local", "validateEnv master", "validateEnv worker"]
    },
    "collectInfo": [("collectInfo {tmp}/info", 0), ("!cat {tmp}/info/ns-ls.txt", "^{ns} "), ("collectInfo {store}", 1)],
    "docs": [
        ("docs settings", "`goosefs.master.rpc.port`"),
        ("docs man {tmp}/man1", 0),
        ("!cat {tmp}/man1/goosefs-fs-ls.1", r"^\.TH goosefs-fs-ls 1 "),
        ("docs man {store}/f", 1),
    ],
    "completions": [("completions no-such-shell", 2)],
    **{
        f"completions {shell}": [(f"completions {shell}", "copyFromLocal")]
        for shell in ["bash", "elvish", "fish", "powershell", "zsh"]
    },
    "kubernetes": [("kubernetes --help", "^Usage")],
    **dict.fromkeys(["cert init", "cert issue", "cert show"], CERTIFICATES),
    "token whoami": [("token whoami", "^credential +none")],
    "fs cat": [("fs cat {d}/f {d}/f", "^hellohello$")],
    "fs checkConsistency": [
        UNCACHED,
        ("!rm {store}/f", 0),
        ("fs checkConsistency -r {d}", "^{d}/f: deleted .* repaired"),
    ],
    **dict.fromkeys(["fs startSync", "fs getSyncPathList", "fs stopSync"], SYNC),
    **dict.fromkeys(["fs setTtl", "fs getTtl", "fs unsetTtl"], TTL),
    "fs checksum": [("fs checksum {d}/f", hashlib.md5(b"hello").hexdigest())],
    "fs chgrp": [("fs chgrp team {d}/f", 0), ("fs stat {d}/f", "^group: team$")],
    "fs chmod": [("fs chmod 640 {d}/f", 0), ("fs stat {d}/f", "^mode: 640$")],
    "fs chown": [("fs chown ann:team {d}/f", 0), ("fs stat {d}/f", "^owner: ann\ngroup: team$")],
    "fs copyFromLocal": [("fs copyFromLocal {store}/f {d}/g", 0), ("!cat {store}/g", "^hello$")],
    "fs copyToLocal": [("fs copyToLocal {d}/f {tmp}", 0), ("!cat {tmp}/f", "^hello$")],
    "fs count": [("fs count {d}", "^1 +1 +5$")],
    "fs cp": [("fs cp {d}/f {d}/g", 0), ("!cat {store}/f {store}/g", "^hellohello$")],
    "fs distributedCp": [("fs distributedCp {d}/f {d}/g", 0), ("!cat {store}/f {store}/g", "^hellohello$")],
    "fs distributedLoad": [UNCACHED, JOB, CACHED],
    "fs distributedMv": [("fs distributedMv {d}/f {d}/g", 0), ("!cat {store}/g", "^hello$"), ("!ls {store}/f", 2)],
    "fs du": [("fs du {d}", r"^5 +0 \(0%\) +{d}/f$")],
    "fs free": [*LOAD, CACHED, ("fs free {d}", 0), UNCACHED],
    "fs freeWorker": [*LOAD, CACHED, ("fs freeWorker 127.0.0.1", 0), UNCACHED],
    "fs getCapacityBytes": [("fs getCapacityBytes", f"^Capacity Bytes: {256 << 20}$")],
    "fs getUsedBytes": [*LOAD, USED],
    "fs getfacl": [("fs chmod 640 {d}/f", 0), ("fs getfacl {d}/f", "^user::rw-\ngroup::r--\nother::---$")],
    "fs grant": [("fs grant ann:team {d}", 0), ("fs stat {d}", "^owner: ann\ngroup: team$")],
    "fs head": [("fs head -c 2 {d}/f", "^he$")],
    "fs leader": [("fs leader", r"^127.0.0.1:\d+$")],
    "fs masterInfo": [("fs masterInfo", r"^Current leader master: (.*)\nAll masters: \[\1\]\nMode: SINGLE$")],
    "fs load": [UNCACHED, *LOAD, CACHED],
    "fs loadMetadata": [
        ("fs loadMetadata {d}", 0),
        ("fs test -e {d}/f -Dgoosefs.user.file.metadata.load.type=NEVER", 0),
    ],
    "fs location": [*LOAD, CACHED, ("fs location {d}/f", r"0\+5 +{worker}$")],
    "fs ls": [
        ("!mkdir {store}/sub", 0),
        ("fs ls -R {d}", " 5 +PERSISTED .* {d}/f$"),
        ("!touch {store}/sub/new", 0),
        ("fs ls -R -f {d}", "{d}/sub/new$"),
    ],
    "fs mkdir": [("fs mkdir {d}/a/b", 0), ("!test -d {store}/a/b", 0)],
    "fs mv": [("fs mv {d}/f {d}/g", 0), ("!cat {store}/g", "^hello$"), ("!test -e {store}/f", 1)],
    "fs persist": [
        ("fs cp {d}/f {d}/g -Dgoosefs.user.file.writetype.default=MUST_CACHE", 0),
        ("!test -e {store}/g", 1),
        ("fs persist {d}/g", 0),
        ("!cat {store}/g", "^hello$"),
    ],
    "fs pin": [("fs pin {d}/f", 0), ("fs pin", "^{d}/f$"), ("fs free {d}/f", 1)],
    "fs rm": [("fs rm {d}/f", 0), ("!test -e {store}/f", 1)],
    "fs setReplication": [("fs setReplication --min 1 {d}/f", "replicationMin 1"), CACHED],
    "fs setfacl": [("fs setfacl -m u:ann:rw {d}/f", 0), ("fs getfacl {d}/f", "^user:ann:rw-$")],
    "fs stat": [("fs stat {d}/f", "^length: 5$")],
    "fs tail": [("fs tail -c 2 {d}/f", "^lo$")],
    "fs test": [("fs test -s {d}", 0), ("fs test -f {d}/f", 0), ("fs test -d {d}/f", 1)],
    "fs touch": [("fs touch {d}/g", 0), ("!wc -c {store}/g", "^0 ")],
    "fs unpin": [("fs pin {d}/f", 0), ("fs unpin {d}/f", 0), ("fs free {d}/f", 0)],
    "fs verify": [("fs cp {d}/f {d}/g", 0), ("fs verify --json {d}", '"readable":1,"right":1')],
    "job cancel": [JOB, ("job cancel 1", "already finished")],
    "job free": [JOB, ("job free {d}", "1 file"), UNCACHED],
    "job leader": [("job leader", r":\d+$")],
    "limit set": [("limit set --ns {ns} --unevictable 3GB", 0), ("ns stat {ns}", "limit=3.00GB")],
    "top": [
        ("top", "^Reads of all users"),
        ("top --json", '"directories":'),
        ("top --period 1h", 2),
        ("top {state}", 1),
    ],
    "limit ls": [("limit ls", "^default-user +- +jobs +- +64$")],
    "job ls": [JOB, ("job ls", "LOAD +COMPLETED +100% .* {d}$")],
    "job persist": [
        ("fs cp {d}/f {d}/g -Dgoosefs.user.file.writetype.default=MUST_CACHE", 0),
        ("job persist {d}", 0),
        ("!cat {store}/g", "^hello$"),
    ],
    "job retry": [JOB, ("job retry 1", 1)],
    "job stat": [JOB, ("job stat 1", "^Status: +COMPLETED$")],
    "job wait": [JOB, ("job wait 1", "^Job 1 COMPLETED")],
    "ns create": [
        ("!cp -r {store} {tmp}/other", 0),
        ("ns create {ns}b {tmp}/other --readonly", 0),
        ("fs cat {d}b/f", "^hello$"),
        ("fs rm {d}b/f", 1),
    ],
    "ns delete": [("ns delete {ns}", 0), ("fs test -e {d}", 1), ("!cat {store}/f", "^hello$")],
    "ns ls": [("ns ls", "^{ns} +{d} .*{store}")],
    "ns stat": [("ns stat {ns}", "name={ns}, .*wPolicy=CACHE_THROUGH")],
    "ns setTtl": [("ns setTtl --action delete {ns} 86400000", 0), ("ns ls", "^{ns} .* 86400000 +DELETE +default$")],
    "ns unsetTtl": [("ns setTtl {ns} 1d", 0), ("ns unsetTtl {ns}", 0), ("ns stat {ns}", "ttl=-1, ")],
    "ns setPolicy": [("ns setPolicy --wPolicy 1 {ns}", 0), ("ns stat {ns}", "wPolicy=MUST_CACHE")],
    "ns unsetPolicy": [
        ("ns setPolicy --wPolicy 1 {ns}", 0),
        ("ns unsetPolicy {ns}", 0),
        ("ns stat {ns}", "wPolicy=CACHE_THROUGH"),
    ],
    "ns cacheRestrict": RESTRICT,
    "ns cacheRestrictList": [("ns cacheRestrictList -all", "{ns} +all$"), *RESTRICT],
    "ns setCacheShare": [SHARE, ("ns stat --json {ns}", r'"cacheShare":.*:37\b')],
    "ns unsetCacheShare": [SHARE, ("ns unsetCacheShare {ns}", 0), ("ns stat --json {ns}", '"cacheShare":null')],
    "fsadmin backup": [("fsadmin backup --local {tmp}/backup", "^Records +[1-9]"), ("!ls {tmp}/backup", ".")],
    "fsadmin doctor": [("fsadmin doctor --json", '"healthy":true')],
    **{
        f"fsadmin doctor {category}": [(f"fsadmin doctor {category} --json", f'(?=.*"healthy":true).*"{category}":')]
        for category in [
            "restored",
            "rights",
            "security",
            "servers",
            "storage",
            "keys",
            "capacity",
            "damage",
            "quarantine",
            "metadata",
            "paths",
            "persists",
            "stores",
            "capabilities",
            "buckets",
            "leftovers",
            "sync",
            "settings",
            "upgrade",
            "speed",
        ]
    },
    "fsadmin journal checkpoint": [("fsadmin journal checkpoint", "up to .*[1-9]")],
    "fsadmin locks": [("fsadmin locks", "^No file is locked"), ("fsadmin locks --json", r'"locks":\[\]')],
    "fsadmin metastore compact": [("fsadmin metastore compact --json", '"bytes":[1-9]')],
    "fsadmin restored ls": [("fsadmin restored ls", "^No rule")],
    "fsadmin restored confirm": [("fsadmin restored confirm", "^No rule")],
    "fsadmin persist ls": [("fsadmin persist ls", "^No upload")],
    "fsadmin persist retry": [("fsadmin persist retry", "no failed upload")],
    "fsadmin persist resolve": [("fsadmin persist resolve --keep store {d}/f", 1), ("fs cat {d}/f", "^hello$")],
    "fsadmin quarantine ls": [("fsadmin quarantine ls", "No block is quarantined")],
    "fsadmin quarantine export": [("fsadmin quarantine export --to {state}/exported --all", "No block is quarantined")],
    "fsadmin quarantine drop": [("fsadmin quarantine drop --all", "Dropped 0 quarantined block")],
    "fsadmin reloadWorker": [("fsadmin reloadWorker --json", r'"changes":\[\].*{state}/cache')],
    "fsadmin worker ls": [("fsadmin worker ls", r"ACTIVE .* 1000$")],
    "fsadmin worker drain": [
        ("fsadmin worker drain {worker}", "DRAINING"),
        ("fsadmin worker activate {worker}", "ACTIVE"),
    ],
    "fsadmin worker activate": [("fsadmin worker activate {worker} --json", '"state":"ACTIVE"')],
    "fsadmin worker forget": [("fsadmin worker forget --force {worker}", 1), ("fsadmin report", "Live Workers: 1$")],
    "fsadmin ui": [("fsadmin ui", r"^http://127.0.0.1:\d+/login\?token=[\w-]+$")],
    "fsadmin upgrade finalize": [("fsadmin upgrade finalize", "^The upgrade is final")],
    "fsadmin report": [("fsadmin report", "Live Workers: 1$")],
    "fsadmin report servers": [("fsadmin report servers", "^worker +{worker} +active")],
    "fsadmin report summary": [("fsadmin report summary --json", '"liveWorkers":1,')],
    "fsadmin report capacity": [("fsadmin report capacity", "^{worker} +LIVE .* 256.00MB")],
    "fsadmin report metrics": [("fsadmin report metrics", "^Master.IsLeader +1$")],
    "fsadmin report ufs": [("fsadmin report ufs", "{store}/? +on +{d} ")],
    "fsadmin report metadata": [("fsadmin report metadata", "Inodes: [1-9]")],
    "fsadmin report cache": [("fsadmin report cache", r"^{worker} +\d+")],
    "fsadmin report savings": [("fsadmin report savings --period 1h", "Estimated Saving: .* USD$")],
    "fsadmin report zones": [("fsadmin report zones", "^No worker has a zone")],
    "fsadmin report jobservice": [("fsadmin report jobservice", r"^Worker {worker}: \d+ running")],
}

# Commands that start, stop or reconfigure servers, each with the test that runs it.
SCENARIOS = {}


def covers(*commands):
    def register(test):
        SCENARIOS.update(dict.fromkeys(commands, test))
        return test

    return register


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("commands"), {"goosefs.worker.tieredstore.level0.dirs.quota": "256MB"})
    cluster.environment["HOME"] = str(cluster.directory)
    try:
        yield cluster.start()
    finally:
        cluster.close()


def test_every_command_has_a_row(shared):
    # The reference is generated from the argument parser, and lists every command but the hidden ones.
    commands = {"docs", "kubernetes"}
    for section in shared.cli("docs", "cli").split("\n## goosefs ")[1:]:
        name, _, text = section.partition("\n")
        commands.add(name)
        arguments = " ".join(text.partition("Options:")[0].split())
        for choices in re.findall(r"\[possible values: (.*?)\]", arguments):
            commands.update(f"{name} {choice}" for choice in choices.split(", "))
    assert commands == TRANSCRIPTS.keys() | SCENARIOS.keys()


@pytest.mark.parametrize("name", TRANSCRIPTS)
def test_command(name, shared, tmp_path_factory):
    # The namespace stays mounted, so its store must outlive this test.
    tmp_path = tmp_path_factory.mktemp("command")
    ns, store = f"n{uuid.uuid4().hex}", tmp_path / "store"
    store.mkdir()
    (store / "f").write_text("hello")
    (tmp_path / "paths").write_bytes(f"\ufeff# saved on Windows\r\n/{ns}/hot\r\n".encode())
    shared.cli("ns", "create", ns, store)
    worker = f"127.0.0.1:{shared.ports['worker']}"
    values = {"ns": ns, "d": f"/{ns}", "store": store, "tmp": tmp_path, "state": shared.directory, "worker": worker}

    def passes(line, expected):
        words = [word.format(**values) for word in shlex.split(line.removeprefix("!"))]
        done = subprocess.run(words, capture_output=True, text=True) if line[0] == "!" else shared.run(*words)
        print(done)
        if isinstance(expected, int):
            return done.returncode == expected
        pattern = expected.format(**{key: re.escape(str(value)) for key, value in values.items()})
        return done.returncode == 0 and re.search(pattern, done.stdout, re.MULTILINE)

    assert any(f"{line} ".startswith(f"{name} ") for line, _ in TRANSCRIPTS[name]), "the row runs its command"
    for step in TRANSCRIPTS[name]:
        if step in AFTER_HEARTBEAT:
            eventually(lambda step=step: passes(*step), what=step)
        else:
            assert passes(*step), step


@covers("fuse mount", "fuse restart", "fuse stat", "fuse umount")
def test_fuse_commands(shared):
    if reason := why_unavailable():
        pytest.skip(reason)
    with Mount(shared, "/") as mount:
        assert re.search(f"^{mount.pid} +{mount.path} +/ +running ", shared.cli("fuse", "stat"), re.MULTILINE)
        old = mount.pid
        shared.cli("fuse", "restart", mount.path)
        assert mount.pid != old
        shared.cli("fuse", "umount", mount.path)
        assert str(mount.path) not in shared.cli("fuse", "stat", "--json")


@covers("mount", "umount")
def test_mount_and_umount(bucket, tmp_path):
    if reason := why_unavailable():
        pytest.skip(reason)
    with contextlib.closing(Account(tmp_path, bucket.server.endpoint)) as user:
        mount = user.mount(f"s3://{bucket.name}")
        (mount / "file").write_bytes(b"data")
        user.cli("umount", mount.path)
        assert mount.has_ended()
    assert bucket.contents() == {"file": b"data"}


@covers("ns createAll")
def test_namespaces_for_all_buckets(start_local, bucket, proxy):
    bucket.put("f", b"hello")
    first_page = b"<ListAllMyBucketsResult><Buckets/><ContinuationToken>a</ContinuationToken></ListAllMyBucketsResult>"
    proxy.respond(where=lambda request: not request.bucket, body=first_page, times=1)
    cluster = start_local()
    cluster.cli("ns", "createAll", "--prefix", bucket.name, *store_flags(proxy.endpoint))
    assert [it.query.get("continuation-token") for it in proxy.requests() if not it.bucket] == [None, "a"]
    assert cluster.cli("fs", "cat", f"/{bucket.name}/f") == "hello"


@covers("table attachdb", "table sync", "table ls", "table detachdb")
def test_database_commands(shared):
    with secured_catalog({"orders": "gfs:///orders"}) as address:
        shared.cli("table", "attachdb", "-o", f"token={TOKEN}", "--db", "shop", "iceberg", address, "sales")
        assert re.search("^orders +iceberg +/orders$", shared.cli("table", "sync", "shop"), re.MULTILINE)
    assert "shop" in shared.cli("table", "ls")
    shared.cli("table", "detachdb", "shop")
    assert "shop" not in shared.cli("table", "ls")


@covers("table load", "table stat", "table free", "table unfollow")
def test_table_commands(cluster, bucket):
    DeltaLog(bucket.put).commit("1/rows")
    cluster.cli("table", "load", "/data")
    eventually(lambda: re.search("day=1 +1 +4B +100%", cluster.cli("table", "stat", "/data")))
    cluster.cli("table", "free", "/data")
    eventually(lambda: re.search("day=1 +1 +4B +0%", cluster.cli("table", "stat", "/data")))
    cluster.cli("table", "load", "/data", "--follow")
    cluster.cli("table", "unfollow", "/data")
    assert rules(cluster.cli) == []


@covers("ns update")
def test_namespace_update(cluster, bucket, proxy):
    bucket.put("f", b"hello")
    flags = store_flags(bucket.server.endpoint)
    cluster.cli("ns", "update", "data", *flags)
    proxy.clear()
    assert cluster.cli("fs", "cat", "/data/f") == "hello"
    assert not proxy.requests("GetObject")


@covers("local", "fsck", "fsadmin metastore repair", "formatWorker", "format")
def test_offline_commands(start_local):
    cluster = start_local({"goosefs.worker.tieredstore.level0.dirs.quota": "256MB"})
    work = f"-Dgoosefs.work.dir={cluster.directory}"
    cluster.cli("fs", "cp", f"file://{__file__}", "/f", "-Dgoosefs.user.file.writetype.default=MUST_CACHE")
    for command in ["format", "formatWorker"]:
        assert cluster.run(command, "--force", work).returncode == 1, "the directories are in use"
    cluster.stop()
    assert json.loads(cluster.cli("fsck", "--offline", "--json", work))["healthy"]
    assert json.loads(cluster.cli("fsadmin", "metastore", "repair", "--json", work))["records"] > 0
    assert __doc__ in cluster.start().cli("fs", "cat", "/f")
    cluster.stop()

    assert cluster.run("formatWorker", work).returncode == 1
    cluster.cli("formatWorker", "--force", work)
    assert os.listdir(cluster.directory / "cache") == []
    assert cluster.run("format", work).returncode == 1
    cluster.cli("format", "--force", work)
    assert cluster.start().cli("fs", "ls", "/") == ""


@covers("proxy", "s3key create", "s3key ls", "s3key revoke")
def test_s3_commands(shared):
    with proxy_process(shared, shared.address) as (process, port):
        endpoint = Endpoint.create_key(shared.cli, port, "ann")
        assert endpoint.client().list_buckets()["Owner"]["ID"] == "ann"
        process.terminate()
        assert process.wait(60) == 0
    assert re.search(f"{endpoint.key_id} +ann", shared.cli("s3key", "ls"))
    shared.cli("s3key", "revoke", endpoint.key_id)
    assert "there is no access key" in shared.run("s3key", "revoke", endpoint.key_id).stderr


@covers("group add", "group remove", "group ls", "user disable", "user enable", "user show")
def test_user_and_group_commands(shared):
    shared.cli("group", "add", "crew", "kim", "lee", "kim")
    assert re.search("crew +kim, lee\n", shared.cli("group", "ls"))
    assert "max is not in" in shared.run("group", "remove", "crew", "kim", "max").stderr
    assert "no colon" in shared.run("group", "add", "a:b").stderr
    shared.cli("group", "remove", "crew", "lee")
    assert json.loads(shared.cli("group", "ls", "crew", "--json")) == {"group": "crew", "users": ["kim"]}
    shared.cli("user", "disable", "kim")
    assert "kim is disabled" in shared.run("fs", "ls", "/", user="kim").stderr
    assert re.search("disabled +true\n.*\ngroups +crew", shared.cli("user", "show", "kim"))
    shared.cli("user", "enable", "kim")
    shared.cli("fs", "ls", "/", user="kim")
    shared.cli("group", "remove", "crew")
    for verb in ("ls", "remove"):
        assert "has no group crew" in shared.run("group", verb, "crew").stderr


@covers("token create", "token ls", "token revoke", "cert revoke", "cert ls", "relay")
def test_security_commands(tmp_path):
    with contextlib.closing(SecuredCluster(tmp_path)) as cluster:
        with Relay(cluster.start().token_user("ann")) as relay:
            assert relay.client().exists("/")
        [token_id] = re.findall(r"(\w+) +ann +ordinary +valid +admin", cluster.cli("token", "ls"))
        cluster.cli("token", "revoke", token_id)
        assert token_id not in cluster.cli("token", "ls")
        cluster.cli("cert", "revoke", cluster.authority.issue("bob"))
        assert " bob " in cluster.cli("cert", "ls")


@covers("csi plugin", "csi mounts", "csi controller")
def test_csi_commands(shared, tmp_path):
    if reason := why_unavailable() or (os.geteuid() != 0 and "the CSI driver needs root"):
        pytest.skip(reason)
    (tmp_path / "site").write_text(f"goosefs.master.rpc.addresses={shared.address}\n")
    with contextlib.closing(Node(shared.binary, tmp_path / "site")) as node:
        node.start("mounts", "plugin", "controller")
        claim = node.create("pvc-1", "ml", path="/", onDelete="delete")
        assert claim["path"] in shared.cli("fs", "ls", "/ml_claim_pvc-1")
        node.delete(claim["volume_id"])
        volume = node.publish("volume", {"user": "ann"}, path="/")
        assert node.mount_points() == [str(volume.path)]
        node.unpublish("volume")
        node.stop("plugin", signal.SIGTERM)
        assert node.mount_points() == []


@covers("formatMaster", "master", "worker")
@covers(*(f"fsadmin journal quorum {verb}" for verb in ["info", "elect", "replace", "remove", "add"]))
def test_group_commands(group: Group):
    def quorum(verb, *arguments):
        return group.run("fsadmin", "journal", "quorum", verb, *arguments)

    def voters():
        members = json.loads(quorum("info", "--json"))["members"]
        return {member["address"]: member["id"] for member in members if not member["learner"]}

    def restart_empty(n):
        group.kill(n)
        shutil.rmtree(group.directory / f"master{n}")
        subprocess.run(group.command(["formatMaster", "--join"], f"master{n}", group.master(n)), check=True)
        group.start_master(n)

    addresses = group.addresses("journal").split(",")
    group.run("fs", "cp", f"file://{__file__}", "/f")
    assert voters().keys() == set(addresses)
    old = group.leader()
    new = (old + 1) % len(addresses)
    quorum("elect", "-address", addresses[new])
    assert f"{addresses[new]}  LEADER" in quorum("info")

    restart_empty(old)
    quorum("replace", "-address", addresses[old])
    assert voters()[addresses[old]] == 4
    quorum("remove", "-address", addresses[old])
    assert addresses[old] not in voters()
    restart_empty(old)
    quorum("add", "-address", addresses[old])
    assert voters()[addresses[old]] == 5
    assert __doc__ in group.run("fs", "cat", "/f")


@covers("migrateJournal")
def test_migrate_journal(tmp_path):
    group = SharedGroup(tmp_path / "group", free_ports(1)[0], tmp_path / "shared")
    try:
        group.format(0)
        group.uses_raft = True
        for n in 0, 1:
            assert "Sealed" in group.migrate(n)
            group.start_master(n)
        group.leader()
        group.run("fs", "mkdir", "/raft")
        assert "already migrated" in group.migrate(0)
    finally:
        group.stop()

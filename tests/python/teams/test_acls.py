"""ACLs, sticky and setgid directories, as the master, workers, jobs and the S3 gateway enforce them."""

import contextlib
import getpass
import json
import random
import shutil
import subprocess

import pytest

from conftest import eventually
from s3.gateway import Endpoint, Upload, fails, local_port, read
from security.test_delegation import SERVICE, Caller, field
from stores.cluster import Cluster

pytestmark = pytest.mark.shared_cluster

TEAM = "u:ann:rwx,u:bob:rwx,d:u:ann:rwx,d:u:bob:rwx,d:o::-"
INVALID_ARGUMENT = 3
PERMISSION_DENIED = 7


@pytest.fixture(scope="module")
def module_cluster(tmp_path_factory):
    settings = {
        "goosefs.master.right.lifetime": "100ms",
        "goosefs.master.ttl.checker.interval": "100ms",
        "goosefs.security.authorization.permission.umask": "077",
    }
    with contextlib.closing(Cluster(tmp_path_factory.mktemp("cluster"), settings)) as cluster:
        yield cluster.start()


def rights(cluster, path):
    return json.loads(cluster.cli("fs", "getfacl", "--json", path))


def s3_as(cluster, user):
    return Endpoint.create_key(cluster.cli, local_port(cluster), user).client()


def client_as(cluster, user):
    return cluster.client({"goosefs.security.login.username": user})


def refusal(cluster, user, *arguments):
    done = cluster.run("fs", *arguments, user=user)
    assert done.returncode != 0, arguments
    return done.stdout + done.stderr


def random_change(rng, is_directory):
    def entries(with_permissions):
        tags = rng.sample(["u:", "g:", "o:", "m:", "u:7001", "u:7002", "g:7001", "g:7002"], rng.randint(1, 3))
        for tag in tags:
            scope = rng.choice(["", "d:"]) if is_directory else ""
            yield f"{scope}{tag}:{rng.choice(['-', 'r', 'rw', 'rX', 'wx', '7']) if with_permissions else ''}"

    spec = ",".join(entries(True))
    removals = ",".join(entries(False))
    changes = [["-m", spec], ["-n", "-m", spec], ["-x", removals], ["--set", f"u::rw,g::w,o::r,{spec}"], ["-b"], ["-k"]]
    return rng.choices(changes, [6, 3, 4, 2, 1, 1])[0]


@pytest.mark.parametrize("is_directory", [pytest.param(False, marks=pytest.mark.full), True])
def test_setfacl_gives_the_results_of_linux(cluster, bucket, tmp_path, is_directory):
    local = tmp_path / "entry"
    (local.mkdir if is_directory else local.touch)()
    if not shutil.which("setfacl") or subprocess.run(["setfacl", "-m", "u:7001:r", local]).returncode:
        pytest.skip("setfacl is not installed, or the file system has no ACLs")
    bucket.put("entry/" if is_directory else "entry")
    rng = random.Random(1)
    for change in [["--set", "u::rw,g::r,o::-"], *(random_change(rng, is_directory) for _ in range(40))]:
        expected = subprocess.run(["setfacl", *change, local], capture_output=True)
        done = cluster.run("fs", "setfacl", *change, "/data/entry")
        assert (done.returncode == 0) == (expected.returncode == 0), (change, done.stderr, expected.stderr)
        shown = rights(cluster, "/data/entry")
        listed = subprocess.check_output(["getfacl", "-cnEp", local], text=True).split()
        assert shown["acl"] + shown["defaultAcl"] == listed, change
        assert int(shown["mode"], 8) == local.stat().st_mode & 0o777, change


def test_a_default_acl_stays_effective_for_every_writer(cluster, bucket):
    bucket.put("source/f", b"x")
    cluster.cli("fs", "mkdir", "/data/team")
    cluster.cli("fs", "chgrp", "risk", "/data/team")
    cluster.cli("fs", "chmod", "2755", "/data/team")
    cluster.cli("fs", "setfacl", "-m", TEAM, "/data/team")
    ann = s3_as(cluster, "ann")
    ann.put_object(Bucket="data", Key="team/put/f", Body=b"x")
    upload = Upload(ann, "team/parts/f")
    upload.put(1, b"x")
    upload.complete(1)
    cluster.client().mkdir("/data/team/official")
    cluster.client().write_file("/data/team/official/f", b"x")
    cluster.cli("fs", "distributedCp", "/data/source", "/data/team/job", user="ann")

    bob = s3_as(cluster, "bob")
    for name in "put", "parts", "official", "job":
        assert rights(cluster, f"/data/team/{name}")["mode"] == "2770", name
        before = rights(cluster, f"/data/team/{name}/f")
        assert (before["group"], before["mode"]) == ("risk", "660"), name
        bob.put_object(Bucket="data", Key=f"team/{name}/f", Body=b"by bob")
        assert rights(cluster, f"/data/team/{name}/f") == before
        assert "eve may not" in refusal(cluster, "eve", "cat", f"/data/team/{name}/f")

    ann.delete_object(Bucket="data", Key="team/put/f")
    assert "team/put" not in cluster.cli("fs", "ls", "/data/team"), "an inherited ACL does not keep a directory"


def test_a_denied_user_cannot_read_or_copy_a_cached_file(cluster, bucket):
    bucket.put("f", b"secret")
    cluster.cli("fs", "chmod", "777", "/data")
    assert cluster.cli("fs", "cat", "/data/f", user="eve") == "secret"
    cluster.cli("fs", "setfacl", "-m", "u:eve:-,u:ann:rw", "/data/f")
    eventually(lambda: "eve may not" in cluster.run("fs", "cat", "/data/f", user="eve").stderr)
    with pytest.raises(Exception, match="eve may not"):
        client_as(cluster, "eve").read_file("/data/f")
    with fails("AccessDenied"):
        read(s3_as(cluster, "eve"), "f")
    assert "eve may not" in refusal(cluster, "eve", "distributedCp", "/data/f", "/data/copy")
    assert "ACL" in refusal(cluster, "ann", "setfacl", "-b", "/data/f")
    cluster.cli("fs", "distributedCp", "/data/f", "/data/copy", user="ann")
    assert rights(cluster, "/data/copy")["mode"] == "600"


def test_deleting_keys_that_are_not_loaded_follows_the_nearest_directory(cluster, bucket):
    keys = ["closed/day=1/f", "team/day=1/f"]
    bucket.put_many(dict.fromkeys(keys, b"x"))
    cluster.cli("fs", "setfacl", "-m", TEAM, "/data")
    cluster.cli("fs", "setfacl", "-m", "u:bob:rx,d:u:bob:rx", "/data/closed")
    result = s3_as(cluster, "bob").delete_objects(Bucket="data", Delete={"Objects": [{"Key": key} for key in keys]})
    assert [(error["Key"], error["Code"]) for error in result["Errors"]] == [(keys[0], "AccessDenied")]
    assert bucket.keys() == keys[:1]


def test_a_sticky_directory_protects_its_entries_on_every_path(cluster, bucket):
    bucket.put_many({"bob/tmp/anns": b"x", "bob/tmp/bobs": b"y"})
    cluster.cli("fs", "chmod", "-R", "777", "/data")
    cluster.cli("fs", "chmod", "1777", "/data/bob/tmp")
    for owner, path in ("bob", "/data/bob"), ("ann", "/data/bob/tmp/anns"), ("bob", "/data/bob/tmp/bobs"):
        cluster.cli("fs", "chown", owner, path)
    for command in (
        "rm /data/bob/tmp/anns",
        "rm -R /data/bob/tmp",
        "rm -R -U /data/bob",
        "rm -R --goosefsOnly /data/bob",
        "mv /data/bob/tmp/anns /data/taken",
        "distributedMv /data/bob/tmp/anns /data/taken",
    ):
        assert "sticky" in refusal(cluster, "bob", *command.split()), command
    with fails("AccessDenied"):
        s3_as(cluster, "bob").delete_object(Bucket="data", Key="bob/tmp/anns")
    cluster.cli("fs", "setTtl", "--action", "delete", "/data/bob", "1ms", user="bob")
    eventually(lambda: "bob/tmp/bobs" not in bucket.keys())
    assert bucket.get("bob/tmp/anns") == b"x"


def test_a_local_store_gets_the_rights_of_the_group_and_not_the_mask(start_local, tmp_path):
    store = tmp_path / "store"
    (store / "d").mkdir(parents=True)
    (store / "d/loaded").write_text("x")
    cluster = start_local()
    cluster.cli("ns", "create", "data", store)
    spec = "u::rwX,u:ann:rwX,g::rX,o::-"
    cluster.cli("fs", "setfacl", "-R", "--set", f"{spec},d:u:ann:rwx", "/data/d")
    cluster.cli("fs", "chmod", "660", "/data/d/loaded")
    cluster.cli("fs", "mkdir", "/data/d/made")
    s3_as(cluster, getpass.getuser()).put_object(Bucket="data", Key="d/written", Body=b"x")
    modes = {path.name: path.stat().st_mode & 0o777 for path in store.rglob("[!.]*")}
    assert modes == {"d": 0o750, "loaded": 0o640, "made": 0o750, "written": 0o640}

    before = cluster.cli("fs", "getfacl", "-R", "/data/d")
    cluster.restart()
    cluster.cli("fs", "ls", "-R", "-f", "/data")
    assert cluster.cli("fs", "getfacl", "-R", "/data/d") == before
    (store / "d/loaded").chmod(0o600)
    cluster.cli("fs", "ls", "-R", "-f", "/data")
    assert "mask::---" in rights(cluster, "/data/d/loaded")["acl"]


def test_the_official_rpcs_set_and_show_acls(secured):
    secured.admin.cli("fs", "mkdir", "/team/below")
    secured.admin.cli("fs", "chown", "-R", "ann", "/team")
    ann = Caller(secured, "ann")

    def may_read(name):
        return b"\x08\x01" + field(2, name) + b"\x18\x00"

    def modify_recursively(caller, entry):
        message = field(1, b"/team") + b"\x10\x01" + field(3, entry) + field(4, b"\x10\x01")
        return caller.call(f"{SERVICE}/SetAcl", message).code

    assert modify_recursively(Caller(secured, "bob"), may_read(b"bob")) == PERMISSION_DENIED
    for entry in may_read(b""), may_read(b"a,b"), b"\x08\x09":
        assert modify_recursively(ann, entry) == INVALID_ARGUMENT
    assert modify_recursively(ann, may_read(b"bob")) == 0
    assert "user:bob:r--" in rights(secured.admin, "/team/below")["acl"]
    assert may_read(b"bob") in ann.call(f"{SERVICE}/GetStatus", field(1, b"/team/below")).body
    eventually(lambda: secured.audit(operation="SetAcl", user="ann", acl="modify user:bob:r--", result="OK"))


@pytest.mark.full
def test_recursive_setfacl_of_more_inodes_than_one_log_entry_holds(start_local):
    cluster = start_local()
    top = cluster.store / "big"
    top.mkdir(parents=True)
    for number in range(10_001):
        (top / str(number)).touch()
    cluster.cli("fs", "setfacl", "-R", "-m", "u:ann:rX,d:u:ann:rX", "/big")
    lines = cluster.cli("fs", "getfacl", "-R", "/big").splitlines()
    assert [lines.count(entry) for entry in ("user:ann:r--", "user:ann:r-x", "default:user:ann:r-x")] == [10_001, 1, 1]

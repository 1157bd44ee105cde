"""Journaled groups, disabled users and renewed certificates on a secured cluster."""

import contextlib
import dataclasses
import errno
import getpass
import json
import uuid

import pytest

from conftest import eventually
from freshness.support import await_round
from freshness.test_restore import back_up, restore
from fuse.conftest import UPDATE, fails, needs_root, start_process  # noqa: F401
from fuse.mount import why_unavailable
from jobs.conftest import MUST_CACHE, run_job, start_job, stat
from s3.gateway import Endpoint, local_port
from security.browsing import fetch, session
from security.clusters import SecuredCluster
from security.credentials import CLIENT_CERTIFICATE
from security.test_credentials import WHOAMI, assert_refused, credential_id, holder, whoami
from security.test_delegation import Caller
from security.test_mounts import ANN, BOB, is_refused, local_user, mount_as, shared_mount  # noqa: F401
from stores.cluster import store_flags

needs_fuse = pytest.mark.skipif(bool(why_unavailable()), reason=why_unavailable() or "")


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    settings = {"goosefs.master.ttl.checker.interval": "100ms"}
    with contextlib.closing(SecuredCluster(tmp_path_factory.mktemp("users"), settings)) as cluster:
        yield cluster.start()


@pytest.fixture
def name():
    """The name of a test's user, and of that user's group and directory."""
    return f"user-{uuid.uuid4().hex[:8]}"


def holdings(cluster, name):
    return {it["kind"]: it["name"] for it in json.loads(cluster.cli("user", "show", name, "--json"))["holdings"]}


def give_to_group(cluster, group, path, mode="770"):
    cluster.cli("fs", "chgrp", group, path)
    cluster.cli("fs", "chmod", mode, path)


def presigned_status(cluster, name):
    """Returns a function that requests one presigned URL of /`name`/f."""
    port = local_port(cluster)
    key = Endpoint.create_key(cluster.cli, port, name)
    key = dataclasses.replace(key, certificate=str(cluster.authority / "ca.pem"))
    url = key.client(signature_version="s3v4").generate_presigned_url("get_object", {"Bucket": name, "Key": "f"})
    return lambda: fetch(port, url.removeprefix(key.url), cluster.authority.context()).status


def survives_ttl_check(cluster, path):
    context = cluster.authority.context(cluster.authority / "admin.pem")
    await_round(lambda: json.loads(fetch(cluster.ports["web"], "/metrics/json", context).text)["Master.TtlChecks"])
    return cluster.run("fs", "stat", path).returncode == 0


def test_a_group_admits_every_kind_of_login_until_the_user_leaves(secured, name):
    secured.cli("fs", "mkdir", f"/{name}")
    secured.cli("fs", "copyFromLocal", __file__, f"/{name}/f")
    give_to_group(secured, name, f"/{name}/f", "640")
    logins = [secured.token_user(name), holder(secured, Caller(secured, name).get("")), secured.certificate_user(name)]
    status = presigned_status(secured, name)
    assert status() == 403
    secured.cli("group", "add", name, name)
    assert all(__doc__ in user.cli("fs", "cat", f"/{name}/f") for user in logins)
    assert status() == 200
    secured.cli("group", "remove", name, name)
    # The worker keeps its cached permission until the next heartbeat.
    eventually(lambda: logins[0].run("fs", "cat", f"/{name}/f").returncode)
    assert all("may not read" in user.fails("fs", "cat", f"/{name}/f") for user in logins)
    assert status() == 403


def test_disabling_suspends_every_credential(secured, name):
    logins = [secured.token_user(name), holder(secured, Caller(secured, name).get("")), secured.certificate_user(name)]
    logins[0].cli("fs", "copyFromLocal", __file__, f"{secured.home(name)}/f")
    status = presigned_status(secured, name)
    assert status() == 200
    assert holdings(secured, name).keys() == {"token", "delegation token", "access key"}
    assert credential_id(logins[0]) in secured.cli("user", "show", name)
    secured.cli("user", "disable", name)
    assert status() == 403
    for user in logins:
        assert_refused(secured, user, f"{name} is disabled", user=name)
    assert secured.audit(operation="DisableUser", user="admin", name=name, result="OK")
    secured.cli("user", "enable", name)
    assert all(whoami(user)["user"] == name for user in logins)
    eventually(lambda: status() == 200)


@pytest.mark.parametrize(
    ("withdraw", "restore_right"),
    [
        ("user disable {0}", "user enable {0}"),
        ("group remove {0} {0}", "group add {0} {0}"),
        ("group remove {0}", "group add {0} {0}"),
    ],
)
def test_a_ttl_rule_deletes_only_while_its_user_may(secured, name, withdraw, restore_right):
    home = secured.home(name)
    secured.cli("group", "add", name, name)
    secured.cli("fs", "mkdir", f"{home}/team")
    give_to_group(secured, name, f"{home}/team")
    secured.token_user(name).cli("fs", "setTtl", "--action", "delete", home, "1ms")
    assert holdings(secured, name)["TTL rule"] == home
    secured.cli(*withdraw.format(name).split())
    secured.cli("fs", "touch", f"{home}/team/f")
    assert survives_ttl_check(secured, f"{home}/team/f")
    secured.cli(*restore_right.format(name).split())
    eventually(lambda: not survives_ttl_check(secured, f"{home}/team/f"))


@pytest.fixture
def member(secured, name, bucket, proxy):
    """A user who reaches the namespace /`name` only through a group."""
    bucket.put_many({"in/a": b"a", "in/b": b"b"})
    secured.mount(name, f"s3://{bucket.name}/", proxy.endpoint)
    give_to_group(secured, name, f"/{name}")
    secured.cli("group", "add", name, name)
    return secured.token_user(name)


def test_disabling_cancels_only_the_users_jobs(secured, member, name, proxy):
    with proxy.hold("GetObject"):
        own = start_job(member, "fs", "distributedLoad", f"/{name}/in/a")
        other = start_job(secured, "fs", "distributedLoad", f"/{name}/in/b")
        assert holdings(secured, name)["job"] == str(own)
        secured.cli("user", "disable", name)
        assert stat(secured, own)["status"] == "CANCELED"
    eventually(lambda: stat(secured, other)["status"] == "COMPLETED")
    assert "is disabled" in secured.admin.fails("job", "retry", own)
    secured.cli("user", "enable", name)
    run_job(member, "job", "retry", own)


def test_a_running_job_loses_a_group_with_its_user(secured, member, name, proxy):
    with proxy.hold("GetObject"):
        job = start_job(member, "fs", "distributedLoad", f"/{name}/in")
        eventually(lambda: stat(secured, job)["status"] == "RUNNING")
        secured.cli("group", "remove", name, name)
        eventually(lambda: stat(secured, job)["status"] == "FAILED")
    assert "may not" in str(stat(secured, job)["failures"])


def test_operators_cannot_lock_themselves_out(secured, name):
    deputy = secured.token_user(name)
    assert "only a superuser" in deputy.fails("group", "add", "supergroup", name)
    secured.cli("group", "add", "supergroup", name)
    for user, cause in [(name, "yourself"), ("admin", "security.superusers"), (getpass.getuser(), "account")]:
        assert cause in deputy.fails("user", "disable", user)
    assert "reserved" in deputy.fails("user", "disable", "goosefs:cluster")


def test_disabling_ends_a_web_session(secured, name):
    secured.cli("group", "add", "supergroup", name)
    context = secured.authority.context()
    cookie = session(secured.token_user(name).cli("fsadmin", "ui"), context)
    assert fetch(secured.ports["web"], "/files", context, cookie).status == 200
    secured.cli("user", "disable", name)
    assert fetch(secured.ports["web"], "/files", context, cookie).status == 403


@needs_fuse
def test_disabling_ends_a_mounts_session_and_locks(secured, name, mount_as, start_process):  # noqa: F811
    mount = mount_as(secured, secured.token_user(name), secured.home(name))
    (mount / "f").write_text("data")
    process = start_process(mount)
    process.lock(process.create("f", UPDATE), "flock")
    assert holdings(secured, name).keys() == {"token", "session", "lock"}
    secured.cli("user", "disable", name)
    assert holdings(secured, name).keys() == {"token"}
    assert is_refused(mount)
    secured.cli("user", "enable", name)
    eventually(lambda: not is_refused(mount))


@needs_fuse
@needs_root
def test_a_shared_mount_loses_only_the_disabled_users_locks(secured, shared_mount, local_user):  # noqa: F811
    processes = {uid: local_user(shared_mount, uid) for uid in (ANN, BOB)}
    for uid, process in processes.items():
        process.write_file(f"f{uid}", b"data")
        process.chmod(f"f{uid}", 0o666)
        process.lock(process.create(f"f{uid}", UPDATE), "flock")
    secured.cli("user", "disable", BOB)
    assert processes[ANN].is_free(f"f{BOB}", "flock")
    assert "lock" in holdings(secured, ANN)
    with fails(errno.EACCES):
        processes[BOB].mkdir("new")


def test_revoking_a_renewed_certificate_ends_the_older_ones(secured, name, tmp_path):
    other_device = tmp_path / "other.pem"
    secured.authority.issue(name, "--out", other_device)
    users = []
    for number in range(3):
        copy = tmp_path / f"{number}.pem"
        copy.touch(0o600)
        copy.write_bytes(secured.authority.issue(name).read_bytes())
        users.append(secured.user_with({CLIENT_CERTIFICATE: copy}))
    users.append(holder(secured, users[0].cli("token", "create")))
    assert all(whoami(user)["user"] == name for user in users)
    secured.cli("cert", "revoke", secured.authority / f"{name}.pem")
    assert all("was revoked" in user.fails(*WHOAMI) for user in users)
    for user in (secured.user_with({CLIENT_CERTIFICATE: other_device}), secured.certificate_user(name)):
        assert whoami(user)["user"] == name


@pytest.mark.full
def test_a_disabled_users_file_is_persisted_from_several_workers_after_a_failover(start_group, bucket, proxy, tmp_path):
    group = start_group(workers=2)
    group.admin.cli("ns", "create", "data", f"s3://{bucket.name}/", *store_flags(proxy.endpoint))
    group.admin.cli("group", "add", "risk", "ann", "bob")
    give_to_group(group.admin, "risk", "/data")
    bob = group.token_user("bob")
    source = tmp_path / "f"
    source.write_bytes(bytes(range(256)) * 8192)
    spread = ["-Dgoosefs.user.block.size.bytes.default=64KB", "-Dgoosefs.user.file.replication.durable=1"]
    bob.cli("fs", "copyFromLocal", source, "/data/f", MUST_CACHE, *spread)
    group.admin.cli("user", "disable", "bob")
    group.kill(group.leader())
    assert "is disabled" in bob.fails(*WHOAMI)
    assert whoami(group.certificate_user("ann"))["groups"] == ["risk"]
    group.admin.cli("fs", "persist", "/data/f")
    assert bucket.get("f") == source.read_bytes()


def test_a_restore_keeps_disabled_users_and_warns_of_later_ones(start_secured, tmp_path):
    cluster = start_secured()
    early = cluster.token_user("early")
    late = cluster.token_user("late")
    cluster.cli("group", "add", "risk", "ann")
    cluster.cli("user", "disable", "early")
    certified = cluster.certificate_user("late")
    backup = back_up(cluster, tmp_path)
    cluster.cli("user", "disable", "late")
    summary = restore(cluster, backup)
    assert "Disabled users: 1\n" in summary and "goosefs user disable" in summary
    assert "suspended" in late.fails(*WHOAMI)
    assert "suspended" in certified.fails(*WHOAMI)
    cluster.cli("fsadmin", "restored", "confirm")
    assert "is disabled" in early.fails(*WHOAMI)
    assert whoami(cluster.certificate_user("ann"))["groups"] == ["risk"]


def test_a_restore_without_tokens_still_suspends_certificates(start_secured, tmp_path):
    cluster = start_secured()
    amir = cluster.certificate_user("amir")
    restore(cluster, back_up(cluster, tmp_path))
    assert "restored confirm" in amir.fails(*WHOAMI)
    assert "logins with a certificate" in cluster.cli("fsadmin", "restored", "ls")
    cluster.cli("fsadmin", "restored", "confirm")
    assert whoami(amir)["user"] == "amir"
    assert "No rule is suspended" in cluster.cli("fsadmin", "restored", "ls")

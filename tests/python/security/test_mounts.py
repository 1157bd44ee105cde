"""FUSE mounts on a secured cluster."""

import contextlib
import errno
import json
import os
import uuid
from pathlib import Path

import pytest

from conftest import eventually
from fuse.conftest import MIB, NO_TIMEOUTS, UPDATE, content, fails, needs_root, start_process  # noqa: F401
from fuse.mount import Mount, why_unavailable
from fuse.test_hard import HARD, outlast_the_timeout
from security.credentials import CA_FILE, CLIENT_CERTIFICATE, MODE, TOKEN_FILE, replace_file

ANN, BOB, TEAM = 45678, 45679, 34567
pytestmark = pytest.mark.skipif(bool(why_unavailable()), reason=why_unavailable() or "")


@pytest.fixture
def mount_as():
    def start(cluster, user, root, options=NO_TIMEOUTS):
        mount = stack.enter_context(Mount(cluster, root, options, site=user.site.path))
        stack.callback(lambda: print(mount.log()[-4000:]))
        return mount

    with contextlib.ExitStack() as stack:
        yield start


@pytest.fixture
def name():
    """A GooseFS user without an account on this host."""
    return f"user-{uuid.uuid4().hex[:8]}"


@pytest.fixture
def shared_mount(secured, mount_as, name):
    root = secured.home(name)
    secured.admin.cli("fs", "chmod", "777", root)
    return mount_as(secured, secured.certificate_user("node1", role="mount"), root, "allow_other")


@pytest.fixture
def local_user(start_process):  # noqa: F811
    def start(mount, uid, groups=()):
        process = start_process(mount)
        process.become(uid, uid, groups)
        return process

    return start


def owner(cluster, path):
    return json.loads(cluster.admin.cli("fs", "stat", "--json", path))["owner"]


def is_refused(mount):
    try:
        os.listdir(mount.path)
    except PermissionError:
        return True
    return False


@pytest.mark.parametrize("kind", ["token_user", "certificate_user"])
def test_the_credentials_files_belong_to_the_local_user(secured, mount_as, name, kind):
    mount = mount_as(secured, getattr(secured, kind)(name), secured.home(name))
    mount.sh('mkdir -m 700 d; echo data >d/f; chown "$(id -u):$(id -g)" d/f; cp -a d e; flock e/f df .')
    mount.replace_daemon()
    assert mount.sh("stat -c %u:%g . e/f; cat e/f") == f"{os.geteuid()}:{os.getegid()}\n" * 2 + "data\n"
    assert owner(secured, f"/{name}/e/f") == name


def test_a_mount_reads_by_short_circuit_and_shows_its_token_nowhere(secured, mount_as, name):
    user, data = secured.token_user(name), content(3 * MIB)
    mount = mount_as(secured, user, secured.home(name), "direct_io")
    (mount / "f").write_bytes(data)
    mount.wait_until_closed()
    leases = secured.ports["worker_web"], "goosefs_worker_lent_blocks_total"
    before = secured.scrape(*leases)
    assert (mount / "f").read_bytes() == data
    assert secured.scrape(*leases) > before
    token = user.site.settings[TOKEN_FILE].read_text().strip()
    assert token not in mount.log() + Path(f"/proc/{mount.pid}/cmdline").read_text()


def test_an_unusable_credential_is_named_at_mount_time(secured, name, tmp_path):
    def refusal(user, *flags):
        return user.fails("fuse", "mount", "--foreground", *flags, tmp_path)

    revoked, token = secured.certificate_user(name), secured.token(name)
    secured.admin.cli("cert", "revoke", revoked.site.settings[CLIENT_CERTIFICATE])
    assert "revoked" in refusal(revoked)
    assert "credential is missing" in refusal(secured.user_with({}))
    assert "requires TLS" in refusal(secured.plaintext_user(name))
    secret = token.read_text().strip()
    message = refusal(secured.user_with({}), "-o", f"goosefs.security.token={secret}")
    assert TOKEN_FILE in message and secret not in message
    assert "inside the mount point" in refusal(secured.user_with({TOKEN_FILE: token.rename(tmp_path / "token")}))


def test_a_revoked_mount_gets_eacces_until_its_credential_is_replaced(secured, mount_as, name, monkeypatch):
    # The daemon leaves the directory to which these paths are relative.
    monkeypatch.chdir(secured.directory)
    user = secured.user_with({CLIENT_CERTIFICATE: secured.authority.issue(name).relative_to(secured.directory)})
    user.site.path = Path(user.site.path.name)
    mount = mount_as(secured, user, secured.home(name), f"{NO_TIMEOUTS},goosefs.fuse.session.timeout=6s")
    (mount / "f").write_text("data")
    secured.admin.cli("cert", "revoke", secured.authority / f"{name}.pem")
    eventually(lambda: is_refused(mount) and "revoked" in mount.log())
    secured.authority.issue(name)
    eventually(lambda: not is_refused(mount))
    assert mount.sh("flock f cat f") == "data"


@needs_root
def test_a_shared_mount_acts_for_local_users(secured, shared_mount, local_user, name):
    ann, bob = local_user(shared_mount, ANN), local_user(shared_mount, BOB)
    ann.mkdir("private", 0o700)
    fd = ann.create("private/f", UPDATE, b"before ")
    ann.lock(fd, "flock")
    shared_mount.replace_daemon()
    assert not ann.is_free("private/f", "flock")
    ann.write_all(fd, b"after")
    ann.unlock(fd, "flock")
    assert ann.is_free("private/f", "flock")
    ann.close(fd)
    assert ann.read_file("private/f") == b"before after"
    assert owner(secured, f"/{name}/private/f") == str(ANN)
    with fails(errno.EACCES):
        bob.read_file("private/f")


@needs_root
def test_root_has_no_privileges_on_a_shared_mount(shared_mount, local_user):
    ann = local_user(shared_mount, ANN)
    ann.write_file("f", b"secret")
    ann.chmod("f", 0o600)
    assert ann.read_file("f") == b"secret"
    for flags in (os.O_RDONLY, os.O_WRONLY):
        with fails(errno.EACCES):
            os.open(shared_mount / "f", flags)
    with fails(errno.EPERM):
        os.chown(shared_mount / "f", 0, -1)


@needs_root
def test_open_files_keep_their_access_and_version_on_a_shared_mount(secured, shared_mount, local_user, name):
    ann, bob = local_user(shared_mount, ANN, [TEAM]), local_user(shared_mount, BOB, [TEAM])
    ann.write_file("log", b"old")
    ann.chown("log", -1, TEAM)
    ann.chmod("log", 0o620)
    fd = bob.create("log", os.O_WRONLY, b"N")
    ann.chmod("log", 0o600)
    bob.close(fd)
    assert secured.admin.cli("fs", "cat", f"/{name}/log") == "Nld"
    fd = ann.open("log", os.O_RDONLY)
    ann.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
    secured.admin.cli("fs", "rm", f"/{name}/log")
    assert ann.read_all(fd) == b"Nld"


@needs_root
def test_a_mount_acts_neither_as_a_superuser_nor_for_others_with_a_users_token(start_group, mount_as, local_user):
    group = start_group({"goosefs.security.superusers": f"admin,{BOB}"}, masters=1)
    group.admin.cli("fs", "chmod", "777", group.home("carol"))
    shared = mount_as(group, group.certificate_user("node1", role="mount"), "/carol", "allow_other")
    personal = mount_as(group, group.token_user("carol"), "/carol", "allow_other")
    local_user(shared, ANN).mkdir("allowed")
    for process in (local_user(shared, BOB), local_user(personal, ANN)):
        with fails(errno.EACCES):
            process.mkdir("refused")
    assert os.listdir(personal.path) == ["allowed"]


@needs_root
@pytest.mark.full
def test_a_mount_moves_to_tls_and_rotates_its_token_without_a_failed_call(start_group, mount_as, local_user):
    def work_until(condition):
        def step():
            data = os.urandom(100_000)
            process.write_file("f", data)
            process.write_all(log, b"x")
            process.fsync(log)
            assert process.read_file("f") == data
            return condition()

        eventually(step, 90)
        step()

    group = start_group(masters=1, mode="accept")
    user = group.plaintext_user("carol")
    mount = mount_as(group, user, group.home("carol"), "direct_io")
    process = local_user(mount, os.geteuid())
    log = process.create("log", UPDATE)
    process.lock(log, "flock")
    token = group.token("carol")
    [first] = map(json.loads, group.admin.cli("token", "ls", "--json").splitlines())
    user.site.update({MODE: "require", CA_FILE: group.authority / "ca.pem", TOKEN_FILE: token})
    group.configure({MODE: "connect"})
    work_until(lambda: group.metric(0, "goosefs_master_tls_plaintext_connections") == 0)
    group.configure({MODE: "require"})
    work_until(lambda: group.metric(0, "goosefs_master_tls_mode") == mount.metric("tls_mode") == 3)

    witness = mount_as(group, group.user_with({"goosefs.security.token": token.read_text().strip()}), "/carol")
    replace_file(token, group.token("carol").read_text())
    work_until(lambda: mount.log().count("security settings reloaded") == 2)
    group.admin.cli("token", "revoke", first["id"])
    work_until(lambda: is_refused(witness))
    assert not process.is_free("log", "flock")


@pytest.mark.full
def test_a_hard_mount_without_a_ticket_waits_for_the_master(start_group, mount_as, start_process):  # noqa: F811
    group = start_group(masters=1)
    mount = mount_as(group, group.admin, "/", f"{HARD},direct_io")
    reader = start_process(mount)
    reader.write_file("f", content(2 * MIB))
    file = reader.open("f", os.O_RDONLY)
    group.kill(0)
    # A new daemon has no ticket for the worker, like one whose ticket has expired.
    mount.replace_daemon()
    reader.start("read_all", file)
    outlast_the_timeout(reader)
    group.start_master(0)
    assert reader.result() == content(2 * MIB)

"""Tokens and revocations: their errors and audit records, the rules for managing them, and their durability."""

import json
import re
import socket

import pytest

from conftest import eventually
from freshness.test_restore import back_up, restore
from security.credentials import CLIENT_CERTIFICATE, TOKEN_FILE, Authority
from security.relay import Relay

WHOAMI = ("token", "whoami", "--json")
HTTP2_OPENING = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0])


def whoami(user):
    return json.loads(user.cli(*WHOAMI))


def credential_id(user):
    return whoami(user)["credential"].split()[-1]


def holder(cluster, token):
    return cluster.user_with({"goosefs.security.token": token.strip()})


def tokens(user, *flags):
    return [json.loads(line) for line in user.cli("token", "ls", "--json", *flags).splitlines()]


def assert_refused(cluster, user, cause, /, **record):
    """Waits until a user is refused, and finds the cause in the error and in the audit log."""
    eventually(lambda: user.run(*WHOAMI).returncode)
    assert re.search(cause, user.fails(*WHOAMI))
    wanted = {"operation": "Authenticate", "result": "UNAUTHENTICATED", **record}
    eventually(lambda: any(re.search(cause, it["error"]) for it in cluster.audit(**wanted)), what=cause)


def test_each_bad_token_has_its_own_error_and_audit_record(secured, start_secured):
    expired, revoked = secured.token_user("late", "--lifetime", "1s"), secured.token_user("gone")
    secured.admin.cli("token", "revoke", credential_id(revoked))
    good = secured.token("ann").read_text().strip()
    _, _, token_id, secret = good.split(".")
    for text, cause in [
        (good[:-1], "token is malformed"),
        (good.replace(secret, secret[::-1]), f"token {token_id} has a wrong secret"),
        (good.replace(token_id, "0" * 16), "token 0+ is unknown"),
        (start_secured().token("ann").read_text(), r"token \w+ belongs to another cluster"),
    ]:
        assert_refused(secured, holder(secured, text), cause)
    assert_refused(secured, secured.user_with({}), "credential is missing")
    assert_refused(secured, expired, r"token \w+ expired at 20", user="late")
    assert_refused(secured, revoked, r"token \w+ was revoked at 20", user="gone")
    states = {it["user"]: it["state"] for it in tokens(secured.admin, "--all")}
    assert states.items() >= {"late": "expired", "gone": "revoked", "ann": "valid"}.items()


def test_each_bad_certificate_has_its_own_error_and_audit_record(secured, tmp_path):
    expired, revoked = secured.certificate_user("late", "--lifetime", "1s"), secured.certificate_user("gone")
    serial = credential_id(revoked)
    secured.admin.cli("cert", "revoke", secured.authority / "gone.pem")
    stranger = Authority(secured.binary, tmp_path / "other").init() / "admin.pem"
    assert_refused(secured, secured.user_with({CLIENT_CERTIFICATE: stranger}), "not issued by a trusted CA")
    assert_refused(secured, secured.certificate_user("far", "--cluster", "far"), 'another cluster, "far"')
    assert_refused(secured, secured.certificate_user("w", role="worker"), "wrong role, worker", user="w")
    assert_refused(secured, revoked, f"certificate {serial} was revoked at 20", user="gone")
    assert_refused(secured, expired, "certificate .*expired at 20")
    assert secured.audit(operation="RevokeCertificate", user="admin", serial=serial, result="OK")


def test_the_cluster_keeps_no_secret(secured):
    token = json.loads(secured.admin.cli("token", "create", "--user", "ann", "--json"))
    secret = token["token"].split(".")[-1]
    assert whoami(holder(secured, token["token"]))["user"] == "ann"
    assert secret not in secured.admin.fails("token", "revoke", token["token"])
    eventually(lambda: secured.audit(operation="CreateToken", user="admin", owner="ann", tokenId=token["id"]))
    journal = secured.directory / "journal"
    for file in filter(lambda it: it.is_file(), [*secured.directory.glob("*.log"), *journal.rglob("*")]):
        assert secret.encode() not in file.read_bytes() and bytes.fromhex(secret) not in file.read_bytes()
    assert set(re.findall(r'"hash":(\[.*?\])', secured.cli("readJournal", journal))) == {"[]"}


def test_the_rules_hold_in_accept_mode_with_permissions_disabled(start_group):
    settings = {"goosefs.security.authorization.permission.enabled": "false"}
    group = start_group(settings, masters=1, workers=0, mode="accept")
    ann, bobs = group.token_user("ann"), credential_id(group.token_user("bob"))
    for command in [
        "token create --user bob",
        "token ls --user bob",
        f"token revoke {bobs}",
        "cert revoke 1f",
        "cert ls",
    ]:
        assert "only a superuser" in ann.fails(*command.split())
        assert "authenticated TLS connection" in group.plaintext_user("admin").fails(*command.split())
    for role in "gateway", "mount":
        assert f"a {role} cannot" in group.certificate_user("service", role=role).fails("token", "create")
    assert "at most 365 days" in ann.fails("token", "create", "--lifetime", "366d")
    for name in "", "goosefs:cluster", "a\nb", "a" * 257:
        assert "not a valid user name" in group.admin.fails("token", "create", "--user", name)
    assert [it["user"] for it in tokens(ann)] == ["ann"]
    assert [it["user"] for it in tokens(group.admin)] == ["ann", "bob"]


def test_derived_tokens_end_with_their_origin(secured, tmp_path):
    certificate = tmp_path / "second.pem"
    secured.authority.issue("admin", "--out", certificate)
    origin = secured.user_with({CLIENT_CERTIFICATE: certificate})
    other = holder(secured, origin.cli("token", "create", "--user", "bob"))
    child = holder(secured, origin.cli("token", "create", "--lifetime", "1h"))
    capped = child.run("token", "create", "--lifetime", "30d")
    grandchild = holder(secured, capped.stdout)
    assert "expires with the one that created it" in capped.stderr
    assert whoami(grandchild)["expiryTimeMs"] == whoami(child)["expiryTimeMs"]
    secured.admin.cli("cert", "revoke", certificate)
    assert all("was revoked" in user.fails(*WHOAMI) for user in (origin, child, grandchild))
    assert whoami(other)["user"] == "bob"


def test_a_revocation_ends_open_connections(secured):
    user, certificate = secured.token_user("busy"), secured.authority.issue("idle")
    plain = socket.create_connection(("127.0.0.1", int(secured.address.split(":")[1])), timeout=60)
    with (
        Relay(user) as relay,
        secured.authority.context(certificate).wrap_socket(plain, server_hostname="localhost") as tls,
    ):
        client = relay.client()
        client.get_status("/")
        tls.sendall(HTTP2_OPENING)
        assert tls.recv(1)
        secured.admin.cli("cert", "revoke", certificate)
        user.cli("token", "revoke", credential_id(user))
        # Neither client connects again, so these records come from the checks of open connections.
        eventually(lambda: all(secured.audit(operation="Authenticate", user=name) for name in ("busy", "idle")))
        with pytest.raises(Exception, match="was revoked"):
            client.list_status("/")


def test_a_token_file_is_private_and_replaces_only_a_token(secured, tmp_path):
    file = secured.token("before")
    secured.admin.cli("token", "create", "--user", "after", "--out", file)
    assert file.stat().st_mode & 0o777 == 0o600
    file.write_bytes(b"\xef\xbb\xbf " + file.read_bytes().strip() + b"\r\n\r\n")
    assert whoami(secured.user_with({TOKEN_FILE: file}))["user"] == "after"
    for out, cause in [(secured.authority / "ca.key", "not hold a token"), (tmp_path / "no" / "t", "cannot write")]:
        assert cause in secured.admin.fails("token", "create", "--user", "unsaved", "--out", out)
    assert tokens(secured.admin, "--user", "unsaved") == []


def test_credentials_survive_a_failover_and_a_restart(start_group):
    group = start_group(workers=0)
    valid, *revoked = group.token_user("ann"), group.token_user("bob"), group.certificate_user("cy")
    group.admin.cli("token", "revoke", credential_id(revoked[0]))
    group.admin.cli("cert", "revoke", credential_id(revoked[1]))

    def check():
        assert whoami(valid)["user"] == "ann"
        assert all("was revoked" in user.fails(*WHOAMI) for user in revoked)

    lagging = group.leader()
    group.kill(lagging)
    check()
    newer, others = group.token_user("dee"), [n for n in group.MASTERS if n != lagging]
    for n in others:
        group.kill(n)
    group.start_master(lagging)
    eventually(lambda: group.metric(lagging, "Master_IsLeader") == 0, 60)
    # This master has not seen the token, and must leave the decision to a leader.
    assert "unknown" not in newer.fails(*WHOAMI, "-Dgoosefs.user.rpc.retry.max.duration=1s")
    group.start_master(others[0])
    group.leader()
    assert whoami(newer)["user"] == "dee"
    check()
    assert not [it for it in group.audit(operation="Authenticate") if "unknown" in it["error"]]


def test_a_masters_certificate_is_not_revoked_by_mistake(start_group):
    group = start_group(workers=0)
    assert "in use by the leading master" in group.admin.fails(
        "cert", "revoke", "--force", group.authority / "master.pem"
    )
    standby, own = (group.leader() + 1) % 3, group.authority.issue("standby", role="master")
    group.kill(standby)
    group.sites[f"master{standby}"].update({"goosefs.security.tls.master.certificate.file": own})
    group.admin.cli("fs", "mkdir", "/before")
    group.start_master(standby)
    group.caught_up(standby)
    assert "in use by another master" in group.admin.fails("cert", "revoke", own)
    group.admin.cli("cert", "revoke", "--force", own)
    eventually(lambda: group.audit(operation="Authenticate", user="standby"))
    group.admin.cli("fs", "mkdir", "/after")


def test_a_restore_suspends_tokens_and_warns_of_lost_revocations(start_secured, tmp_path):
    cluster = start_secured()
    kept, withdrawn, early = cluster.token_user("ann"), cluster.token_user("bob"), cluster.certificate_user("cy")
    withdrawn_id = credential_id(withdrawn)
    cluster.cli("cert", "revoke", cluster.authority / "cy.pem")
    backup = back_up(cluster, tmp_path)
    cluster.cli("token", "revoke", withdrawn_id)
    lost = cluster.token_user("dee")

    summary = restore(cluster, backup)
    assert all(it in summary for it in ["Tokens: 2\n", "Revoked certificates: 1\n", "Later revocations are lost"])
    for user, cause in [(kept, "suspended"), (withdrawn, "suspended"), (early, "was revoked"), (lost, "unknown")]:
        assert cause in user.fails(*WHOAMI)
    assert f"token {withdrawn_id} of bob" in cluster.cli("fsadmin", "restored", "ls")
    cluster.cli("token", "revoke", withdrawn_id)
    assert "1 token(s)" in cluster.cli("fsadmin", "restored", "confirm")
    assert whoami(kept)["user"] == "ann"
    assert "was revoked" in withdrawn.fails(*WHOAMI)
    cluster.cli("fsadmin", "doctor", "metadata")

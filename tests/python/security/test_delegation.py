"""The official RPCs for delegation tokens, called by curl. The Kerberos tests cover Hadoop's use of them."""

import re

import pytest

from conftest import eventually
from security.relay import grpc
from security.test_credentials import WHOAMI, assert_refused, holder, tokens, whoami

SERVICE = "com.qcloud.cos.goosefs.grpc.file.FileSystemMasterClientService"
OK, PERMISSION_DENIED, FAILED_PRECONDITION = 0, 7, 9
DAY_MS = 86_400_000


def field(number, data):
    """Encodes a length-delimited field of less than 128 bytes."""
    return bytes([number << 3 | 2, len(data)]) + data


class Caller:
    def __init__(self, cluster, name, role="user"):
        self.address, self.certificate = cluster.address, cluster.authority.issue(name, role=role)
        self.flags = ["--cacert", cluster.authority / "ca.pem", "--cert", self.certificate]

    def call(self, method, message):
        return grpc(f"https://{self.address}/{method}", *self.flags, message=message)

    def get(self, renewer):
        return token_in(self.call(f"{SERVICE}/GetDelegationToken", field(1, renewer.encode())))

    def send(self, verb, token):
        return self.call(f"{SERVICE}/{verb}DelegationToken", field(1, field(1, b"") + field(2, token.encode())))


def token_in(reply):
    assert reply.code == OK, reply.message
    return re.search(rb"gfs1[.0-9a-f]{91}", reply.body)[0].decode()


def test_only_the_renewer_renews_and_only_it_or_the_owner_cancels(secured):
    ann, yarn, bob = (Caller(secured, name) for name in ("ann", "yarn", "bob"))
    token = ann.get("yarn")
    [before] = tokens(secured.admin, "--user", "ann")
    assert (before["kind"], before["renewer"]) == ("delegation", "yarn")
    assert before["expiryTimeMs"] == before["creationTimeMs"] + DAY_MS
    assert whoami(holder(secured, token))["expiryTimeMs"] == before["creationTimeMs"] + 7 * DAY_MS
    assert "a delegation token cannot" in holder(secured, token).fails("token", "create")
    for caller, verb in (ann, "Renew"), (bob, "Renew"), (bob, "Cancel"):
        assert caller.send(verb, token).code == PERMISSION_DENIED
    assert yarn.send("Renew", token).code == OK
    eventually(lambda: secured.audit(operation="RenewDelegationToken", user="yarn", tokenId=before["id"], result="OK"))
    secured.restart()
    assert tokens(secured.admin, "--user", "ann")[0]["expiryTimeMs"] > before["expiryTimeMs"]

    for caller, canceled in (ann, token), (ann, token), (yarn, ann.get("yarn")):
        assert caller.send("Cancel", canceled).code == OK
        assert "was revoked" in holder(secured, canceled).fails(*WHOAMI)
        assert yarn.send("Renew", canceled).code == FAILED_PRECONDITION


def test_unusable_requests_name_the_cause(secured):
    cy = Caller(secured, "cy")
    assert "it has no renewer" in cy.send("Renew", cy.get("")).message
    assert "malformed" in cy.send("Renew", "").message
    assert "wrong secret" in cy.send("Cancel", cy.get("cy")[:-64] + "0" * 64).message
    assert "not a delegation token" in cy.send("Renew", secured.token("cy").read_text().strip()).message
    assert (
        "a gateway cannot"
        in Caller(secured, "s3", "gateway").call(f"{SERVICE}/GetDelegationToken", field(1, b"")).message
    )


@pytest.mark.parametrize("setting, cause", [("renew.interval", "not renewed"), ("lifetime", "maximum age")])
def test_an_expired_token_cannot_be_renewed(start_secured, setting, cause):
    cluster = start_secured({f"goosefs.security.delegation.token.{setting}.ms": "1s"})
    ann = Caller(cluster, "ann")
    token = ann.get("ann")
    assert_refused(cluster, holder(cluster, token), r"delegation token \w+ expired", user="ann")
    assert cause in ann.send("Renew", token).message


def test_a_repeated_request_creates_one_ordinary_token(secured):
    dee, token_id, lifetime = Caller(secured, "dee"), b"\x09" + bytes(range(8)), b"\x20\xff\xff\x7f"

    def create(secret):
        return dee.call("goosefs.v1.Credentials/CreateToken", token_id + field(2, secret) + lifetime)

    first = create(b"a" * 32)
    assert create(b"a" * 32) == first
    assert "is taken" in create(b"b" * 32).message
    assert "32 random bytes" in create(b"short").message
    assert len(tokens(holder(secured, token_in(first)))) == 1

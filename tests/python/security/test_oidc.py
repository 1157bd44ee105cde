"""Logins with OIDC tokens. ../kubernetes/test_service_accounts.py uses those of a real API server."""

import contextlib
import getpass
import json
import os
import time

import pytest

from conftest import eventually
from fuse import csi_node
from fuse.conftest import needs_root
from hadoop import junit
from package import scenarios
from security.browsing import fetch
from security.clusters import SecuredCluster
from security.credentials import TOKEN_FILE, Authority, replace_file
from security.issuer import ALGORITHMS, Issuer, Key
from security.test_credentials import WHOAMI, assert_refused, holder

SECONDS = 120


def new_issuer(directory):
    return contextlib.closing(Issuer(Authority(os.environ["GOOSEFS_BIN"], directory / "issuer").init()))


@pytest.fixture(scope="module")
def issuer(tmp_path_factory):
    with new_issuer(tmp_path_factory.mktemp("issuer")) as issuer:
        yield issuer


@pytest.fixture(scope="module")
def secured(issuer, tmp_path_factory):
    settings = issuer.settings({"groups": "{groups}"}) | {"goosefs.security.superusers": "admin,idp_boss"}
    with contextlib.closing(SecuredCluster(tmp_path_factory.mktemp("oidc"), settings)) as cluster:
        yield cluster.start()


@pytest.fixture
def token_file(issuer, tmp_path):
    replace_file(tmp_path / "token", issuer.token("ann"))
    return tmp_path / "token"


def identity(cluster, token):
    return json.loads(holder(cluster, token).cli(*WHOAMI))


def web_status(cluster, token):
    headers = {"Authorization": f"Bearer {token}"}
    return fetch(cluster.ports["web"], "/metrics/prometheus", cluster.authority.context(), headers).status


def open_directory(cluster, path):
    cluster.admin.cli("fs", "mkdir", path)
    cluster.admin.cli("fs", "chmod", "777", path)
    return path


def test_masters_and_workers_apply_the_groups_of_each_token(secured, issuer, tmp_path):
    secured.admin.cli("fs", "mkdir", "/team")
    secured.admin.cli("fs", "chown", "admin:team", "/team")
    secured.admin.cli("fs", "chmod", "770", "/team")
    groups = ["team", *(f"{number:036}" for number in range(200))]
    for key in issuer.keys:
        found = identity(secured, issuer.token("ann", key, groups=groups))
        assert (found["user"], found["groups"]) == ("idp_ann", groups)

    member = holder(secured, issuer.token("ann", groups=groups))
    (tmp_path / "f").write_text("shared")
    member.cli("fs", "copyFromLocal", tmp_path / "f", "/team/f")
    for is_local in ("true", "false"):
        assert member.cli("fs", "cat", "/team/f", f"-Dgoosefs.user.short.circuit.enabled={is_local}") == "shared"
    assert "may not" in holder(secured, issuer.token("ann")).fails("fs", "cat", "/team/f")


@pytest.mark.parametrize("group", ["claimed", "journaled"])
def test_a_job_runs_with_the_groups_of_its_token(secured, issuer, tmp_path, group):
    if group == "journaled":
        secured.admin.cli("group", "add", group, "member", "leaver")
        secured.admin.cli("group", "remove", group, "leaver")
    (tmp_path / "f").write_text("shared")
    secured.admin.cli("ns", "create", group, tmp_path)
    secured.admin.cli("fs", "mkdir", f"/{group}/in")
    secured.admin.cli("fs", "mv", f"/{group}/f", f"/{group}/in/f")
    secured.admin.cli("fs", "setfacl", "-R", "-m", f"group:{group}:rwx,other::---", f"/{group}")

    member = holder(secured, issuer.token("ann", groups=[group]))
    member.cli("fs", "distributedLoad", f"/{group}/in")
    assert " 100% " in member.cli("fs", "ls", f"/{group}/in/f")
    member.cli("fs", "distributedCp", f"/{group}/in", f"/{group}/out")
    assert (tmp_path / "out/f").read_text() == "shared"
    assert "may not" in holder(secured, issuer.token("ann")).fails("fs", "distributedLoad", f"/{group}/in")


def test_each_bad_oidc_token_has_its_own_error_and_audit_record(secured, issuer):
    def key_with(**header):
        key = Key()
        key.header |= header
        return key

    for changes, cause in [
        ({"aud": "vault"}, "with the audience"),
        ({"aud": []}, "with the audience"),
        ({"aud": None}, 'no usable claim "aud"'),
        ({"exp": None}, 'no usable claim "exp"'),
        ({"exp": 1}, "OIDC token of ann expired at 1970"),
        ({"nbf": time.time() + 3000}, "not valid yet"),
        ({"iss": f"{issuer.url}other"}, "is not trusted"),
        ({"sub": ""}, 'no usable claim "sub"'),
        ({"_claim_names": {"groups": "src1"}}, "left out its groups"),
        ({"hasgroups": True}, "left out its groups"),
        ({"groups": [{"name": "team"}]}, 'no usable claim "groups"'),
        ({"key": key_with(alg="none")}, "not supported"),
        ({"key": key_with(alg="HS256")}, "not supported"),
        ({"key": key_with(kid=issuer.keys[1].header["kid"])}, "not signed by a current key"),
    ]:
        token = issuer.token("ann", **changes)
        assert_refused(secured, holder(secured, token), cause)
        assert web_status(secured, token) == 401
        assert token.split(".")[2] not in secured.output() + json.dumps(secured.audit())


def test_a_name_with_colons_is_never_cut_short(secured, issuer):
    account = holder(secured, issuer.token("system:serviceaccount:a:b"))
    name = "idp_system:serviceaccount:a:b"
    escaped = name.replace(":", r"\:")
    path = open_directory(secured, "/owned")
    assert escaped in secured.admin.run("fs", "chown", name, path).stderr
    secured.admin.cli("fs", "chown", f"{escaped}:team", path)
    account.cli("fs", "chmod", "700", path)
    secured.admin.cli("fs", "setfacl", "-m", f"user:{escaped}:---", open_directory(secured, "/denied"))
    assert "may not" in account.fails("fs", "ls", "/denied")
    secured.admin.cli("fs", "grant", "alice:team", "/granted", "--reader", f"user:{name}")
    account.cli("fs", "ls", "/granted")
    secured.admin.cli("fs", "grant", f"{escaped}:team", "/granted")
    account.cli("fs", "chmod", "700", "/granted")


def test_a_numeric_group_can_be_denied(secured, issuer):
    secured.admin.cli("fs", "setfacl", "-m", "group:1001:---", open_directory(secured, "/numeric"))
    assert "may not" in holder(secured, issuer.token("ann", groups=[1001])).fails("fs", "ls", "/numeric")


def test_only_a_listed_oidc_user_is_a_superuser(secured, issuer):
    assert not identity(secured, issuer.token("admin", groups=["supergroup"]))["superuser"]
    assert identity(secured, issuer.token("boss"))["superuser"]
    secured.admin.cli("group", "add", "supergroup", "idp_deputy")
    assert "not in goosefs.security.superusers" in holder(secured, issuer.token("deputy")).fails(*WHOAMI)


@pytest.mark.full
def test_each_algorithm_works_and_a_key_signs_only_for_its_own_issuer(start_secured, issuer, tmp_path):
    with new_issuer(tmp_path) as other:
        other.keys = [Key(algorithm) for algorithm in ALGORITHMS]
        cluster = start_secured(issuer.settings({}) | other.settings({}, "other"))
        for key in other.keys:
            token = other.token("ann", key)
            assert identity(cluster, token)["user"] == "other_ann"
            header, _, signature = token.split(".")
            claims = other.token("bob", key).split(".")[1]
            assert "not signed by a current key" in holder(cluster, f"{header}.{claims}.{signature}").fails(*WHOAMI)
        assert identity(cluster, issuer.token("ann"))["user"] == "idp_ann"
        assert "not signed by a current key" in holder(cluster, issuer.token("ann", other.keys[0])).fails(*WHOAMI)


@pytest.mark.full
def test_keys_from_a_server_with_an_untrusted_certificate_are_not_used(start_secured, issuer, secured):
    cluster = start_secured(issuer.settings({"ca.file": secured.authority / "ca.pem"}))
    eventually(lambda: "invalid peer certificate" in cluster.output(), SECONDS)
    assert web_status(cluster, issuer.token("ann")) == 503


@pytest.mark.full
def test_logins_survive_a_failover_while_the_issuer_is_down(start_group, tmp_path):
    with new_issuer(tmp_path) as issuer:
        group = start_group(issuer.settings({}))
        path = f"{open_directory(group, '/open')}/file"
        ann = holder(group, issuer.token("ann"))
        ann.cli("fs", "copyFromLocal", __file__, path)
        eventually(lambda: all("fetched the keys" in group.log(f"master{n}") for n in group.MASTERS), SECONDS)
        issuer.is_down = True
        group.kill(group.leader())
        assert __doc__ in ann.cli("fs", "cat", path)


@pytest.mark.full
def test_an_unprefixed_name_does_not_gain_the_masters_account(start_group, issuer):
    group = start_group(issuer.settings({"user": "{sub}"}), masters=1, workers=0, mode="connect")
    assert identity(group, issuer.token("someone"))["user"] == "someone"
    assert "not in goosefs.security.superusers" in holder(group, issuer.token(getpass.getuser())).fails(*WHOAMI)


def test_an_oidc_login_gives_no_lasting_credential_and_can_be_disabled(secured, issuer):
    user = holder(secured, issuer.token("leaver"))
    assert "cannot create tokens" in user.fails("token", "create")
    assert "does not expire" in user.fails("s3key", "create")
    secured.admin.cli("user", "disable", "idp_leaver")
    assert_refused(secured, user, "disabled")


def test_an_oidc_login_gives_no_s3_key_before_tls_is_required(start_group, issuer):
    group = start_group(issuer.settings({}), masters=1, workers=0, mode="connect")
    assert "does not expire" in holder(group, issuer.token("ann")).fails("s3key", "create")


@pytest.mark.full
def test_keys_follow_a_rotation_and_outlast_an_outage(start_secured, tmp_path):
    """The settings are those of the chart, which names no issuer."""

    def renew_bearer():
        bearer = issuer.token("master")
        replace_file(tmp_path / "bearer", f"{bearer}\n")
        issuer.authorization = f"Bearer {bearer}"

    def status(token):
        return web_status(cluster, token)

    with new_issuer(tmp_path) as issuer:
        renew_bearer()
        issuer.is_down = True
        source = {"issuer": "", "keys.url": f"{issuer.url}keys", "token.file": tmp_path / "bearer"}
        cluster = start_secured(issuer.settings(source))
        old = issuer.token("ann")
        assert status(old) == 503
        issuer.is_down = False
        eventually(lambda: status(old) == 200, SECONDS)

        issuer.is_down = True
        issuer.keys = [Key()]
        renew_bearer()
        new = issuer.token("ann")
        assert [status(new), status(old)] == [503, 200]
        issuer.is_down = False
        assert eventually(lambda: {status(new)} - {503}, SECONDS) == {200}
        assert eventually(lambda: {status(old)} - {503}, SECONDS) == {401}


@pytest.mark.full
def test_the_jar_rereads_its_token(secured, issuer, token_file):
    properties = {"token": token_file} | junit.secured_properties(secured, "jar")
    junit.run(["OidcTest"], properties, {"issue": lambda name: replace_file(token_file, issuer.token(name))})


@pytest.mark.full
def test_python_and_its_forked_child_reread_their_token(secured, issuer, token_file):
    url = f"gfs://{open_directory(secured, '/python')}"
    environment = secured.user_with({TOKEN_FILE: token_file}).site.environment
    with scenarios.start("forks.await_new_owner", url, environment=environment) as process:
        assert [process.stdout.readline() for _ in range(2)] == ["idp_ann\n"] * 2
        replace_file(token_file, issuer.token("bob"))
        assert scenarios.finish(process).split() == ["idp_bob"] * 2


@needs_root
def test_a_volume_follows_the_pods_token_unless_it_has_a_secret(secured, issuer):
    def publish(name, secret, subject, audiences=("goosefs",)):
        tokens = {audience: {"token": issuer.token(subject)} for audience in audiences}
        attributes = {"csi.storage.k8s.io/serviceAccount.tokens": json.dumps(tokens)}
        return node.publish(name, secret, path="/volume", **attributes).path

    def user_of(mount):
        name = os.urandom(8).hex()
        (mount / name).mkdir()
        return json.loads(secured.admin.cli("fs", "stat", "--json", f"/volume/{name}"))["owner"]

    open_directory(secured, "/volume")
    with contextlib.closing(csi_node.Node(secured.binary, secured.admin.site.path, volumes_max=4)) as node:
        node.start("plugin", "mounts")
        assert user_of(publish("secret", {"token": secured.token("eve").read_text()}, "ann")) == "eve"
        with pytest.raises(csi_node.CallError, match="must name a Secret"):
            publish("misspelled", {"tokne": "x"}, "ann")
        with pytest.raises(csi_node.CallError, match="exactly one token"):
            publish("ambiguous", {}, "ann", ["goosefs", "vault"])
        mount = publish("pod", {}, "ann")
        assert user_of(mount) == "idp_ann"
        publish("pod", {}, "bob")
        eventually(lambda: user_of(mount) == "idp_bob", SECONDS)

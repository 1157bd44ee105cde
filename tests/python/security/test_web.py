"""The web ports of a secured cluster: probes, metrics, the UI and the webhook."""

import contextlib
import json
import re
import socket
import ssl

import pytest

from conftest import eventually
from freshness.support import TOKEN, WEBHOOK_ONLY
from s3.gateway import local_port
from security.browsing import connect, fetch, open_link, request, session
from security.credentials import MODE, Authority

PAGES = ["/", "/files", "/namespaces", "/jobs", "/sync-points", "/workers", "/masters", "/settings"]
SUPERUSERS = "goosefs.security.superusers"


@pytest.fixture(scope="module")
def ports(secured):
    return {"master": secured.ports["web"], "worker": secured.ports["worker_web"], "proxy": local_port(secured)}


@pytest.fixture(scope="module")
def scraper(secured):
    return secured.authority.context(secured.authority.issue("scraper"))


def assert_refused(page, status, cause):
    assert page.status == status and cause in page.text, page


def assert_audited(cluster, cause, count=1, **wanted):
    eventually(lambda: sum(cause in str(it) for it in cluster.audit(**wanted)) >= count, what=f"a record of {cause}")


def log_out(port, context, cookie):
    token = re.search(r'name="token" value="([^"]+)"', fetch(port, "/masters", context, cookie).text)[1]
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    return fetch(port, "/logout", context, cookie | form, f"token={token}")


def test_only_probes_work_without_https_and_a_credential(secured, ports, scraper):
    anonymous = secured.authority.context()
    for role, port in ports.items():
        for path in ["/healthz", "/readyz"]:
            assert fetch(port, path).status == fetch(port, path, anonymous).status == 200
        for path in ["/", "/metrics"]:
            assert_refused(fetch(port, path), 403, "requires HTTPS")
        for path in ["/metrics", "/metrics/prometheus", "/metrics/prometheus/"]:
            assert_refused(fetch(port, path, anonymous), 401, "missing")
            assert f"\ngoosefs_{role}_tls_mode 3\n" in fetch(port, path, scraper).text
        assert secured.scrape(port, f"goosefs_{role}_authentication_failures_total") >= 5
    others = {"master": ["/metrics/json", "/metrics/doctor"], "worker": ["/", "/metrics/json"]}
    for role, paths in others.items():
        assert [fetch(ports[role], path, anonymous).status for path in paths] == [401, 401]
    assert_audited(secured, "requires HTTPS", 4)
    assert_audited(secured, "credential is missing", 10)


def test_unusable_certificates_are_refused_with_their_cause(secured, ports, tmp_path):
    expired = secured.authority.context(secured.authority.issue("brief", "--lifetime", "1s"))
    foreign = secured.authority.context(Authority(secured.binary, tmp_path / "other").init() / "admin.pem")
    outdated = secured.authority.context()
    outdated.maximum_version = ssl.TLSVersion.TLSv1_2
    eventually(lambda: fetch(ports["master"], "/metrics", expired).status == 401)
    for port in ports.values():
        assert_refused(fetch(port, "/metrics", expired), 401, "expired")
        assert_refused(fetch(port, "/metrics", foreign), 401, "cluster")
        with pytest.raises(ssl.SSLError):
            fetch(port, "/healthz", outdated)


def test_a_revocation_reaches_open_connections(secured, ports):
    certificate = secured.authority.issue("leaver")
    master, worker = (connect(ports[role], secured.authority.context(certificate)) for role in ["master", "worker"])
    with contextlib.closing(master), contextlib.closing(worker):
        assert request(master, "/metrics").status == request(worker, "/metrics").status == 200
        assert master.sock and worker.sock
        secured.admin.cli("cert", "revoke", certificate)
        assert_refused(request(master, "/metrics"), 401, "revoked")
        eventually(lambda: "revoked" in request(worker, "/").text)
    assert_audited(secured, "revoked", 2, user="leaver")


def test_a_bearer_token_opens_only_the_masters_metrics(secured, ports):
    context, token = secured.authority.context(), secured.token("admin").read_text().strip()
    bearer = {"Authorization": f"Bearer {token}"}
    assert fetch(ports["master"], "/metrics", context, bearer).status == 200
    assert fetch(ports["master"], "/metrics", None, bearer).status == 403
    assert fetch(ports["master"], "/files", context, bearer).status == 403
    assert fetch(ports["worker"], "/metrics", context, bearer).status == 401
    for wrong in [token[:-2], "", "\xe9", "x" * 50_000]:
        assert fetch(ports["master"], "/metrics", context, {"Authorization": f"Bearer {wrong}"}).status == 401


def test_a_worker_shows_stores_and_cache_paths_only_to_superusers(secured, ports, scraper, tmp_path):
    (tmp_path / "file").write_text("content")
    secured.admin.cli("ns", "create", "private", tmp_path)
    secured.admin.cli("fs", "cat", "/private/file")
    for path in ["/", "/metrics"]:
        full = fetch(ports["worker"], path, secured.authority.context(secured.authority / "admin.pem")).text
        reduced = fetch(ports["worker"], path, scraper).text
        assert "/private" in reduced and "directory-0" in reduced
        for location in map(str, [tmp_path, secured.directory]):
            assert location in full and location not in reduced


def test_every_page_needs_a_session_which_ends_with_its_credential(secured, ports, scraper, tmp_path):
    port, context = ports["master"], secured.authority.context()
    for path in PAGES:
        page = fetch(port, path, scraper)
        assert_refused(page, 403, "Log in to continue")
        assert "Leader" not in page.text
    assert fetch(port, "/login", context).status == fetch(port, "/assets/style.css", context).status == 200
    assert_audited(secured, "no valid session", len(PAGES))

    certificate = tmp_path / "second.pem"
    secured.authority.issue("admin", "--out", certificate)
    link = secured.user_with({"goosefs.security.tls.client.certificate.file": certificate}).cli("fsadmin", "ui")
    assert link.startswith("https://") and "; Secure" in open_link(link, context).headers["Set-Cookie"]
    cookie = session(link, context)
    assert {fetch(port, path, context, cookie).status for path in [*PAGES, "/metrics"]} == {200}
    eventually(lambda: "checks passed" in fetch(port, "/", context, cookie).text, what="the UI's checks")

    secured.admin.cli("cert", "revoke", certificate)
    assert fetch(port, "/", context, cookie).status == open_link(link, context).status == 403


def test_a_logout_or_a_revocation_ends_copies_of_the_cookie(secured, ports):
    def live_tokens():
        return {json.loads(line)["id"] for line in secured.admin.cli("token", "ls", "--json").splitlines()}

    def statuses(cookie):
        return [fetch(port, path, context, cookie).status for path in ["/files", "/metrics"]]

    port, context = ports["master"], secured.authority.context()
    cookie = session(secured.admin.cli("fsadmin", "ui"), context)
    assert statuses(cookie) == [200, 200]
    assert log_out(port, context, cookie).status == 303
    assert statuses(cookie) == [403, 401]

    earlier = live_tokens()
    cookie = session(secured.admin.cli("fsadmin", "ui"), context)
    [record] = live_tokens() - earlier
    secured.admin.cli("token", "revoke", record)
    assert statuses(cookie) == [403, 401]


def test_stalled_connections_give_way_to_real_ones(ports, scraper):
    beginnings = [b"", b"\x16\x03\x01", b"GET /metrics HTTP/1.1\r\nHost:"]
    with contextlib.ExitStack() as stack:
        admitted = stack.enter_context(contextlib.closing(connect(ports["master"], scraper)))
        assert request(admitted, "/metrics").status == 200
        stalled = []
        for beginning in beginnings * 200:
            stalled.append(stack.enter_context(socket.create_connection(("127.0.0.1", ports["master"]), 60)))
            stalled[-1].sendall(beginning)
        assert fetch(ports["master"], "/metrics", scraper).status == 200
        for connection in stalled[: len(beginnings)]:
            with contextlib.suppress(ConnectionResetError):
                assert connection.recv(1) == b""
        assert request(admitted, "/metrics").status == 200


def test_only_authenticated_sessions_survive_the_migration(start_group):
    group = start_group(masters=1, workers=0, mode="accept")
    port, context = group.ports[0]["web"], group.authority.context()
    claimed, proven = (user.cli("fsadmin", "ui") for user in [group.plaintext_user("admin"), group.admin])
    cookies = [session(claimed), session(claimed, context), session(proven), session(proven, context)]

    def statuses():
        return [fetch(port, "/files", context, cookie).status for cookie in cookies]

    assert statuses() == [200] * 4
    group.configure({MODE: "require"})
    eventually(lambda: statuses() == [403, 403, 403, 200])
    assert open_link(claimed, context).status == 403
    group.kill(0)
    group.start_master(0)
    group.leader()
    eventually(lambda: statuses() == [403, 403, 403, 200])
    group.configure({SUPERUSERS: "successor"})
    eventually(lambda: statuses() == [403] * 4)


def test_a_secured_group_forwards_events_and_reports_its_health(start_group):
    group = start_group(WEBHOOK_ONLY)
    leader, context = group.leader(), group.authority.context()
    standby = group.ports[(leader + 1) % 3]["web"]
    event = json.dumps({"Records": [{"s3": {"bucket": {"name": "b"}, "object": {"key": "k"}}}]})

    def post(context, token):
        return fetch(standby, "/sync/events", context, {"Authorization": f"Bearer {token}"}, event)

    eventually(lambda: post(context, TOKEN).text == '{"queued":0}')
    assert (post(None, TOKEN).status, post(context, "wrong").status) == (403, 401)
    assert_audited(group, "webhook")

    group.run("fs", "chown", "admin", "/")
    assert "TLS and authentication are required" in group.run("fsadmin", "doctor")
    servers = json.loads(group.run("fsadmin", "report", "servers", "--json"))["servers"]
    assert sorted(server["state"] for server in servers) == ["active", "leader", "standby", "standby"]
    summary = json.loads(group.run("fsadmin", "report", "--json"))
    assert summary["problems"] == summary["warnings"] == []
    for report in ["capacity", "cache", "ufs", "metrics"]:
        assert json.loads(group.run("fsadmin", "report", report, "--json"))
    cookie, port = session(group.run("fsadmin", "ui"), context), group.ports[leader]["web"]
    eventually(lambda: "The doctor found nothing wrong" in fetch(port, "/", context, cookie).text)
    assert f"https://127.0.0.1:{port}" in fetch(standby, "/", context, cookie).text
    assert str(port) not in fetch(standby, "/", context).text
    assert log_out(standby, context, cookie).status == 303
    assert fetch(port, "/", context, cookie).status == 403

    for n in set(group.MASTERS) - {leader}:
        group.kill(n)
    eventually(lambda: fetch(port, "/readyz").text == "not ready\n", 60)
    assert "no leader" in fetch(port, "/readyz", group.authority.context(group.authority / "admin.pem")).text

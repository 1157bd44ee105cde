"""Access control of the web UI, over plain HTTP."""

import json
import urllib.parse

import pytest

from conftest import Group, eventually
from stores.s3 import ACCESS_KEY, SECRET_KEY
from web.support import AUDITED, PRIVATE_PAGES, PUBLIC_PAGES, Visitor, address, audit_record, login_link

ACTIONS = [address(f"/actions/{name}", path="/data/f") for name in ["load", "free", "pin", "unpin", "refresh"]]
ACTIONS += [address(f"/actions/{name}", job=1) for name in ["cancel", "retry"]]


def test_file_names_and_settings_need_a_session(cluster, bucket, proxy):
    bucket.put("payroll.csv", b"x")
    admin, stranger = Visitor.logged_in(cluster), Visitor(cluster.ports["web"])
    assert "payroll.csv" in admin.get("/files?path=/data").text
    proxy.refuse("ListObjects")

    for page in [*PRIVATE_PAGES, "/files?path=/data"]:
        response = stranger.get(page)
        assert (response.status, admin.get(page).status) == (403, 200), page
        assert "goosefs fsadmin ui" in response.text
    eventually(lambda: bucket.name in admin.get("/").text, what="the doctor's finding")
    assert "Needs attention" in stranger.get("/").text
    for page in PUBLIC_PAGES:
        response = stranger.get(page)
        assert response.status == 200
        assert not any(name in response.text for name in ["payroll", "/data", bucket.name, str(cluster.directory)])
        assert "default-src 'none'" in response.headers["Content-Security-Policy"]
    assert [stranger.get(route).status for route in ["/metrics", "/healthz", "/absent"]] == [200, 200, 404]


def test_actions_need_the_form_token_of_their_session(start_cluster, bucket):
    bucket.put("f", b"x")
    cluster = start_cluster(AUDITED)
    admin, other, stranger = Visitor.logged_in(cluster), Visitor.logged_in(cluster), Visitor(cluster.ports["web"])

    for action in ACTIONS:
        assert stranger.post(action, token=admin.form_token()).status == 403
        assert admin.post(action).status == 403
        assert admin.post(action, token=other.form_token()).status == 403
        assert admin.get(f"{action}&token={admin.form_token()}").status == 405
    assert "Set-Cookie" not in admin.post("/logout").headers
    assert (cluster.cli("fs", "pin"), cluster.run("job", "stat", 1).returncode) == ("", 1)
    for result in ["UNAUTHENTICATED", "PERMISSION_DENIED"]:
        audit_record(cluster, web=True, operation="Pin", paths=["/data/f"], result=result)
        audit_record(cluster, web=True, operation="RetryJob", result=result)

    assert admin.post("/actions/pin?path=/data/f", token=admin.form_token()).status == 303
    assert cluster.cli("fs", "pin") == "/data/f\n"
    assert audit_record(cluster, web=True, operation="Pin", result="OK")["address"].startswith("127.0.0.1:")


def test_tokens_are_for_superusers_of_one_cluster_and_expire(start_local):
    cluster, brief = start_local(), start_local({"goosefs.master.web.session.lifetime": "5s"})
    refused = cluster.run("fsadmin", "ui", user="ann")
    assert (refused.returncode, refused.stdout) == (1, "")

    target = "/login?" + urllib.parse.urlsplit(login_link(cluster)).query
    cookie = Visitor(cluster.ports["web"]).get(target).headers["Set-Cookie"]
    assert "HttpOnly" in cookie and "SameSite=Lax" in cookie
    assert Visitor(brief.ports["web"]).get(target).status == 403
    assert Visitor(cluster.ports["web"]).get(target[:-4]).status == 403

    admin = Visitor.logged_in(cluster)
    cluster.restart()
    assert admin.get("/settings").status == 200

    link = json.loads(brief.cli("fsadmin", "ui", "--json"))
    assert link["validSeconds"] == 5
    admin = Visitor.logged_in(brief)
    eventually(lambda: admin.get("/settings").status == 403, what="the session to expire")
    assert admin.get("/login?" + urllib.parse.urlsplit(link["url"]).query).status == 403


def test_a_copy_of_the_cookie_is_refused_after_a_logout(start_local):
    cluster = start_local(AUDITED)
    (cluster.store / "payroll.csv").write_text("x")
    link = "/login?" + urllib.parse.urlsplit(login_link(cluster)).query
    admin, other = Visitor(cluster.ports["web"]), Visitor.logged_in(cluster)
    admin.cookie = admin.get(link).headers["Set-Cookie"].partition(";")[0]
    assert "payroll.csv" in admin.get("/files").text
    token = admin.form_token()

    def assert_ended():
        responses = [admin.get("/files"), admin.post("/actions/pin?path=/payroll.csv", token=token), admin.get(link)]
        assert [response.status for response in responses] == [403] * 3
        assert cluster.cli("fs", "pin") == "" and other.get("/files").status == 200

    for _ in ["click", "second click"]:
        assert "Max-Age=0" in admin.post("/logout", token=token).headers["Set-Cookie"]
    assert_ended()
    audit_record(cluster, web=True, operation="LogOut", result="OK")
    cluster.restart()
    assert_ended()


@pytest.mark.full
def test_a_logout_on_a_standby_ends_the_session_on_every_master(tmp_path):
    def statuses(cookie):
        for visitor in visitors:
            visitor.cookie = cookie
        return [visitor.get("/settings").status for visitor in visitors]

    def log_in():
        link = urllib.parse.urlsplit(group.run("fsadmin", "ui").strip())
        cookie = Visitor(link.port).get(f"/login?{link.query}").headers["Set-Cookie"].partition(";")[0]
        eventually(lambda: statuses(cookie) == [200] * 3)
        return cookie

    group = Group(tmp_path / "group")
    try:
        group.form()
        visitors = [Visitor(ports["web"]) for ports in group.ports]
        kept, ended = log_in(), log_in()
        leader = group.leader()
        standby, absent = (leader + 1) % 3, (leader + 2) % 3
        group.stop_master(absent)
        assert visitors[standby].post("/logout", token=visitors[standby].form_token()).status == 303
        assert visitors[leader].get("/files").status == 403
        eventually(lambda: visitors[standby].get("/settings").status == 403)

        group.kill(leader)
        visitors[standby].cookie = kept
        refused = visitors[standby].post("/logout", token=visitors[standby].form_token())
        assert refused.status == 503 and "still logged in" in refused.text and "Set-Cookie" not in refused.headers

        # This master has missed the logout, and no other can tell it.
        group.kill(standby)
        group.start_master(absent)
        eventually(lambda: group.metric(absent, "Master_IsLeader") == 0)
        assert visitors[absent].get("/settings").status == 403

        for n in [leader, standby]:
            group.start_master(n)
        for n in group.MASTERS:
            group.caught_up(n)
        eventually(lambda: statuses(kept) == [200] * 3)
        assert statuses(ended) == [403] * 3
    finally:
        group.stop()


def test_a_login_leads_to_the_requested_page_and_never_to_another_site(start_local):
    cluster = start_local()
    visitor, page = Visitor(cluster.ports["web"]), address("/files", path="/a; b\n%", filter="c")
    link = "/login?" + urllib.parse.urlsplit(login_link(cluster)).query
    visitor.cookie = visitor.get(page).headers.get("Set-Cookie", "").partition(";")[0]
    assert visitor.get(link).headers["Location"] == page

    for target in ["http://127.0.0.1:1/files", "//127.0.0.1:1/files", "/\\127.0.0.1:1", "/logout", ""]:
        visitor.cookie = f"goosefs-page={urllib.parse.quote(target)}"
        assert visitor.get(link).headers["Location"] == "/"
        assert visitor.get(address("/filter", page=target)).status == 400


def test_the_login_link_has_the_host_name_that_the_port_is_bound_to(start_local):
    cluster = start_local({"goosefs.master.hostname": "localhost", "goosefs.master.web.bind.host": "localhost"})
    assert urllib.parse.urlsplit(login_link(cluster)).hostname == "localhost"


def test_no_page_shows_a_secret(start_cluster, bucket):
    bucket.put("payroll.csv", b"x")
    webhook_token = "goosefs.master.ufs.active.sync.webhook.token"
    settings = {
        webhook_token: "hush-webhook",
        "goosefs.master.backup.directory": f"/${{{webhook_token}}}",
        "fs.s3a.secret.key": "hush-root-store",
        "fs.cosn.userinfo.sekretKey": "hush-misspelled",
        "goosefs.underfs.s3.endpoint": "http://ann:hush-url@127.0.0.1:1",
    }
    cluster = start_cluster(settings | AUDITED)
    key = json.loads(cluster.cli("s3key", "create", "ann", "--json"))
    admin = Visitor.logged_in(cluster)
    eventually(lambda: "checks passed" in admin.get("/").text, what="the doctor's checks")

    contents = {
        "/": "<h1>Overview</h1>",
        "/workers": "<h1>Workers</h1>",
        "/masters": "<h1>Masters</h1>",
        "/activity": "<h1>Activity</h1>",
        "/files": '<h1 class="path">',
        "/files?path=/data": "payroll.csv",
        "/namespaces": "<h1>Namespaces</h1>",
        "/jobs": "<h1>Jobs</h1>",
        "/sync-points": "<h1>Sync points</h1>",
        "/settings": "<h1>Settings</h1>",
    }
    pages = {}
    for page in [*PUBLIC_PAGES, *PRIVATE_PAGES, "/files?path=/data"]:
        response = admin.get(page)
        assert response.status == 200 and contents[page] in response.text, (page, response.text)
        pages[page] = response.text
    assert all(name in pages["/settings"] for name in settings) and "s3a.secretKey" in pages["/namespaces"]
    audit_record(cluster, operation="ListEntries", paths=["/data"])
    pages["audit log"] = (cluster.directory / "logs/master_audit.log").read_text()
    secrets = ["hush-", ACCESS_KEY, SECRET_KEY, key["secretAccessKey"], admin.cookie.partition("=")[2]]
    assert [(page, secret) for page, text in pages.items() for secret in secrets if secret in text] == []


def test_bad_parameters_get_an_error_page(start_local):
    admin = Visitor.logged_in(start_local())
    for target, status, words in [
        ("/files?path=relative", 400, "is not absolute"),
        ("/files?path=/absent", 404, "/absent"),
        ("/files?path=/a&path=/b", 400, "repeated parameter"),
        ("/files?block=-1", 400, "invalid or repeated parameter"),
        ("/jobs?job=abc", 400, "Go to Jobs"),
        ("/logout", 405, "nothing was changed"),
        ("/actions/pin?path=/", 405, "nothing was changed"),
        ("/files?path=/%00", 400, "Invalid request"),
        ("/jobs?job=99", 404, "does not exist"),
        ("/?period=forever", 200, "Overview"),
    ]:
        response = admin.get(target)
        assert response.status == status and words in response.text, (target, response.text)
        assert "deserialize" not in response.text
    for action in ["delete", "%ff"]:
        assert admin.post(f"/actions/{action}", token=admin.form_token()).status == 404
    assert admin.post("/actions/load", token=admin.form_token()).status == 400

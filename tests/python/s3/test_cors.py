"""Requests from web pages of other origins."""

import getpass
import http.server
import threading

import pytest

from s3.gateway import local_port
from web.conftest import browser  # noqa: F401

APP, OTHER = "https://app.example.com", "https://other.example.com"
AT = {"Bucket": "data", "Key": "k"}
DELETE = b"<Delete><Object><Key>k</Key></Object></Delete>"
ANONYMOUS = {"goosefs.proxy.s3.anonymous.user": getpass.getuser()}
FETCH = """async ([url, options]) => {
    const response = await fetch(url, options).catch(() => null);
    return response && [response.status, response.headers.has("etag"), await response.text()];
}"""


def preflight(gateway, url, origin, names="content-type"):
    headers = {"Origin": origin, "Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": names}
    return gateway.unsigned("OPTIONS", url, headers=headers)


def allowed(response):
    return response.headers["access-control-allow-origin"]


@pytest.mark.parametrize("version", [None, "s3v4"])
def test_presigned_urls_work_from_any_origin(gateway, version):
    s3 = gateway.client(signature_version=version)
    put, get = (s3.generate_presigned_url(method, AT) for method in ["put_object", "get_object"])
    response = preflight(gateway, put, APP)
    assert (response.status, allowed(response)) == (200, APP)
    assert response.headers["access-control-allow-headers"] == "content-type"
    for method, url, status in [("GET", get, 404), ("PUT", put, 200), ("GET", get, 200), ("GET", put, 403)]:
        response = gateway.unsigned(method, url, headers={"Origin": APP})
        assert (response.status, allowed(response), response.headers["vary"]) == (status, APP, "Origin")
        assert "access-control-allow-credentials" not in response.headers
    assert allowed(preflight(gateway, "/data/k", APP, "x-amz-date, authorization")) == APP
    assert allowed(gateway.request("GET", "/data/k", headers={"Origin": APP})) == APP


@pytest.mark.parametrize("origins", [f"http://localhost:3000,{APP}", "none"])
def test_a_setting_restricts_origins(start_cluster, connect, origins):
    gateway = connect(start_cluster({"goosefs.proxy.s3.cors.origins": origins}))
    url = gateway.client().generate_presigned_url("put_object", AT)
    for origin in [APP, OTHER, APP + ".other.example.com", "null"]:
        expected = origin if origin in origins.split(",") else None
        response = preflight(gateway, url, origin)
        assert allowed(response) == allowed(gateway.unsigned("PUT", url, headers={"Origin": origin})) == expected
        assert expected or (response.status == 403 and b"goosefs.proxy.s3.cors.origins" in response.body)


def test_anonymous_access_is_closed_to_other_origins(start_cluster, connect, bucket):
    bucket.put("k", b"public")
    gateway = connect(start_cluster(ANONYMOUS))
    assert preflight(gateway, "/data/k", APP).status == 403
    for method, url, body in [("GET", "/data/k", None), ("PUT", "/data/k", b""), ("POST", "/data?delete", DELETE)]:
        response = gateway.unsigned(method, url, body, {"Origin": APP})
        assert (response.status, allowed(response)) == (403, None)
        assert b"goosefs.proxy.s3.anonymous.origins" in response.body
    for url in ["/data/k?Signature=", "/data/k?X-Amz-Signature="]:
        assert gateway.unsigned("GET", url, headers={"Origin": APP}).status == 400
    assert allowed(gateway.unsigned("GET", "/metrics", headers={"Origin": APP})) is None
    for headers in [{}, {"Origin": gateway.url}]:
        assert gateway.unsigned("GET", "/data/k", headers=headers).body == b"public"


def test_a_setting_opens_anonymous_access_to_an_origin(start_cluster, connect, bucket):
    bucket.put("k", b"public")
    gateway = connect(start_cluster(ANONYMOUS | {"goosefs.proxy.s3.anonymous.origins": APP}))
    response = gateway.unsigned("GET", "/data/k", headers={"Origin": APP})
    assert (response.body, allowed(response), allowed(preflight(gateway, "/data/k", APP))) == (b"public", APP, APP)
    assert gateway.unsigned("GET", "/data/k", headers={"Origin": OTHER}).status == 403


def test_an_origin_that_cannot_match_is_refused_at_start(start_local):
    cluster = start_local()
    flags = [f"-Dgoosefs.work.dir={cluster.directory}", "-Dgoosefs.proxy.web.bind.host=127.0.0.1"]
    flags.append(f"-Dgoosefs.proxy.web.port={local_port(cluster)}")
    for origin in ["app.example.com", APP + "/", APP + ":443", "https://*.example.com"]:
        done = cluster.run("proxy", *flags, f"-Dgoosefs.proxy.s3.cors.origins={origin}")
        assert done.returncode != 0 and "without a path, wildcard or default port" in done.stderr


class EmptyPage(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()


@pytest.mark.full
def test_a_page_in_chromium_has_only_the_access_of_its_urls(browser, start_cluster, connect, bucket):  # noqa: F811
    gateway = connect(start_cluster(ANONYMOUS))
    s3 = gateway.client(signature_version="s3v4")
    put, get = (s3.generate_presigned_url(method, AT) for method in ["put_object", "get_object"])
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), EmptyPage) as server, browser.new_page() as page:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        page.goto(f"http://127.0.0.1:{server.server_port}/")
        server.shutdown()
        assert page.evaluate(FETCH, [put, {"method": "PUT", "body": "from a page"}]) == [200, True, ""]
        assert page.evaluate(FETCH, [get, {}]) == [200, True, "from a page"]
        assert page.evaluate(FETCH, [f"{gateway.url}/data/k", {}]) is None
        delete = {"method": "POST", "body": DELETE.decode(), "mode": "no-cors"}
        page.evaluate(FETCH, [f"{gateway.url}/data?delete", delete])
    assert gateway.metric('request_seconds_count{operation="Other",status="403"}') == 2
    assert bucket.contents() == {"k": b"from a page"}

"""Clients of the web UI, and a reader of the audit log."""

import dataclasses
import html
import http.client
import json
import re
import urllib.parse

from conftest import eventually

PUBLIC_PAGES = ["/", "/workers", "/masters"]
PRIVATE_PAGES = ["/activity", "/files", "/namespaces", "/jobs", "/sync-points", "/settings"]
AUDITED = {"goosefs.master.audit.logging.enabled": "true"}


def login_link(cluster):
    return cluster.cli("fsadmin", "ui").strip()


def address(page, /, **parameters):
    return f"{page}?{urllib.parse.urlencode(parameters)}"


@dataclasses.dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    text: str

    def words(self) -> str:
        """Returns the text of the page without its markup."""
        return " ".join(html.unescape(re.sub(r"<[^>]*>", " ", self.text)).split())


class Visitor:
    """A plain HTTP client that keeps one cookie and follows no redirect."""

    def __init__(self, port):
        self.port = port
        self.cookie = ""

    @classmethod
    def logged_in(cls, cluster):
        link = urllib.parse.urlsplit(login_link(cluster))
        visitor = cls(link.port)
        response = visitor.get(f"{link.path}?{link.query}")
        assert response.status == 303, response.text
        visitor.cookie = response.headers["Set-Cookie"].partition(";")[0]
        return visitor

    def get(self, target):
        return self._send("GET", target, None)

    def post(self, target, **form):
        return self._send("POST", target, urllib.parse.urlencode(form))

    def act(self, action: str, **parameters: object) -> str:
        """Performs an action, and returns the address of the page that shows its result."""
        response = self.post(address(f"/actions/{action}", **parameters), token=self.form_token())
        assert response.status == 303, response.text
        return response.headers["Location"]

    def wait_for(self, target: str, text: str) -> str:
        """Reloads a page until it shows `text`, and returns its words."""
        return eventually(lambda: text in (words := self.get(target).words()) and words, 60, f"{text!r} on {target}")

    def form_token(self):
        return re.search(r'name="token" value="([^"]+)"', self.get("/masters").text)[1]

    def _send(self, method, target, body):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        try:
            headers = {"Cookie": self.cookie, "Content-Type": "application/x-www-form-urlencoded"}
            connection.request(method, target, body, headers)
            response = connection.getresponse()
            return Response(response.status, response.headers, response.read().decode())
        finally:
            connection.close()


class Tab:
    """A Playwright page. `violations` collects scripts that ran, blocked content and requests to other hosts."""

    def __init__(self, page):
        self.page = page
        self.main = page.locator("main")
        self.origin = None
        self.violations = []
        page.on("dialog", lambda dialog: (self.violations.append(dialog.message), dialog.dismiss()))
        page.on("console", lambda line: "Content Security Policy" in line.text and self.violations.append(line.text))
        page.on("request", lambda it: it.url.startswith("http://127.0.0.1:") or self.violations.append(it.url))

    def log_in(self, link):
        self.page.goto(link)
        self.origin = self.page.url.rstrip("/")

    def open(self, target, **parameters):
        return self.page.goto(self.origin + address(target, **parameters))

    def follow(self, name):
        with self.page.expect_navigation():
            self.page.get_by_role("link", name=name, exact=True).first.click()

    def press(self, name):
        with self.page.expect_navigation():
            self.page.get_by_role("button", name=name, exact=True).click()

    def text(self):
        return self.main.inner_text()

    def row(self, name):
        return self.main.get_by_role("row").filter(has_text=name).inner_text()

    def reload_until(self, text):
        def is_shown():
            self.page.reload()
            return text in self.text()

        eventually(is_shown, 90, f"{text!r} on {self.page.url}")


def audit_files(cluster):
    """Returns the audit log's files, oldest first."""
    files = (cluster.directory / "logs").glob("master_audit.log*")
    return sorted(files, key=lambda file: -int(file.name.partition(".log")[2][1:] or 0))


def audit_records(cluster):
    lines = [line for file in audit_files(cluster) for line in file.read_bytes().splitlines(keepends=True)]
    return [json.loads(line) for line in lines if line.endswith(b"\n")]


def audit_record(cluster, **expected):
    """Waits for a record with these members, and returns it."""

    def find():
        return next((it for it in audit_records(cluster) if expected.items() <= it.items()), None)

    return eventually(find, what=f"an audit record with {expected}")

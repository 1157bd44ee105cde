"""Requests to web ports, and the results of `doctor security`."""

import contextlib
import dataclasses
import http.client
import json
import ssl
import urllib.parse
from collections.abc import Mapping

from security.credentials import User


@dataclasses.dataclass
class Page:
    status: int
    headers: http.client.HTTPMessage
    text: str


def connect(port: int, context: ssl.SSLContext | None = None) -> http.client.HTTPConnection:
    if context:
        return http.client.HTTPSConnection("127.0.0.1", port, timeout=60, context=context)
    return http.client.HTTPConnection("127.0.0.1", port, timeout=60)


def request(
    connection: http.client.HTTPConnection, path: str, headers: Mapping[str, str] | None = None, body: str | None = None
) -> Page:
    connection.request("GET" if body is None else "POST", path, body, headers or {})
    response = connection.getresponse()
    return Page(response.status, response.headers, response.read().decode())


def fetch(
    port: int,
    path: str,
    context: ssl.SSLContext | None = None,
    headers: Mapping[str, str] | None = None,
    body: str | None = None,
) -> Page:
    """Sends one request on a new connection, with HTTPS if there is a `context`."""
    with contextlib.closing(connect(port, context)) as connection:
        return request(connection, path, headers, body)


def open_link(link: str, context: ssl.SSLContext | None = None) -> Page:
    url = urllib.parse.urlsplit(link.strip())
    assert url.port
    return fetch(url.port, f"{url.path}?{url.query}", context)


def session(link: str, context: ssl.SSLContext | None = None) -> dict[str, str]:
    """Logs in, and returns the headers of later requests."""
    return {"Cookie": open_link(link, context).headers["Set-Cookie"].partition(";")[0]}


def findings(user: User, kind: str) -> dict[str, str]:
    """Returns the doctor's texts of one kind, by the role of the affected servers."""
    found: dict[str, str] = {}
    for finding in json.loads(user.run("fsadmin", "doctor", "security", "--json").stdout)["security"]:
        for role in {server.split()[0] for server in finding["servers"] if finding["kind"] == kind}:
            found[role] = found.get(role, "") + finding["text"]
    return found

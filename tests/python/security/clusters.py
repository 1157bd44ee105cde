"""Clusters with TLS, authentication and an audit log."""

import contextlib
import functools
import http.client
import itertools
import json
import re
import ssl
from pathlib import Path
from typing import Any

from conftest import Group, free_ports, get
from launcher import ServerProcess
from security.credentials import CA_FILE, CLIENT_CERTIFICATE, MODE, TOKEN_FILE, Authority, Settings, Site, User
from stores.cluster import Cluster

KEY_FILE = "goosefs.security.secret.key.file"

_file_numbers = itertools.count()


def audit_settings(file: Path) -> dict[str, object]:
    return {"goosefs.master.audit.logging.enabled": "true", "goosefs.master.audit.logging.file": file}


def https_get(port: int, path: str, context: ssl.SSLContext) -> str | None:
    """Returns a page from a loopback port, or None if the request fails."""
    with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", port, timeout=30, context=context)) as connection:
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else None
        except (OSError, http.client.HTTPException):
            return None


class Secured:
    """The users, metrics and audit records of either kind of cluster."""

    binary: str
    directory: Path
    masters: str
    authority: Authority

    def user_with(self, settings: Settings) -> User:
        """Returns a client that has the masters' addresses, the CA and `settings`."""
        base = {"goosefs.master.rpc.addresses": self.masters, CA_FILE: self.authority / "ca.pem"}
        path = self.directory / f"client{next(_file_numbers)}-site.properties"
        return User(self.binary, Site(path, {**base, **settings}))

    @functools.cached_property
    def admin(self) -> User:
        return self.user_with({CLIENT_CERTIFICATE: self.authority / "admin.pem"})

    def certificate_user(self, name: str, *flags: object, role: str = "user") -> User:
        """Returns a client with a new certificate. `flags` go to `cert issue`."""
        return self.user_with({CLIENT_CERTIFICATE: self.authority.issue(name, *flags, role=role)})

    def token(self, name: str, *flags: object) -> Path:
        """Returns the file of a new token. `flags` go to `token create`."""
        file = self.directory / f"{next(_file_numbers)}.token"
        self.admin.cli("token", "create", "--user", name, "--out", file, *flags)
        return file

    def token_user(self, name: str, *flags: object) -> User:
        return self.user_with({TOKEN_FILE: self.token(name, *flags)})

    def plaintext_user(self, name: str) -> User:
        """Returns a client without TLS that claims a name."""
        return self.user_with({CA_FILE: None, "goosefs.security.login.username": name})

    def home(self, name: str) -> str:
        """Creates the directory /`name`, owned by that user, and returns its path."""
        self.admin.cli("fs", "mkdir", f"/{name}")
        self.admin.cli("fs", "chown", name, f"/{name}")
        return f"/{name}"

    def scrape(self, port: int, name: str, path: str = "/metrics/prometheus") -> float | None:
        """Returns a metric from a web port in any TLS mode, or None if it is unavailable."""
        page = https_get(port, path, self.authority.context(self.authority / "admin.pem")) or get(port, path)
        found = re.search(rf"^{re.escape(name)} (\S+)$", page or "", re.MULTILINE)
        return float(found[1]) if found else None

    def audit(self, **wanted: object) -> list[dict[str, Any]]:
        """Returns the audit records that have these values. Masters write them with a delay."""
        lines = [line for file in self.directory.glob("*audit.log") for line in file.read_text().split("\n")[:-1]]
        return [record for record in map(json.loads, lines) if wanted.items() <= record.items()]


class SecuredCluster(Secured, Cluster):
    """`goosefs local --secure`. The commands of `Cluster` run as `admin`."""

    def __init__(self, directory: Path, settings: Settings | None = None, **options: Any) -> None:
        super().__init__(directory, {**audit_settings(directory / "audit.log"), **(settings or {})}, **options)
        self.arguments.append("--secure")
        self.masters = self.address
        self.authority = Authority(self.binary, self.directory / "tls")

    def spawn(self, *arguments: object, environment: Any = (), **options: Any) -> Any:
        admin = {"GOOSEFS_CONFIG_FILE": str(self.directory / "admin-site.properties")}
        return super().spawn(*arguments, environment=admin | dict(environment), **options)


class SecuredGroup(Secured, Group):
    """Separate masters and workers, each with a site file in `sites`, by names such as "master0" and "worker1".

    Only the masters have the cluster key, unless the group starts in a mode that dials in plaintext.
    """

    def __init__(
        self,
        directory: Path,
        settings: Settings | None = None,
        masters: int = 3,
        workers: int = 1,
        mode: str = "require",
    ) -> None:
        self.MASTERS = range(masters)
        super().__init__(directory)
        self.address = self.masters = self.addresses("rpc")
        self.authority = Authority(self.binary, self.directory / "tls").init()
        self.workers = {f"worker{n}": free_ports(2) for n in range(workers)}
        self.sites: dict[str, Site] = {}
        self._common = {MODE: mode, CA_FILE: self.authority / "ca.pem", "goosefs.security.superusers": "admin"}
        self.configure(settings or {})
        for n in self.MASTERS:
            self.add_site(f"master{n}", "master").update(audit_settings(self.directory / f"master{n}-audit.log"))
        for name in self.workers:
            self.add_site(name, "worker")

    def add_site(self, name: str, role: str) -> Site:
        needs_key = role == "master" or self._common[MODE] in ("off", "accept")
        own = {
            f"goosefs.security.tls.{role}.certificate.file": self.authority / f"{role}.pem",
            KEY_FILE: self.directory / "secret.key" if needs_key else None,
        }
        self.sites[name] = Site(self.directory / f"{name}-site.properties", own | self._common)
        return self.sites[name]

    def configure(self, settings: Settings) -> None:
        """Changes the site file of every server."""
        self._common |= settings
        for site in self.sites.values():
            site.update(settings)

    def settings(self, home: str) -> dict[str, object]:
        """Returns the flags of a server, without those that would override its site file."""
        return {key: value for key, value in super().settings(home).items() if key not in (KEY_FILE, *self._common)}

    def start(self) -> "SecuredGroup":
        self.form()
        for name, ports in self.workers.items():
            self.start_worker(name, *ports)
        return self

    def format(self, n: int) -> None:
        name = f"master{n}"
        User(self.binary, self.sites[name]).cli(*self.command(["formatMaster"], name, self.master(n))[1:])

    def spawn(self, name: str, command: list[str]) -> ServerProcess:
        process = ServerProcess(command, self.directory / f"{name}.log", env=self.sites[name].environment)
        self.processes[name] = process
        return process

    def start_gateway(self, name: str = "gateway") -> int:
        """Starts an S3 gateway, and returns its port."""
        port: int = free_ports(1)[0]
        self.add_site(name, "gateway")
        settings = {"goosefs.proxy.web.bind.host": "127.0.0.1", "goosefs.proxy.web.port": port}
        self.spawn(name, self.command(["proxy"], name, settings)).wait_for_http(port, "/healthz")
        return port

    def run(self, *words: object, settings: Any = ()) -> str:
        return self.admin.cli(*words, *(f"-D{key}={value}" for key, value in dict(settings).items()))

    def metric(self, n: int, name: str) -> float | None:
        return self.scrape(self.ports[n]["web"], name)

    def log(self, name: str) -> str:
        return (self.directory / f"{name}.log").read_text(errors="replace")

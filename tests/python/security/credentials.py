"""A CA directory, site files, and the CLI with a user's credentials."""

import ssl
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from stores.cluster import COMMAND_SECONDS
from stores.s3 import clean_environment

MODE = "goosefs.security.tls.mode"
CA_FILE = "goosefs.security.tls.ca.file"
CLIENT_CERTIFICATE = "goosefs.security.tls.client.certificate.file"
TOKEN_FILE = "goosefs.security.token.file"

Settings = Mapping[str, object]


def replace_file(path: Path, text: str) -> None:
    """Replaces a private file atomically."""
    temporary = path.with_name(f"{path.name}.new")
    temporary.touch(0o600)
    temporary.write_text(text)
    temporary.replace(path)


class Site:
    """A site file, and the `environment` of a process that uses it."""

    def __init__(self, path: Path, settings: Settings) -> None:
        self.path = path
        self.environment: dict[str, str] = clean_environment() | {"GOOSEFS_CONFIG_FILE": str(path)}
        self.settings: dict[str, object] = {}
        self.update(settings)

    def update(self, settings: Settings) -> None:
        """Rewrites the file with these changes. A value of None removes a setting."""
        self.settings = {key: value for key, value in {**self.settings, **settings}.items() if value is not None}
        replace_file(self.path, "".join(f"{key}={value}\n" for key, value in self.settings.items()))


class User:
    """Runs the CLI with one site file."""

    def __init__(self, binary: str, site: Site) -> None:
        self.binary, self.site = binary, site

    def run(self, *arguments: object, **options: Any) -> subprocess.CompletedProcess[str]:
        """Runs a command that may fail. `options` go to `subprocess.run`."""
        options = {"env": self.site.environment, "text": True, "timeout": COMMAND_SECONDS, **options}
        return subprocess.run([self.binary, *map(str, arguments)], capture_output=True, **options)

    def cli(self, *arguments: object, **options: Any) -> str:
        """Runs a command that must succeed, and returns its standard output."""
        done = self.run(*arguments, **options)
        assert done.returncode == 0, f"{arguments} exited with {done.returncode}: {done.stderr}"
        return done.stdout

    def fails(self, *arguments: object, **options: Any) -> str:
        """Runs a command that must fail, and returns its standard error."""
        done = self.run(*arguments, **options)
        assert done.returncode != 0, f"{arguments} succeeded: {done.stdout}"
        return done.stderr


class Authority:
    """The directory of a CA. `authority / "admin.pem"` is a file in it."""

    def __init__(self, binary: str, directory: Path) -> None:
        self.directory = directory
        self._operator = User(binary, Site(directory.with_name("empty-site.properties"), {}))

    def __truediv__(self, name: str) -> Path:
        return self.directory / name

    def init(self, *flags: object) -> "Authority":
        self._operator.cli("cert", "init", "--dir", self.directory, *flags)
        return self

    def issue(self, name: str, *flags: object, role: str = "user") -> Path:
        """Issues or replaces a certificate, and returns the file that holds it and its key."""
        self._operator.cli("cert", "issue", "--dir", self.directory, "--role", role, name, "--force", *flags)
        return self / f"{name}.pem"

    def context(self, certificate: Path | None = None) -> ssl.SSLContext:
        """Returns a client context that trusts this CA and presents `certificate`."""
        context = ssl.create_default_context(cafile=self / "ca.pem")
        if certificate:
            context.load_cert_chain(certificate)
        return context

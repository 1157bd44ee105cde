"""MIT's KDC on loopback. Debian's packages are unpacked, because installing them would start a service."""

import contextlib
import functools
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import extras
from conftest import free_ports
from launcher import ServerProcess

REALM = "EXAMPLE.COM"
PACKAGES = Path(__file__).with_name("debian-packages.txt")
LIBRARIES = re.compile(r"Depends: (lib(?:k|gss|ss2|ev\d|verto1)\S*)")

CLIENT_CONFIG = """
[libdefaults]
default_realm = {realm}
dns_canonicalize_hostname = false
dns_lookup_kdc = false
dns_lookup_realm = false
rdns = false
kdc_timesync = 0
udp_preference_limit = 1
[realms]
{realm} = {{
    kdc = 127.0.0.1:{port}
}}
"""
KDC_CONFIG = """
[kdcdefaults]
kdc_listen = 127.0.0.1:{port}
kdc_tcp_listen = 127.0.0.1:{port}
[realms]
{realm} = {{
    database_name = {directory}/database
    key_stash_file = {directory}/stash
    default_principal_flags = +preauth
}}
[dbmodules]
db_module_dir = {modules}
[logging]
default = STDERR
"""


@functools.cache
def unpacked() -> Path:
    def unpack(directory: Path) -> None:
        names = PACKAGES.read_text().split()

        def download() -> None:
            libraries = set(LIBRARIES.findall(subprocess.check_output(["apt-cache", "depends", *names], text=True)))
            subprocess.run(["apt-get", "download", "-qq", *names, *libraries], cwd=directory, check=True)

        try:
            download()
        except subprocess.CalledProcessError:
            subprocess.run(["apt-get", "update", "-qq"], check=True)
            download()
        for package in directory.glob("*.deb"):
            subprocess.run(["dpkg-deb", "-x", package, directory], check=True)
            package.unlink()

    return extras.once(PACKAGES, unpack)


def shifted_clock(offset: str) -> dict[str, str]:
    """Returns the variables that shift a process's wall clock by an offset such as "+1h"."""
    [library] = unpacked().glob("usr/lib/*/faketime/libfaketimeMT.so.1")
    return {"LD_PRELOAD": str(library), "FAKETIME": offset, "FAKETIME_DONT_FAKE_MONOTONIC": "1"}


class Kdc:
    """A realm in `directory`. A process with the variables in `environment` uses it, and has no ticket."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        [port], [modules] = free_ports(1), unpacked().glob("usr/lib/*/krb5/plugins/kdb")
        config, profile = directory / "krb5.conf", directory / "kdc.conf"
        config.write_text(CLIENT_CONFIG.format(realm=REALM, port=port))
        profile.write_text(KDC_CONFIG.format(realm=REALM, port=port, directory=directory, modules=modules))
        self.environment = {
            "KRB5_CONFIG": str(config),
            "KRB5CCNAME": str(directory / "missing"),
            "KRB5_CLIENT_KTNAME": str(directory / "missing"),
            "JAVA_TOOL_OPTIONS": f"-Djava.security.krb5.conf={config}",
        }
        self._tools = self.environment | {
            "KRB5_KDC_PROFILE": str(profile),
            "PATH": f"{unpacked()}/usr/sbin:{unpacked()}/usr/bin:{os.defpath}",
            "LD_LIBRARY_PATH": ":".join(map(str, unpacked().glob("**/lib/*-linux-gnu"))),
        }
        self._run("kdb5_util", "create", "-s", "-P", "test")
        self.start()

    def start(self, clock_offset: str | None = None) -> None:
        log = self.directory / "kdc.log"
        log.unlink(missing_ok=True)
        clock = shifted_clock(clock_offset) if clock_offset else {}
        self.process = ServerProcess(["krb5kdc", "-n"], log, env=self._tools | clock)
        self.process.wait_until(lambda: "commencing operation" in log.read_text())

    def close(self) -> None:
        self.process.close()

    @contextlib.contextmanager
    def stopped(self) -> Iterator[None]:
        self.close()
        try:
            yield
        finally:
            self.start()

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        self.pause()
        try:
            yield
        finally:
            self.resume()

    def pause(self) -> None:
        self.process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        self.process.send_signal(signal.SIGCONT)

    def keytab(self, principal: str, ticket_lifetime: str = "1d") -> Path:
        """Returns a principal's keytab, and creates both at the first call."""
        file = self.directory / f"{principal.replace('/', '_')}.keytab"
        if not file.exists():
            self._run("kadmin.local", "addprinc", "-randkey", "-maxlife", ticket_lifetime, principal)
            self.change_key(principal, file)
        return file

    def change_key(self, principal: str, keytab: Path) -> None:
        """Gives a principal a new key, and appends it to `keytab`."""
        self._run("kadmin.local", "ktadd", "-k", keytab, principal)

    def kinit(self, principal: str, cache: Path, lifetime: str = "1d") -> Path:
        self._run("kinit", "-k", "-t", self.keytab(principal), "-c", cache, "-l", lifetime, principal)
        return cache

    def has_expired(self, cache: Path) -> bool:
        return subprocess.run(["klist", "-s", cache], env=self._tools).returncode != 0

    def _run(self, *command: str | Path) -> None:
        subprocess.run(command, env=self._tools, check=True, stdout=subprocess.DEVNULL)

"""Three zones in network namespaces. Each has a master and two workers, and one link to the others.

Each zone reaches the store through a proxy on its own loopback, so the links carry only the cluster's traffic.
"""

import contextlib
import json
import os
import shutil
import socket
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from bench import network
from launcher import SMALL_JOURNAL, ServerProcess, command_line
from stores.cluster import store_flags
from stores.proxy import Proxy
from stores.s3 import Bucket, clean_environment

NAMES = ("a", "b", "c")
WORKERS_PER_ZONE = 2
STORE_PORT = 9000
COMMAND_SECONDS = 180
CACHE_PER_ZONE = {"goosefs.master.zone.cache.enabled": "true"}


def why_unavailable() -> str | None:
    if not (shutil.which("unshare") and shutil.which("ip")):
        return "needs unshare and ip"
    probe = subprocess.run(["unshare", "--net", "ip", "link", "add", "type", "bridge"], capture_output=True, text=True)
    return f"needs root and network bridges ({probe.stderr.strip()})" if probe.returncode else None


def host(zone: str, number: int) -> str:
    """Returns the address of a zone's master, which has the number 0, or of one of its workers."""
    return f"10.0.{NAMES.index(zone)}.{number + 1}"


def masters(port: int) -> str:
    return ",".join(f"{host(zone, 0)}:{port}" for zone in NAMES)


class Namespace:
    """A network namespace without a name, which ends with its last process."""

    def __init__(self, cleanup: contextlib.ExitStack) -> None:
        with network.private():
            descriptor = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        cleanup.callback(os.close, descriptor)
        self.path = f"/proc/{os.getpid()}/fd/{descriptor}"

    def entered(self) -> contextlib.AbstractContextManager[None]:
        return network.entered(self.path)

    def ip(self, arguments: str) -> str:
        with self.entered():
            return subprocess.check_output(["ip", *arguments.split()], text=True)


class Zone(Namespace):
    """All processes of a zone read the file `site`."""

    def __init__(self, region: "Region", name: str, settings: Mapping[str, object]) -> None:
        super().__init__(region.cleanup)
        self.region = region
        self.name = name
        self.workers: list[ServerProcess] = []
        self.worker_hosts = [host(name, number + 1) for number in range(WORKERS_PER_ZONE)]
        self.site = region.directory / f"{name}.properties"
        own = {**settings, "goosefs.zone": name, "goosefs.master.hostname": host(name, 0)}
        self.site.write_text("".join(f"{key}={value}\n" for key, value in own.items()))
        variables = {"GOOSEFS_CONFIG_FILE": str(self.site), "GOOSEFS_HOME": str(region.directory)}
        self.environment = clean_environment() | variables
        self._connect()
        self.store = self._start_proxy()

    def run(self, *words: object) -> bytes:
        """Runs a goosefs command in the zone, and returns its output."""
        return self.execute([self.region.binary, *words])

    def execute(self, command: list[object], **variables: str) -> bytes:
        with self.entered():
            done = subprocess.run(
                list(map(str, command)), env=self.environment | variables, capture_output=True, timeout=COMMAND_SECONDS
            )
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout

    def report(self, name: str) -> Any:
        return json.loads(self.run("fsadmin", "report", name, "--json"))

    def start_master(self) -> None:
        self.run("formatMaster", f"-Dgoosefs.work.dir={self.region.directory / host(self.name, 0)}")
        self._start("master", host(self.name, 0), {})

    def start_workers(self) -> None:
        for index, address in enumerate(self.worker_hosts):
            settings = {"goosefs.worker.hostname": address, "goosefs.worker.web.port": 9300 + index}
            self.workers.append(self._start("worker", address, settings))

    def await_workers(self) -> None:
        with self.entered():
            for index, worker in enumerate(self.workers):
                worker.wait_for_http(9300 + index)

    def cut_off(self) -> None:
        """Silently drops all packets to and from the zone."""
        self.region.hub.ip(f"link set zone-{self.name} nomaster")

    def _connect(self) -> None:
        self.region.hub.ip(f"link add zone-{self.name} type veth peer name uplink netns {self.path}")
        self.region.hub.ip(f"link set zone-{self.name} master switch up")
        for number in range(WORKERS_PER_ZONE + 1):
            self.ip(f"address add {host(self.name, number)}/16 dev uplink")
        self.ip("link set uplink up")

    def _start_proxy(self) -> Proxy:
        """Only the listener is in the zone. The proxy's threads stay in the store's namespace."""
        proxy = Proxy(self.region.bucket.server.port)
        proxy.socket.close()
        with self.entered():
            proxy.socket = socket.create_server(("127.0.0.1", STORE_PORT))
        self.region.cleanup.enter_context(proxy)
        return proxy

    def _start(self, role: str, address: str, settings: Mapping[str, object]) -> ServerProcess:
        own = {
            "goosefs.work.dir": self.region.directory / address,
            f"goosefs.{role}.bind.host": address,
            f"goosefs.{role}.web.bind.host": "127.0.0.1",
        }
        command = command_line(self.region.binary, [role], {**own, **settings})
        with self.entered():
            process = ServerProcess(command, self.region.directory / f"{address}.log", env=self.environment)
        self.region.cleanup.callback(process.close)
        return process


class Region:
    """A running cluster that serves `bucket` at /data until `cleanup` ends."""

    def __init__(
        self, cleanup: contextlib.ExitStack, directory: Path, bucket: Bucket, settings: Mapping[str, object]
    ) -> None:
        self.cleanup = cleanup
        self.directory = directory
        self.bucket = bucket
        self.binary = os.environ.get("GOOSEFS_BIN", "goosefs")
        self.address = masters(9200)
        self.hub = Namespace(cleanup)
        self.hub.ip("link add switch up type bridge")
        (directory / "root").mkdir()
        common = {
            **SMALL_JOURNAL,
            "goosefs.security.secret.key.file": directory / "secret.key",
            "goosefs.master.mount.table.root.ufs": directory / "root",
            "goosefs.master.rpc.addresses": self.address,
            "goosefs.master.embedded.journal.addresses": masters(9202),
            "goosefs.worker.tieredstore.level0.dirs.quota": "1GB",
            # The zones share a kernel, so a short-circuit read could bypass the links.
            "goosefs.user.short.circuit.enabled": "false",
        }
        self.zones = [Zone(self, name, {**common, **settings}) for name in NAMES]
        for step in (Zone.start_master, Zone.start_workers, Zone.await_workers):
            for zone in self.zones:
                step(zone)
        flags = store_flags(f"http://127.0.0.1:{STORE_PORT}")
        self.zones[0].run("ns", "create", "data", f"s3://{bucket.name}/", *flags)

    def crossed_bytes(self) -> int:
        """Returns the bytes that have left any zone, according to the kernel. They include headers and metadata."""
        links = json.loads(self.hub.ip("-json -statistics link show type veth"))
        return sum(link["stats64"]["rx"]["bytes"] for link in links)

    def copies(self, path: str) -> str:
        """Returns the zone of each copy of a file that has one block, such as "aab"."""
        locations = self.zones[0].run("fs", "location", path).decode()
        return "".join(zone.name for zone in self.zones for address in zone.worker_hosts if f"{address}:" in locations)

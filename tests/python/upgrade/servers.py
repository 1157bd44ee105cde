"""Starts the existing launchers on a directory that can move, and gives them one interface."""

import contextlib
import dataclasses
import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from conftest import get
from s3.gateway import Endpoint, proxy_process
from stores.cluster import COMMAND_SECONDS, Cluster
from stores.s3 import clean_environment
from upgrade.archive import STORES, Json
from zookeeper.servers import SharedGroup

Settings = dict[str, str]

SETTINGS = {
    # The URI of the root store cannot change. Nothing is kept there.
    "goosefs.master.mount.table.root.ufs": "mem://root",
    "goosefs.master.journal.log.size.bytes.max": "256KB",
    "goosefs.master.worker.heartbeat.interval": "100ms",
}


def store_uri(name: str) -> str:
    """Returns a URI that is valid wherever the archive is unpacked, because the servers run in that directory."""
    return f"/proc/self/cwd/{STORES}/{name}"


class SingleSharedMaster(SharedGroup):
    MASTERS = range(1)


@dataclasses.dataclass
class Servers:
    """A running master and worker. `directory` holds their state."""

    binary: str
    directory: Path
    address: str
    web_port: int
    s3_port: int = 0

    def cli(self, *arguments: object, user: str | None = None, status: int = 0) -> str:
        """Runs a command that must exit with `status`, and returns its standard output."""
        environment = {"GOOSEFS_MASTER_ADDR": self.address} | ({"GOOSEFS_AUTH_USERNAME": user} if user else {})
        return run(self.binary, self.directory, arguments, environment, status)

    def documents(self, *arguments: object, status: int = 0) -> list[Any]:
        """Runs a command with `--json`, and returns one document for each line."""
        return [json.loads(line) for line in self.cli(*arguments, "--json", status=status).splitlines()]

    def document(self, *arguments: object, status: int = 0) -> Json:
        document: Json = json.loads(self.cli(*arguments, "--json", status=status))
        return document

    def metric(self, name: str) -> int:
        return int(json.loads(get(self.web_port, "/metrics/json"))[f"Master.{name}"])

    def usage(self, namespace: str, period: str) -> Json:
        """Returns a namespace's row of the savings report."""
        rows = self.document("fsadmin", "report", "savings", "--period", period)["namespaces"]
        return next((row for row in rows if row["path"] == f"/{namespace}"), {})

    def endpoint(self, key: Json) -> Endpoint:
        return Endpoint(self.s3_port, key["accessKeyId"], key["secretAccessKey"])

    def back_up(self, target: Path) -> None:
        folder = target.with_suffix(".partial")
        self.cli("fsadmin", "backup", "--local", folder)
        (backup,) = folder.iterdir()
        backup.rename(target)
        folder.rmdir()


def run(binary: str, directory: Path, arguments: tuple[object, ...], variables: Settings, status: int = 0) -> str:
    environment = clean_environment() | {"GOOSEFS_CONF_DIR": str(directory)} | variables
    command = [binary, *map(str, arguments)]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=COMMAND_SECONDS)
    assert done.returncode == status, f"{arguments} exited with {done.returncode}: {done.stdout}{done.stderr}"
    return done.stdout


def find_program(name: str) -> str:
    """Returns an absolute path, which stays valid in another working directory."""
    program = shutil.which(name)
    assert program, f"{name} is not an executable file"
    return os.path.abspath(program)


@contextlib.contextmanager
def working_directory(directory: Path) -> Iterator[None]:
    previous = Path.cwd()
    os.chdir(directory)
    try:
        yield
    finally:
        os.chdir(previous)


@contextlib.contextmanager
def local(binary: str, directory: Path, settings: Settings, environment: Settings | None = None) -> Iterator[Servers]:
    """Runs `goosefs local`, and kills it at the end."""
    with contextlib.closing(Cluster(directory, SETTINGS | settings, environment or {}, binary)) as cluster:
        with working_directory(directory):
            cluster.start()
        yield Servers(binary, directory, cluster.address, cluster.ports["web"])


@contextlib.contextmanager
def shared(
    binary: str, directory: Path, settings: Settings, zookeeper_port: int, environment: Settings | None = None
) -> Iterator[Servers]:
    """Runs a master in ZooKeeper mode and a worker, and kills them at the end."""
    group = SingleSharedMaster(directory, zookeeper_port, directory / "shared", SETTINGS | settings)
    group.binary = binary
    group.environment = clean_environment() | (environment or {})
    try:
        with working_directory(directory):
            group.start()
        yield Servers(binary, directory, group.address(0), group.ports[0]["web"])
    finally:
        group.stop()


def supported_level(binary: str) -> int:
    """Returns the highest feature level of a release."""
    with tempfile.TemporaryDirectory() as directory, local(binary, Path(directory), {}) as servers:
        return int(servers.document("fsadmin", "report", "servers")["supportedFeatureLevel"])


def start_gateway(servers: Servers, stack: contextlib.ExitStack) -> None:
    """Starts an S3 gateway that runs until `stack` is closed."""
    # An unfinished request holds a draft open for as long as the rest of an archive takes to write.
    settings = {"goosefs.proxy.s3.idle.timeout": "1d"}
    _, servers.s3_port = stack.enter_context(proxy_process(servers, servers.address, settings))


def restore(binary: str, directory: Path, backup: Path) -> None:
    """Creates the journal and the metastore of `goosefs local` from a backup."""
    places = {
        "goosefs.work.dir": directory,
        "goosefs.master.journal.folder": directory / "journal",
        "goosefs.master.metastore.dir": directory / "metastore",
    }
    options = (f"-D{key}={value}" for key, value in (SETTINGS | places).items())
    run(binary, directory, ("formatMaster", "--from-backup", backup, *options), {})

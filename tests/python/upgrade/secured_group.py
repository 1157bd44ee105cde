"""Secured servers whose stored state names no CA, no store endpoint and no directory of this machine."""

import json
from pathlib import Path
from typing import Any

from launcher import ServerProcess
from s3.gateway import Endpoint
from security.clusters import SecuredGroup
from security.credentials import Site
from stores.s3 import ACCESS_KEY, SECRET_KEY
from upgrade.archive import Json
from upgrade.servers import SETTINGS, Settings, find_program, working_directory

# Each part has a worker that it drains. All data is on the remaining one.
DRAINED_WORKERS = {"checkpoint": "worker1", "journal": "worker2"}
ACTIVE_WORKER = "worker0"


class MovableGroup(SecuredGroup):
    """Creates a new CA, so that an archive needs no certificate. `options` go to `SecuredGroup`."""

    def __init__(self, directory: Path, store_port: int, settings: Settings, **options: Any) -> None:
        self.store_port = store_port
        self.overrides = SETTINGS | {"goosefs.master.worker.list.lifetime": "100ms"} | settings
        super().__init__(directory, workers=1 + len(DRAINED_WORKERS), **options)
        self.use(self.binary)

    def use(self, binary: str) -> None:
        """Selects the binary of later commands and servers."""
        self.binary = self.admin.binary = find_program(binary)

    def settings(self, home: str) -> dict[str, object]:
        settings = {**super().settings(home), **self.overrides}
        if len(self.MASTERS) == 1:
            del settings["goosefs.master.embedded.journal.addresses"]
        return settings

    def add_site(self, name: str, role: str) -> Site:
        site = super().add_site(name, role)
        # A namespace would store these as properties, and a later run has another port.
        site.environment |= Endpoint(self.store_port, ACCESS_KEY, SECRET_KEY).variables()
        return site

    def spawn(self, name: str, command: list[str]) -> ServerProcess:
        with working_directory(self.directory):
            return super().spawn(name, command)

    def start_masters(self) -> None:
        for n in self.MASTERS:
            self.start_master(n)
        self.leader()

    def start_workers(self, *names: str) -> None:
        for name in names:
            self.start_worker(name, *self.workers[name])

    def start_gateway(self, name: str = "gateway") -> int:
        self.s3_port = super().start_gateway(name)
        return self.s3_port

    def documents(self, *words: object) -> list[Json]:
        return [json.loads(line) for line in self.run(*words, "--json").splitlines()]

    def document(self, *words: object) -> Json:
        document: Json = json.loads(self.run(*words, "--json"))
        return document

    def manage_worker(self, verb: str, name: str, *flags: str) -> Json:
        address = f"127.0.0.1:{self.workers[name][0]}"
        worker: Json = self.document("fsadmin", "worker", verb, address, *flags)["workers"][0]
        return worker

    def locks(self, path: str) -> list[Json]:
        return [lock for lock in self.document("fsadmin", "locks")["locks"] if lock["path"] == path]

    def s3(self, key: Json) -> Any:
        authority = str(self.authority / "ca.pem")
        return Endpoint(self.s3_port, key["accessKeyId"], key["secretAccessKey"], authority).client()

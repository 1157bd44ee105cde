"""A cluster whose master and workers are separate processes, so that each can be measured alone."""

import dataclasses
import subprocess
from collections.abc import Mapping
from pathlib import Path

from conftest import START_SECONDS, eventually, free_ports, get
from launcher import ServerProcess, command_line
from stores.cluster import Cluster


@dataclasses.dataclass(frozen=True)
class Node:
    """A running master or worker."""

    pid: int
    directory: Path
    rpc_port: int
    web_port: int

    def metric(self, name: str) -> float:
        """Waits for the metric, because the workers' counters appear only after a heartbeat."""

        def values() -> list[str]:
            page = get(self.web_port, "/metrics/prometheus") or ""
            return [line.split()[1] for line in page.splitlines() if line.startswith(f"{name} ")]

        return float(eventually(values, what=f"the metric {name}")[0])


class SplitCluster(Cluster):
    """`start` starts the master and one worker. The settings apply to all servers."""

    def __init__(self, directory: Path, settings: Mapping[str, object]) -> None:
        super().__init__(directory, settings)
        self.workers: list[Node] = []

    def start(self) -> "SplitCluster":
        self.store.mkdir()
        subprocess.run(self._command("formatMaster", "master"), env=self.environment, capture_output=True, check=True)
        self.master = self._start_node("master", "master", self.ports["rpc"], self.ports["web"])
        self.add_workers(1)
        return self

    def add_workers(self, count: int) -> None:
        """Starts workers, and waits until all have registered."""
        for _ in range(count):
            self.workers.append(self._start_node("worker", f"worker{len(self.workers)}", *free_ports(2)))
        eventually(lambda: self.master.metric("Cluster_Workers") == len(self.workers), START_SECONDS, "registration")

    def kill_worker(self, index: int) -> None:
        self._worker_process(index).close()

    def stop_worker(self, index: int) -> None:
        process = self._worker_process(index)
        process.terminate()
        assert process.wait(START_SECONDS) == 0, process.output()

    def start_worker_again(self, index: int) -> Node:
        old = self.workers[index]
        self.workers[index] = self._start_node("worker", old.directory.name, old.rpc_port, old.web_port)
        return self.workers[index]

    def disable_short_circuit_reads(self) -> None:
        for worker in self.workers:
            (worker.directory / "socket").unlink()

    def _worker_process(self, index: int) -> ServerProcess:
        process: ServerProcess = next(process for process in self._commands if process.pid == self.workers[index].pid)
        return process

    def _start_node(self, role: str, name: str, rpc_port: int, web_port: int) -> Node:
        directory = self.directory / name
        directory.mkdir(exist_ok=True)
        ports = [f"-Dgoosefs.{role}.rpc.port={rpc_port}", f"-Dgoosefs.{role}.web.port={web_port}"]
        process = ServerProcess(self._command(role, name) + ports, self.directory / f"{name}.log", env=self.environment)
        self._commands.append(process)
        process.wait_for_http(web_port, "/healthz")
        return Node(process.pid, directory, rpc_port, web_port)

    def _command(self, command: str, name: str) -> list[str]:
        settings = {
            "goosefs.work.dir": self.directory / name,
            "goosefs.security.secret.key.file": self.directory / "secret.key",
            "goosefs.master.mount.table.root.ufs": self.store,
            "goosefs.master.hostname": "127.0.0.1",
            "goosefs.master.rpc.addresses": self.address,
            "goosefs.master.internal.rpc.port": self.ports["internal"],
            "goosefs.worker.hostname": "127.0.0.1",
            "goosefs.worker.data.server.domain.socket.address": self.directory / name / "socket",
        }
        for listener in ("master", "master.web", "worker", "worker.web"):
            settings[f"goosefs.{listener}.bind.host"] = "127.0.0.1"
        return list(command_line(self.binary, [command], settings | self.overrides))

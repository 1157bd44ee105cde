"""A cluster with a mount and a gateway, and the programs that call them."""

import contextlib
import ctypes
import getpass
import http.client
import os
import select
import signal
import subprocess
import sys
from pathlib import Path
from typing import Protocol

from conftest import free_ports
from fuse.mount import Mount
from s3.gateway import Endpoint, Response, local_port
from stores.cluster import COMMAND_SECONDS, Cluster
from stores.s3 import Bucket, clean_environment

PART_BYTES = 5 << 20
MNT_FORCE = 1
MNT_DETACH = 2
SETTINGS = {
    "goosefs.master.ttl.checker.interval": "200ms",
    # The stopped uploads of a batch must not delay its other ones.
    "goosefs.worker.persist.concurrency": 64,
}


class Caller(Protocol):
    """A program that has started an operation."""

    def has_ended(self) -> bool: ...

    def has_succeeded(self) -> bool:
        """Returns whether the operation was acknowledged. The caller must have ended."""

    def kill(self) -> None: ...


class Script:
    def __init__(self, script: str, environment: dict[str, str], log: Path) -> None:
        with open(log, "ab") as output:
            self.process = subprocess.Popen(
                ["bash", "-ec", script],
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )

    def has_ended(self) -> bool:
        return self.process.poll() is not None

    def has_succeeded(self) -> bool:
        return self.process.returncode == 0

    def kill(self) -> None:
        # A process in a call to a mount may end only when that call does, so this does not wait.
        if not self.has_ended():
            os.killpg(self.process.pid, signal.SIGKILL)


class GatewayCall:
    def __init__(self, gateway: Endpoint, request: bytes) -> None:
        self._connection = gateway.connect(request)
        self._has_succeeded = False

    def has_ended(self) -> bool:
        if self._connection.fileno() < 0:
            return True
        poll = select.poll()
        poll.register(self._connection, select.POLLIN)
        return bool(poll.poll(0))

    def has_succeeded(self) -> bool:
        if self._connection.fileno() >= 0:
            with self._connection, contextlib.suppress(ConnectionError, http.client.HTTPException):
                response = Response.read(self._connection)
                self._has_succeeded = response.status < 300 and response.code is None
        return self._has_succeeded

    def kill(self) -> None:
        self._connection.close()


class Rig:
    """Serves a bucket at /data, at `mount` and as the bucket `data` of `gateway`."""

    def __init__(self, directory: Path, binary: str | None) -> None:
        self.directory = directory
        (gateway_port,) = free_ports(1)
        self.cluster = Cluster(
            directory / "cluster", SETTINGS | {"goosefs.proxy.web.port": gateway_port}, binary=binary
        )
        self._mounts = contextlib.ExitStack()
        self._callers: list[Caller] = []

    def start(self, bucket: Bucket, endpoint: str, *flags: str) -> None:
        self.cluster.start()
        part_size = f"--attribute=fs.s3a.multipart.size={PART_BYTES}"
        self.cluster.mount("data", f"s3://{bucket.name}/", endpoint, part_size, *flags)
        self.gateway = Endpoint.create_key(self.cluster.cli, local_port(self.cluster), getpass.getuser())
        self.s3 = self.gateway.client()
        self._mount()

    def run_script(self, script: str, directory: str) -> None:
        status = self.start_script(script, directory).process.wait(COMMAND_SECONDS)
        assert status == 0, f"{script} failed in {directory}"

    def start_script(self, script: str, directory: str) -> Script:
        """Starts a script, in which the directory is `$D` for commands and `$M` on the mount."""
        variables = {
            "GOOSEFS": str(self.cluster.binary),
            "GOOSEFS_CONF_DIR": str(self.cluster.directory),
            "GOOSEFS_MASTER_ADDR": self.cluster.address,
            "PYTHON": sys.executable,
            "INPUTS": str(self.directory),
            "D": f"/data/{directory}",
            "M": str(self.mount / directory),
        }
        caller = Script(script, clean_environment() | variables, self.directory / f"{directory}.log")
        self._callers.append(caller)
        return caller

    def call_gateway(self, request: bytes) -> GatewayCall:
        caller = GatewayCall(self.gateway, request)
        self._callers.append(caller)
        return caller

    def kill_servers(self) -> None:
        self.cluster.kill()

    def kill_host(self) -> None:
        """Kills the servers, the mount and all callers."""
        self.cluster.kill()
        self._kill_clients()

    def restart(self) -> None:
        self.cluster.start()
        local_port(self.cluster)
        if not self.mount.is_mounted():
            self._mount()

    def close(self) -> None:
        self._kill_clients()
        self.cluster.close()

    def _mount(self) -> None:
        self.mount = self._mounts.enter_context(Mount(self.cluster))
        self._mounts.callback(self._kill_mount)

    def _kill_mount(self) -> None:
        self.mount.kill()
        # A killed daemon cannot exit while the kernel waits for it to fill a page that it is invalidating. Its callers
        # would then wait forever, unless the connection is aborted.
        ctypes.CDLL(None).umount2(bytes(self.mount.path), MNT_FORCE | MNT_DETACH)

    def _kill_clients(self) -> None:
        for caller in self._callers:
            caller.kill()
        self._callers.clear()
        self._mounts.close()

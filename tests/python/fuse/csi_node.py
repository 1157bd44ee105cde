"""The two processes of the CSI driver, with the test in the place of the kubelet."""

import contextlib
import re
import shutil
import socket
import subprocess
import tempfile
import types
import urllib.parse
from pathlib import Path

from conftest import START_SECONDS, eventually
from fuse import tools
from stores.s3 import clean_environment

INVALID_ARGUMENT, ALREADY_EXISTS, RESOURCE_EXHAUSTED, FAILED_PRECONDITION, ABORTED, INTERNAL = 3, 6, 8, 9, 10, 13
READ_ONLY_MANY, READ_WRITE_MANY = 3, 5


class CallError(Exception):
    """The arguments are the gRPC status code and message."""


class Node:
    """`processes` has the latest process of each role, "plugin" and "mounts"."""

    def __init__(self, binary: str, site: Path, volumes_max: int = 8) -> None:
        # pytest's directories are too long for sockets, and closed to other users.
        self.home = Path(tempfile.mkdtemp(prefix="goosefs-csi-"))
        self.home.chmod(0o755)
        self.state, self.endpoint = self.home / "state", self.home / "csi.sock"
        self.state.mkdir()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._started: list[subprocess.Popen[bytes]] = []
        self._binary = binary
        self._plugin_flags = [f"--endpoint={self.endpoint}", "--node-id=node1", f"--max-volumes={volumes_max}"]
        self._environment = clean_environment() | {"GOOSEFS_HOME": str(self.home), "GOOSEFS_CONFIG_FILE": str(site)}

    def start(self, *roles: str) -> None:
        for role in roles:
            flags = [f"--state-dir={self.state}", *(self._plugin_flags if role == "plugin" else [])]
            with open(self.home / "log", "ab") as log:
                process = subprocess.Popen([self._binary, "csi", role, *flags], env=self._environment, stderr=log)
            self.processes[role] = process
            self._started.append(process)
            if role == "plugin":
                eventually(self._is_listening, START_SECONDS, "the plugin")

    def stop(self, role: str, signal: int) -> None:
        self.processes[role].send_signal(signal)
        self.processes[role].wait(START_SECONDS)

    def close(self) -> None:
        for process in self._started:
            process.kill()
            process.wait()
        for target in self.mount_points():
            subprocess.run(["umount", "--lazy", "--no-canonicalize", target], check=True)
        print(self.log()[-6000:])
        shutil.rmtree(self.home)

    def log(self) -> str:
        return (self.home / "log").read_text(errors="replace")

    def mount_points(self) -> list[str]:
        return re.findall(rf" ({self.home}/\S+) ", Path("/proc/self/mountinfo").read_text())

    def publish(
        self, name: str, secret: dict[str, str], mode: int = READ_WRITE_MANY, group: str = "", **attributes: str
    ) -> types.SimpleNamespace:
        """Returns an object whose `path` is the mount point."""
        capability = _field(2, _field(3, group)) + _field(3, bytes([8, mode]))
        request = _field(1, name) + _field(4, str(self.home / name)) + _field(5, capability)
        for number, pairs in ((7, secret), (8, attributes)):
            request += b"".join(_field(number, _field(1, key) + _field(2, value)) for key, value in pairs.items())
        self._call("NodePublishVolume", request)
        return types.SimpleNamespace(path=self.home / name)

    def unpublish(self, name: str) -> None:
        self._call("NodeUnpublishVolume", _field(1, name) + _field(2, str(self.home / name)))

    def _call(self, method: str, request: bytes) -> None:
        command = [tools.program("curl"), "-sS", "--http2-prior-knowledge", "--unix-socket", self.endpoint]
        command += ["--noproxy", "*", "-H", "content-type: application/grpc", "--data-binary", "@-", "-D-"]
        command += ["-o/dev/null", f"http://localhost/csi.v1.Node/{method}"]
        output = subprocess.check_output(command, input=len(request).to_bytes(5) + request, timeout=120)
        headers = dict(re.findall(r"grpc-(\w+): (.*)\r", output.decode()))
        if code := int(headers["status"]):
            raise CallError(code, urllib.parse.unquote(headers["message"]))

    def _is_listening(self) -> bool:
        with contextlib.closing(socket.socket(socket.AF_UNIX)) as probe:
            return probe.connect_ex(str(self.endpoint)) == 0


def _field(number: int, value: str | bytes) -> bytes:
    """Encodes a length-delimited Protocol Buffers field of less than 16 KiB."""
    data = value.encode() if isinstance(value, str) else value
    return bytes([number << 3 | 2, len(data) & 127 | 128, len(data) >> 7]) + data

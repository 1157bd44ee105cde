"""The processes of the CSI driver, with the test in the place of the kubelet and the provisioner."""

import contextlib
import io
import re
import shutil
import socket
import subprocess
import tempfile
import types
import urllib.parse
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from conftest import START_SECONDS, eventually
from fuse import tools
from stores.s3 import clean_environment

INVALID_ARGUMENT, ALREADY_EXISTS, RESOURCE_EXHAUSTED, FAILED_PRECONDITION, ABORTED, INTERNAL = 3, 6, 8, 9, 10, 13
NOT_FOUND = 5
READ_ONLY_MANY, READ_WRITE_MANY = 3, 5


class CallError(Exception):
    """The arguments are the gRPC status code and message."""


@contextlib.contextmanager
def refused(code: int, text: str) -> Iterator[None]:
    with pytest.raises(CallError) as raised:
        yield
    assert raised.value.args[0] == code and text in raised.value.args[1], raised.value


class Node:
    """`processes` has the latest process of each role, "plugin", "mounts" and "controller".

    `flags` has the flags of each role's next start.
    """

    def __init__(self, binary: str, site: Path, volumes_max: int = 8) -> None:
        # pytest's directories are too long for sockets, and closed to other users.
        self.home = Path(tempfile.mkdtemp(prefix="goosefs-csi-"))
        self.home.chmod(0o755)
        self.state, self.endpoint = self.home / "state", self.home / "csi.sock"
        self.controller_endpoint = self.home / "controller.sock"
        self.state.mkdir()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._started: list[subprocess.Popen[bytes]] = []
        self._binary = binary
        state = f"--state-dir={self.state}"
        self.flags = {
            "plugin": [state, f"--endpoint={self.endpoint}", "--node-id=node1", f"--max-volumes={volumes_max}"],
            "mounts": [state],
            "controller": [f"--endpoint={self.controller_endpoint}"],
        }
        self._environment = clean_environment() | {"GOOSEFS_HOME": str(self.home), "GOOSEFS_CONFIG_FILE": str(site)}

    def start(self, *roles: str) -> None:
        for role in roles:
            flags = self.flags[role]
            with open(self.home / "log", "ab") as log:
                process = subprocess.Popen([self._binary, "csi", role, *flags], env=self._environment, stderr=log)
            self.processes[role] = process
            self._started.append(process)
            if role == "plugin":
                eventually(lambda: _is_listening(self.endpoint), START_SECONDS, "the plugin")
            elif role == "controller":
                eventually(lambda: _is_listening(self.controller_endpoint), START_SECONDS, "the controller")

    def stop(self, role: str, signal: int) -> None:
        self.processes[role].send_signal(signal)
        self.processes[role].wait(START_SECONDS)

    def close(self) -> None:
        for process in self._started:
            process.kill()
            process.wait()
        for target in self.mount_points():
            # A killed daemon that is inside a notification to the kernel blocks an unmount without force.
            subprocess.run(["umount", "--force", "--lazy", "--no-canonicalize", target], check=True)
        print(self.log()[-6000:])
        shutil.rmtree(self.home)

    def log(self) -> str:
        return (self.home / "log").read_text(errors="replace")

    def mount_points(self) -> list[str]:
        return re.findall(rf" ({self.home}/\S+) ", Path("/proc/self/mountinfo").read_text())

    def publish(
        self,
        name: str,
        secret: dict[str, str],
        mode: int = READ_WRITE_MANY,
        group: str = "",
        volume_id: str = "",
        is_block: bool = False,
        is_read_only: bool = False,
        **attributes: str,
    ) -> types.SimpleNamespace:
        """Returns an object whose `path` is the mount point."""
        request = _field(1, volume_id or name) + _field(4, str(self.home / name))
        request += _field(5, _capability(mode, group, is_block)) + bytes([6 << 3, is_read_only])
        self._call("Node/NodePublishVolume", request + _map(7, secret) + _map(8, attributes))
        return types.SimpleNamespace(path=self.home / name)

    def unpublish(self, name: str) -> None:
        self._call("Node/NodeUnpublishVolume", _field(1, name) + _field(2, str(self.home / name)))

    def is_ready(self) -> bool:
        """A response without the field means that the plugin is ready."""
        return all(1 in _decode(ready) for ready in self._call("Identity/Probe", b"").get(1, []))

    def usage(self, name: str, volume_id: str = "") -> dict[str, int]:
        """Returns the used "bytes" and "inodes"."""
        response = self._call(
            "Node/NodeGetVolumeStats", _field(1, volume_id or name) + _field(2, str(self.home / name))
        )
        used = {}
        for row in map(_decode, response[1]):
            available, total, amount, unit = (row.get(number, [0])[0] for number in range(1, 5))
            assert available > 0 and total == available + amount
            used[{1: "bytes", 2: "inodes"}[unit]] = amount
        return used

    def create(self, name: str, namespace: str, is_block: bool = False, **parameters: str) -> dict[str, str]:
        """Provisions a volume for the claim "claim", and returns its arguments for `publish`."""
        parameters |= {"csi.storage.k8s.io/pvc/namespace": namespace, "csi.storage.k8s.io/pvc/name": "claim"}
        request = _field(1, name) + _field(3, _capability(READ_WRITE_MANY, "", is_block)) + _map(4, parameters)
        volume = _decode(self._call("Controller/CreateVolume", request)[1][0])
        attributes = {pair[1][0].decode(): pair[2][0].decode() for pair in map(_decode, volume[3])}
        return attributes | {"volume_id": volume[2][0].decode(), "storage.kubernetes.io/csiProvisionerIdentity": "1"}

    def delete(self, volume_id: str) -> None:
        self._call("Controller/DeleteVolume", _field(1, volume_id))

    def _call(self, method: str, request: bytes) -> dict[int, list[Any]]:
        endpoint = self.controller_endpoint if method.startswith("Controller/") else self.endpoint
        command = [tools.program("curl"), "-sS", "--http2-prior-knowledge", "--unix-socket", endpoint]
        command += ["--noproxy", "*", "-H", "content-type: application/grpc", "--data-binary", "@-", "-D-"]
        with tempfile.NamedTemporaryFile() as body:
            command += [f"-o{body.name}", f"http://localhost/csi.v1.{method}"]
            output = subprocess.check_output(command, input=len(request).to_bytes(5) + request, timeout=120)
            headers = dict(re.findall(r"grpc-(\w+): (.*)\r", output.decode()))
            if code := int(headers["status"]):
                raise CallError(code, urllib.parse.unquote(headers.get("message", "")))
            return _decode(body.read()[5:])


def _is_listening(endpoint: Path) -> bool:
    with contextlib.closing(socket.socket(socket.AF_UNIX)) as probe:
        return probe.connect_ex(str(endpoint)) == 0


def _capability(mode: int, group: str, is_block: bool) -> bytes:
    """Mode 0 omits the access mode."""
    access_type = _field(1, b"") if is_block else _field(2, _field(3, group))
    return access_type + (_field(3, bytes([8, mode])) if mode else b"")


def _map(number: int, pairs: dict[str, str]) -> bytes:
    return b"".join(_field(number, _field(1, key) + _field(2, value)) for key, value in pairs.items())


def _field(number: int, value: str | bytes) -> bytes:
    """Encodes a length-delimited Protocol Buffers field of less than 16 KiB."""
    data = value.encode() if isinstance(value, str) else value
    return bytes([number << 3 | 2, len(data) & 127 | 128, len(data) >> 7]) + data


def _decode(message: bytes) -> dict[int, list[Any]]:
    """Returns the integers or byte strings of each field."""
    stream = io.BytesIO(message)

    def varint() -> int:
        byte = stream.read(1)[0]
        return byte if byte < 128 else byte - 128 + (varint() << 7)

    fields: dict[int, list[Any]] = {}
    while stream.tell() < len(message):
        tag = varint()
        fields.setdefault(tag >> 3, []).append(stream.read(varint()) if tag & 7 == 2 else varint())
    return fields

"""`goosefs relay`, and gRPC calls through curl."""

import dataclasses
import re
import subprocess
import urllib.parse
from pathlib import Path
from typing import Any

import goosefs

from conftest import config_for, free_ports
from launcher import ServerProcess
from security.credentials import User

FILE_SYSTEM = "/com.qcloud.cos.goosefs.grpc.file.FileSystemMasterClientService"
FIRST_WORKER_HOST = "127.92.0.1"


class Relay:
    """Runs a relay with the credentials of `user` inside a `with` block."""

    def __init__(self, user: User, *flags: object) -> None:
        self.port: int = free_ports(1)[0]
        self.address = f"127.0.0.1:{self.port}"
        self.directory = user.site.path.with_name(f"relay-{self.port}")
        self.log = self.directory.with_suffix(".log")
        self._command = [user.binary, "relay", *map(str, ["--port", self.port, "--dir", self.directory, *flags])]
        self._environment = user.site.environment
        self._clients: list[Any] = []

    def __enter__(self) -> "Relay":
        self.log.unlink(missing_ok=True)
        self.process = ServerProcess(self._command, self.log, env=self._environment)
        self.process.wait_until(lambda: "relay listening" in self.log.read_text())
        return self

    def __exit__(self, *_: object) -> None:
        try:
            for client in self._clients:
                client.close()
        finally:
            self.process.close()
            print(self.log.read_text()[-2000:])

    def restart(self) -> None:
        """Kills the relay with SIGKILL, and starts it again."""
        self.process.close()
        self.__enter__()

    def client(self, name: str = "ignored", **properties: str) -> Any:
        """Returns an official client that presents this user name."""
        properties["goosefs.security.login.username"] = name
        self._clients.append(goosefs.Goosefs(config_for(self, **properties)))
        return self._clients[-1]

    def memory_bytes(self) -> int:
        """Returns the resident memory, without mapped files."""
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.findall(r"RssAnon:\s+(\d+) kB", status)[0]) << 10


@dataclasses.dataclass
class Reply:
    code: int
    message: str
    body: bytes


def grpc(url: str, *flags: object, path: str | None = None, message: bytes | None = None, **options: Any) -> Reply:
    """Calls a method with an encoded `message`, or one whose first field is `path`. Without either, sends no body.

    `flags` go to curl, and `options` to `subprocess.run`.
    """
    if path is not None:
        message = bytes([0x0A, len(path)]) + path.encode()
    request = b"" if message is None else len(message).to_bytes(5, "big") + message
    command = ["curl", "-qsv", "--noproxy", "*", "--http2-prior-knowledge", "-H", "content-type: application/grpc"]
    command += ["--data-binary", "@-", *map(str, flags), url]
    done = subprocess.run(command, input=request, capture_output=True, timeout=120, **options)
    headers = dict(re.findall(r"^< grpc-(\w+): (\S*)", done.stderr.decode(), re.MULTILINE))
    assert "status" in headers, done.stderr.decode()
    return Reply(int(headers["status"]), urllib.parse.unquote(headers.get("message", "")), done.stdout)

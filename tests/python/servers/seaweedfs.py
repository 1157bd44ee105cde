"""SeaweedFS on loopback: a master, a volume server, a filer and the S3 gateway in one process."""

import json
from pathlib import Path

import botocore.exceptions

from conftest import free_ports
from launcher import ServerProcess
from prerequisites import prepare
from stores.s3 import ACCESS_KEY, SECRET_KEY, Bucket, clean_environment, s3_client

ROLES = ["s3", "master", "volume", "filer"]
PORT_FLAGS = [f"{role}.{port}" for role in ROLES for port in ["port", "port.grpc"]]
IDENTITY = {"name": "test", "credentials": [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}], "actions": ["Admin"]}


class SeaweedFs:
    """Serves S3 at `endpoint` inside a `with` block."""

    kind = "seaweedfs"

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._program = prepare("seaweedfs")
        self._ports = dict(zip(PORT_FLAGS, free_ports(len(PORT_FLAGS)), strict=True))
        self.port = self._ports["s3.port"]
        self.endpoint = f"http://127.0.0.1:{self.port}"
        self.client = s3_client(self.endpoint)

    def __enter__(self) -> "SeaweedFs":
        (self.directory / "s3.json").write_text(json.dumps({"identities": [IDENTITY]}))
        flags = {
            **self._ports,
            "dir": self.directory,
            "ip": "127.0.0.1",
            "master.telemetry": "false",
            "master.peers": "none",
            # Each bucket gets volumes of its own.
            "volume.max": 1000,
            "volume.minFreeSpace": 0,
            "filer.localSocket": "filer.sock",
            "s3": "true",
            "s3.config": "s3.json",
            "s3.localSocket": "s3.sock",
            "s3.port.iceberg": 0,
        }
        command = [self._program, "-logtostderr", "server", *(f"-{name}={value}" for name, value in flags.items())]
        log = self.directory / "output.log"
        environment = clean_environment() | {"WEED_MASTER_VOLUME_GROWTH_COPY_1": "1"}
        self.process = ServerProcess(command, log, cwd=self.directory, env=environment)
        self.process.wait_until(self._accepts_writes)
        return self

    def __exit__(self, *_: object) -> None:
        self.process.close()
        # No flag moves these sockets.
        for role in ROLES:
            port = self._ports[f"{role}.port.grpc"]
            Path(f"/tmp/seaweedfs-{role}-grpc-{port}.sock").unlink(missing_ok=True)

    def _accepts_writes(self) -> bool:
        try:
            Bucket(self).put("probe", b"x")
        except (botocore.exceptions.BotoCoreError, botocore.exceptions.ClientError):
            return False
        return True

"""MinIO on the first node, where pods can reach it."""

import contextlib
import os
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from kubernetes.rig import NODE_IP, WAIT_SECONDS, Rig
from launcher import eventually
from stores.s3 import ACCESS_KEY, SECRET_KEY

ENDPOINT = f"http://{NODE_IP}:9000"


@contextlib.contextmanager
def serving(rig: Rig, directory: Path, secret_key: str = SECRET_KEY) -> Iterator[None]:
    minio = os.environ.get("GOOSEFS_TEST_MINIO") or pytest.skip("MinIO is not installed")
    variables = [f"MINIO_ROOT_USER={ACCESS_KEY}", f"MINIO_ROOT_PASSWORD={secret_key}"]
    variables += ["MINIO_UPDATE=off", "MINIO_BROWSER=off", "MINIO_CALLHOME_ENABLE=off"]
    command = ["env", *variables, minio, "server", "--address", f"{NODE_IP}:9000", directory / "minio"]
    probe = ["curl", "--silent", "--write-out", "%{http_code}", f"{ENDPOINT}/minio/health/cluster"]
    with rig.background(directory / "minio.log", *command):
        eventually(lambda: rig.run(*probe, check=False) == "200", WAIT_SECONDS, "MinIO to start")
        yield
    eventually(lambda: rig.run(*probe, check=False) == "000", WAIT_SECONDS, "MinIO to stop")


def create_bucket(rig: Rig, name: str, objects: Mapping[str, str]) -> None:
    program = f"""
from stores.s3 import s3_client
client = s3_client({ENDPOINT!r})
client.create_bucket(Bucket={name!r})
for key, text in {dict(objects)!r}.items():
    client.put_object(Bucket={name!r}, Key=key, Body=text)
"""
    rig.run("env", "PYTHONPATH=tests/python", "AWS_EC2_METADATA_DISABLED=true", sys.executable, "-c", program)

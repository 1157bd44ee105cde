"""Fixtures: `gateway` is the superuser's endpoint of `cluster`, and `s3` is a boto3 client for it."""

import dataclasses
import getpass
import shutil
import subprocess

import pytest

from s3.gateway import Endpoint, local_port
from stores.conftest import *  # noqa: F403


@pytest.fixture(autouse=True)
def no_instance_metadata(monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")


@pytest.fixture
def connect():
    """Creates a key and returns its endpoint."""
    return lambda cluster, user=None: Endpoint.create_key(cluster.cli, local_port(cluster), user or getpass.getuser())


@pytest.fixture
def gateway(cluster, connect):
    return connect(cluster)


@pytest.fixture
def https_gateway(start_cluster, connect, tmp_path):
    """Like `gateway`, in a cluster of its own that serves HTTPS."""
    openssl = shutil.which("openssl") or pytest.skip("openssl is not installed")
    certificate, key = tmp_path / "certificate.pem", tmp_path / "key.pem"
    flags = "req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1".split()
    subprocess.run([openssl, *flags, "-out", certificate, "-keyout", key], check=True, capture_output=True)
    settings = {"goosefs.proxy.tls.certificate.file": certificate, "goosefs.proxy.tls.key.file": key}
    return dataclasses.replace(connect(start_cluster(settings)), certificate=str(certificate))


@pytest.fixture
def s3(gateway):
    return gateway.client()

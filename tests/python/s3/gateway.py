"""Gateway processes, and clients for any S3 endpoint on loopback."""

import contextlib
import dataclasses
import getpass
import http.client
import json
import re
import socket
import ssl

import boto3
import botocore.auth
import botocore.awsrequest
import botocore.config
import botocore.credentials
import botocore.exceptions
import pytest

from conftest import START_SECONDS, eventually, free_ports, get
from launcher import ServerProcess, command_line
from stores.s3 import REGION, clean_environment

MIB = 1 << 20


class Signer(botocore.auth.S3SigV4Auth):
    """Signs the given X-Amz-Content-SHA256 instead of the body's."""

    def payload(self, request):
        return request.context.get("payload") or super().payload(request)


@dataclasses.dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @classmethod
    def read(cls, connection, method="GET"):
        with http.client.HTTPResponse(connection, method=method) as response:
            response.begin()
            return cls(response.status, response.headers, response.read())

    @property
    def code(self):
        found = re.search(rb"<Code>(\w+)</Code>", self.body)
        return found and found[1].decode()


@dataclasses.dataclass
class Endpoint:
    """A port and an access key. With a `certificate`, only `client`, `variables` and `unsigned` can be used."""

    port: int
    key_id: str
    secret: str
    certificate: str | None = None

    @classmethod
    def create_key(cls, cli, port, user):
        key = json.loads(cli("s3key", "create", user, "--json"))
        return cls(port, key["accessKeyId"], key["secretAccessKey"])

    @property
    def url(self):
        return f"{'https' if self.certificate else 'http'}://127.0.0.1:{self.port}"

    def client(self, url=None, **config):
        """Returns a boto3 client with default settings, except that it does not retry, which would hide errors."""
        config = botocore.config.Config(proxies={}, retries={"total_max_attempts": 1}, **config)
        keys = {"aws_access_key_id": self.key_id, "aws_secret_access_key": self.secret}
        return boto3.client("s3", REGION, endpoint_url=url or self.url, verify=self.certificate, config=config, **keys)

    def variables(self):
        keys = {"AWS_ACCESS_KEY_ID": self.key_id, "AWS_SECRET_ACCESS_KEY": self.secret}
        trust = {"AWS_CA_BUNDLE": self.certificate} if self.certificate else {}
        return keys | trust | {"AWS_ENDPOINT_URL": self.url, "AWS_DEFAULT_REGION": REGION, "AWS_REGION": REGION}

    def sign(self, method, target, body=b"", headers=(), payload=None):
        """Returns the bytes of a signed request. Nothing in it is validated or normalised."""
        headers = {"Host": f"127.0.0.1:{self.port}", "Content-Length": str(len(body))} | dict(headers)
        request = botocore.awsrequest.AWSRequest(method, self.url + target, headers, body)
        request.context["payload"] = payload
        Signer(botocore.credentials.Credentials(self.key_id, self.secret), "s3", REGION).add_auth(request)
        lines = [f"{method} {target} HTTP/1.1", *(f"{name}: {value}" for name, value in request.headers.items())]
        return "\r\n".join([*lines, "", ""]).encode() + body

    def connect(self, data=b""):
        connection = socket.create_connection(("127.0.0.1", self.port), timeout=300)
        connection.sendall(data)
        return connection

    def request(self, method, *arguments, **options):
        with self.connect(self.sign(method, *arguments, **options)) as connection:
            return Response.read(connection, method)

    def unsigned(self, method, url, body=None, headers=()):
        if self.certificate:
            context = ssl.create_default_context(cafile=self.certificate)
            connection = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=60, context=context)
        else:
            connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        with contextlib.closing(connection):
            connection.request(method, url.removeprefix(self.url), body, dict(headers))
            response = connection.getresponse()
            return Response(response.status, response.headers, response.read())

    def metric(self, name):
        return float(re.search(rf"^goosefs_proxy_{re.escape(name)} (\S+)", get(self.port, "/metrics"), re.M)[1])


def local_port(cluster):
    """Returns the S3 port that the current `goosefs local` process printed."""
    pattern = re.compile(r"S3 +https?://127.0.0.1:(\d+)\n")
    return int(eventually(lambda: pattern.search(cluster.process.output()), START_SECONDS, "the S3 address")[1])


def restart(cluster):
    """Restarts `goosefs local` with its gateway on a new port, and returns a client of the superuser."""
    (port,) = free_ports(1)
    cluster.overrides["goosefs.proxy.web.port"] = port
    cluster.restart()
    assert local_port(cluster) == port
    return Endpoint.create_key(cluster.cli, port, getpass.getuser()).client()


@contextlib.contextmanager
def proxy_process(cluster, masters, settings=()):
    """Runs `goosefs proxy`, yields its process and port, and kills it."""
    (port,) = free_ports(1)
    settings = {
        "goosefs.master.rpc.addresses": masters,
        "goosefs.security.secret.key.file": cluster.directory / "secret.key",
        "goosefs.proxy.web.bind.host": "127.0.0.1",
        "goosefs.proxy.web.port": port,
    } | dict(settings)
    command = command_line(cluster.binary, ["proxy"], settings)
    environment = clean_environment() | {"GOOSEFS_CONF_DIR": str(cluster.directory)}
    with contextlib.closing(ServerProcess(command, cluster.directory / "proxy.log", env=environment)) as process:
        yield process.wait_for_http(port, "/healthz"), port


def fails(code):
    """Expects a boto3 call to fail with an S3 error code."""
    return pytest.raises(botocore.exceptions.ClientError, match=rf"\({code}\)")


def read(client, key, bucket="data", **arguments):
    return client.get_object(Bucket=bucket, Key=key, **arguments)["Body"].read()


def listed(client, bucket="data", operation="list_objects_v2", **arguments):
    """Returns the keys and the common prefixes of all pages."""
    result = client.get_paginator(operation).paginate(Bucket=bucket, **arguments).build_full_result()
    return [it["Key"] for it in result.get("Contents", [])], [it["Prefix"] for it in result.get("CommonPrefixes", [])]


class Upload:
    """A multipart upload. `at` holds the arguments that identify it."""

    def __init__(self, client, key, bucket="data", **arguments):
        self.client, self.parts = client, {}
        self.at = {"Bucket": bucket, "Key": key}
        self.at["UploadId"] = client.create_multipart_upload(**self.at, **arguments)["UploadId"]

    def put(self, number, data):
        self.parts[number] = self.client.upload_part(**self.at, PartNumber=number, Body=data)["ETag"]
        return self

    def complete(self, *numbers, **arguments):
        parts = [{"PartNumber": n, "ETag": self.parts.get(n, "0" * 32)} for n in numbers or sorted(self.parts)]
        return self.client.complete_multipart_upload(**self.at, MultipartUpload={"Parts": parts}, **arguments)

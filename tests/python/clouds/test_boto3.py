"""With the same variables and files, our requests have the address, region and identity of boto3's."""

import json
import os
import shlex
import urllib.parse
from unittest import mock

import boto3
import botocore
import botocore.config
import pytest

from clouds.identity import temporary_key
from clouds.signatures import Signature
from clouds.vendors import S3
from stores.s3 import clean_environment

KEY = {"AWS_ACCESS_KEY_ID": "user", "AWS_SECRET_ACCESS_KEY": "secret-user"}
URL = {"AWS_ENDPOINT_URL": "http://minio:9000"}
ENDPOINT = "endpoint_url = http://profile.test\n"


def key(name):
    return f"aws_access_key_id = {name}\naws_secret_access_key = secret-{name}\n"


def process(name, **fields):
    return f"credential_process = echo {shlex.quote(json.dumps({'Version': 1} | temporary_key(name) | fields))}\n"


def case(name, variables=(), config="", credentials="", full=True, **flags):
    return pytest.param(dict(variables), config, credentials, flags, id=name, marks=[pytest.mark.full] * full)


STAGING = f"[default]\n{key('default')}[profile staging]\n{ENDPOINT}region = eu-west-3\n{key('staging')}"
CASES = [
    case("host name without a region", KEY | URL, full=False),
    case("service variable", KEY | URL | {"AWS_ENDPOINT_URL_S3": "http://s3.corp.test/"}),
    case("endpoint with a path", KEY | {"AWS_ENDPOINT_URL": "http://corp.test/storage/v1"}),
    case("host named like the bucket", KEY | {"AWS_ENDPOINT_URL": "http://bucket.corp.test"}),
    case("region variable", KEY | URL | {"AWS_DEFAULT_REGION": "auto"}, "[default]\nregion = eu-west-1"),
    case("session token", KEY | URL | {"AWS_SESSION_TOKEN": "token"}),
    case("empty token", KEY | URL | {"AWS_SESSION_TOKEN": ""}),
    case("old token name", KEY | URL | {"AWS_SECURITY_TOKEN": "token"}),
    case("empty key", URL | dict.fromkeys(KEY, ""), credentials=f"[default]\n{key('file')}"),
    case("both files", {}, f"[default]\n{ENDPOINT}{key('a')}", f"[default]\n{key('b')}aws_security_token = t"),
    case("profile variable", {"AWS_PROFILE": "staging"}, STAGING, full=False),
    case("old profile variable", {"AWS_DEFAULT_PROFILE": "staging"}, STAGING),
    case("key before profile variable", KEY | {"AWS_PROFILE": "staging"}, STAGING),
    case("profile flag before key", KEY, STAGING, full=False, profile="staging"),
    case("quoted profile", {}, STAGING.replace("staging]", "'my team']"), profile="my team"),
    case("colons and CRLF", {}, STAGING.replace(" =", ":").replace("\n", "\r\n"), profile="staging"),
    case("services", KEY, f"[default]\n{ENDPOINT}services = a\n[services a]\ns3 =\n  endpoint_url = http://own"),
    case("virtual hosts", KEY | URL, "[default]\ns3 =\n  addressing_style = virtual", full=False),
    case("endpoint flag", KEY | URL | {"AWS_DEFAULT_REGION": "garage"}, full=False, endpoint_url="http://flag.test"),
    case("region flag", KEY | URL | {"AWS_DEFAULT_REGION": "eu-west-1"}, region="ap-south-1"),
    case("unsigned", KEY | URL, full=False, no_sign_request=True),
    case("process", URL, f"[default]\n{process('program', Note='a #b ;c')}", full=False),
    case("process without expiry", URL, credentials=f"[default]\n{process('a', Expiration=None, SessionToken=None)}"),
    case("process on two lines", URL, f"[default]\n{process('a')}region = r-1".replace("echo", '"echo"\n  ')),
    case("process of a profile flag", KEY | URL, f"[profile p]\n{process('program')}", profile="p"),
    case("key file before process", URL, f"[default]\n{process('program')}", f"[default]\n{key('file')}"),
]


class AnyHost(S3):
    """An HTTP proxy that serves the bucket at every address, and records how requests were addressed and signed."""

    def exchange(self, method, target, headers, body):
        url = urllib.parse.urlsplit(target)
        identity = None
        if "authorization" in headers:
            signature = Signature(method, f"{url.path}?{url.query}", headers, self.prefix)
            identity = (signature.key_id, signature.region, signature.is_valid_for_aws())
        base = url.path.removesuffix("file").rstrip("/")
        self.callers.add((url.netloc, base, identity, headers["x-amz-security-token"]))
        return super().exchange(method, f"/bucket{url.path.removeprefix(base)}?{url.query}", headers, body)

    def check(self, request, target, body):
        """Accepts every key."""


def write_files(directory, config, credentials=""):
    files = {"AWS_CONFIG_FILE": config, "AWS_SHARED_CREDENTIALS_FILE": credentials}
    for name, text in files.items():
        (directory / name).write_text(text)
    return {name: str(directory / name) for name in files}


def boto3_client(profile=None, region=None, endpoint_url=None, no_sign_request=False):
    config = botocore.config.Config(signature_version=botocore.UNSIGNED) if no_sign_request else None
    return boto3.Session(profile_name=profile).client("s3", region, endpoint_url=endpoint_url, config=config)


@pytest.mark.parametrize(("variables", "config", "credentials", "flags"), CASES)
def test_requests_match_those_of_boto3(start_local, tmp_path, variables, config, credentials, flags):
    with AnyHost() as store:
        store.put("file", b"content")
        environment = variables | write_files(tmp_path, config, credentials) | {"http_proxy": store.endpoint}
        with mock.patch.dict(os.environ, clean_environment() | environment, clear=True):
            assert boto3_client(**flags).get_object(Bucket="bucket", Key="file")["Body"].read() == b"content"
        expected = store.callers.pop()

        cluster = start_local(environment=environment)
        words = [f"--{name.replace('_', '-')}={value}".removesuffix("=True") for name, value in flags.items()]
        cluster.cli("ns", "create", "data", store.uri, *words)
        assert cluster.cli("fs", "cat", "/data/file") == "content"
        assert store.callers == {expected}


class NotSentError(Exception):
    """Has the host of a request that was stopped before it was sent."""


@pytest.mark.full
@pytest.mark.parametrize(
    "config",
    [
        "",
        "region = eu-west-1",
        "region = cn-north-1",
        "region = us-gov-west-1\nuse_fips_endpoint = true",
        "region = eu-west-1\nuse_dualstack_endpoint = true",
        "region = eu-west-1\ns3 =\n  addressing_style = path",
        f"region = eu-west-1\n{ENDPOINT}ignore_configured_endpoint_urls = true",
    ],
)
def test_amazons_host_matches_that_of_boto3(running, tmp_path, config):
    """The private network has no route, so the command fails and names the host."""

    def stop(request, **_):
        raise NotSentError(urllib.parse.urlsplit(request.url).netloc)

    environment = KEY | write_files(tmp_path, f"[default]\n{config}")
    with mock.patch.dict(os.environ, clean_environment() | environment, clear=True):
        client = boto3_client()
        client.meta.events.register("request-created", stop)
        with pytest.raises(NotSentError) as stopped:
            client.list_objects_v2(Bucket="bucket")
    host = str(stopped.value).replace("s3.amazonaws", "s3.us-east-1.amazonaws")
    assert f"no answer from {host}:" in running.run("runUfsTests", "--path", S3.uri, environment=environment).stderr

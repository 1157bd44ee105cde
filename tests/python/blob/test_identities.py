"""Azure's identities, against mocks in a network namespace that has only loopback."""

import json
import time
import urllib.parse

import pytest
from goosefs import WriteType

from blob.data_lake import URI, DataLake
from clouds.conftest import private_network  # noqa: F401
from conftest import eventually
from stores.azure import KEY_FLAGS, azure_flags
from stores.proxy import Proxy


class TokenService(Proxy):
    """Entra ID and the instance metadata service. A token names the client and its proof."""

    def _forward(self, method, target, headers, body):
        path, _, query = target.partition("?")
        form = dict(urllib.parse.parse_qsl(query or body.decode()))
        if path == "/metadata":
            assert headers["metadata"] == "true" and form["resource"] == "https://storage.azure.com/"
            proof = "node"
        else:
            assert path == "/tenant/oauth2/v2.0/token" and form["scope"] == "https://storage.azure.com/.default"
            proof = form.get("client_assertion") or form["client_secret"]
        expiry = {"expires_in": 3600, "expires_on": str(int(time.time()) + 3600)}
        return 200, [], json.dumps({"access_token": f"{form['client_id']}.{proof}", **expiry}).encode()


@pytest.fixture
def lake():
    with DataLake() as lake:
        yield lake


@pytest.fixture
def tokens():
    with TokenService(upstream_port=None) as service:
        yield service


@pytest.fixture
def start(start_local, tokens):
    environment = {
        "AZURE_IMDS_ENDPOINT": f"{tokens.endpoint}/metadata",
        "AZURE_AUTHORITY_HOST": tokens.endpoint,
        "AZURE_TENANT_ID": "tenant",
        "AZURE_CLIENT_ID": "app",
    }
    return lambda **variables: start_local(environment=environment | variables)


def create(lake, credential=()):
    return ["ns", "create", "data", URI, *azure_flags(lake.endpoint, credential)]


def authorizations(lake):
    return {request.headers["authorization"] for request in lake.requests()}


@pytest.mark.parametrize(("variables", "proof"), [({}, "node"), ({"AZURE_CLIENT_SECRET": "secret"}, "secret")])
def test_each_server_obtains_one_token_despite_throttling(start, lake, tokens, variables, proof):
    cluster = start(**variables)
    tokens.refuse(status=429, times=1)
    cluster.cli(*create(lake))
    fs = cluster.client()
    fs.write_file("/data/first", b"1", write_type=WriteType.CacheThrough)
    tokens.clear()
    fs.write_file("/data/second", b"2", write_type=WriteType.CacheThrough)
    assert lake.contents() == {"first": b"1", "second": b"2"}
    assert authorizations(lake) == {f"Bearer app.{proof}"}
    assert tokens.requests() == []


def test_a_workload_identity_never_falls_back_to_the_node(start, lake, tokens, tmp_path):
    assertion = tmp_path / "token"
    cluster = start(AZURE_FEDERATED_TOKEN_FILE=str(assertion))
    assert "workload identity" in cluster.run(*create(lake)).stderr
    assertion.write_text("pod")
    with tokens.refuse(status=401):
        assert "workload identity" in cluster.run(*create(lake)).stderr
    cluster.cli(*create(lake))
    cluster.cli("fs", "mkdir", "/data/before")

    assertion.write_text("rotated")
    expired = {"status": 401, "code": "InvalidAuthenticationInfo"}
    lake.refuse(where=lambda request: request.headers["authorization"] == "Bearer app.pod", **expired)
    eventually(lambda: cluster.run("fs", "mkdir", "/data/after").returncode == 0)
    assert authorizations(lake) == {"Bearer app.pod", "Bearer app.rotated"}
    assert tokens.requests(where=lambda request: request.bucket == "metadata") == []


def test_another_credential_keeps_the_node_identity_unused(start, lake, tokens):
    cluster = start(AZURE_STORAGE_CONNECTION_STRING="AccountName=other")
    assert "AZURE_STORAGE_CONNECTION_STRING selects an unsupported" in cluster.run(*create(lake)).stderr
    cluster.cli(*create(lake, KEY_FLAGS))
    assert {value.split()[0] for value in authorizations(lake)} == {"SharedKey"}
    assert tokens.requests() == []

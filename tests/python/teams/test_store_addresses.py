"""An ordinary user does not learn the store address of a namespace that they may not enter."""

import json
import uuid

import pytest

from s3.gateway import local_port
from security.browsing import fetch
from security.test_gateway import endpoint
from stores.s3 import Bucket

HIDDEN = f"hidden{uuid.uuid4().hex}"
REPORTS = ["summary", "capacity", "cache", "ufs", "metrics", "savings", "servers"]


@pytest.fixture(scope="module")
def store(secured, minio_server):
    """A bucket with one prefix at /private and another at /public."""
    bucket = Bucket(minio_server)
    for name, prefix in {"private": HIDDEN, "public": "open"}.items():
        bucket.put(f"{prefix}/f", b"data")
        secured.mount(name, f"s3://{bucket.name}/{prefix}/", minio_server.endpoint)
        assert secured.cli("fs", "cat", f"/{name}/f") == "data"
    secured.cli("fs", "chmod", "777", "/public")
    return bucket


@pytest.fixture(scope="module")
def bob(secured, store):
    return secured.certificate_user("bob")


def addresses(user):
    report = json.loads(user.cli("fsadmin", "report", "capacity", "--json"))
    return {row["ufsPath"].rstrip("/").rpartition("/")[2] for row in report["namespaces"]}


def test_reports_hide_the_address_of_a_private_store(secured, bob):
    assert addresses(secured.admin) - addresses(bob) == {HIDDEN}
    assert "open" in addresses(bob)
    commands = ["ns ls", "ns stat private", "fs ls /", "fs stat /private"]
    for command in commands + [f"fsadmin report {name}" for name in REPORTS]:
        done = bob.run(*command.split(), "--json")
        assert done.returncode == 0 or "superuser" in done.stderr, command
        assert HIDDEN not in done.stdout + done.stderr, command


def test_errors_hide_the_address_of_a_private_store(bob):
    for command in ["ls -f /private", "cat /private/f", "mv /public/f /private/g", "distributedLoad /private"]:
        done = bob.run("fs", *command.split())
        assert done.returncode == 1 and HIDDEN not in done.stdout + done.stderr, command


def test_web_pages_hide_the_address_of_a_private_store(secured, bob):
    context = secured.authority.context(secured.authority / "bob.pem")
    for port in [secured.ports["web"], secured.ports["worker_web"], local_port(secured)]:
        assert fetch(port, "/metrics", context).status == 200
        for path in ["/", "/namespaces", "/metrics", "/metrics/json", "/metrics/doctor"]:
            assert HIDDEN not in fetch(port, path, context).text, (port, path)


def test_a_bucket_listing_omits_private_prefixes(secured, store):
    s3 = endpoint(secured, local_port(secured), "bob").client()
    assert s3.list_objects_v2(Bucket=store.name, Delimiter="/")["CommonPrefixes"] == [{"Prefix": "open/"}]

"""The values `namespaces` and `rootStore` across upgrades, rollbacks and changed Secrets."""

import contextlib
import json
import sys

import pytest

from kubernetes import minio
from kubernetes.release import TIMEOUT, Release, merged
from kubernetes.rig import NODE_IP, WAIT_SECONDS, CommandFailed
from launcher import eventually
from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY

pytestmark = pytest.mark.full

OPEN = {"owner": "bob", "group": "all", "mode": "1777"}
POLICIES = {"writePolicy": "MUST_CACHE", "readPolicy": "NO_CACHE", "freshness": "never"}
SILENT_PORT = 9001
SILENT_STORE = f"""
import socket
listener = socket.create_server(({NODE_IP!r}, {SILENT_PORT}))
connections = []
while True:
    connections.append(listener.accept())
    print("connected", flush=True)
"""


@pytest.fixture(scope="module")
def release(rig):
    with Release(rig) as release:
        yield release


def s3_attributes(endpoint):
    options = {"endpoint": endpoint, "region": REGION, "disable.dns.buckets": True}
    return {f"goosefs.underfs.s3.{name}": value for name, value in options.items()}


def test_a_rollback_takes_back_permissions_and_policies(release):
    release.goosefs("fs", "chmod", "710", "/data")
    (release.directory / "added").mkdir()
    release.upgrade({"storeVolumes": {"added": {"hostPath": {"path": str(release.directory / "added")}}}})
    before = release.permissions("/data")
    assert before[:2] == ["drwx--x---", "alice"], "an upgrade keeps a mode that the values do not name"
    status = release.goosefs("ns", "stat", "data")

    release.upgrade({"namespaces": {"data": OPEN | POLICIES, "added": OPEN | {"uri": "/mnt/added", "readOnly": True}}})
    assert release.permissions("/data") == release.permissions("/added") == ["drwxrwxrwt", "bob", "all"]
    assert "wPolicy=MUST_CACHE, rPolicy=NO_CACHE" in release.goosefs("ns", "stat", "data")
    release.kubectl("delete", "pod", *release.pods("namespaces"), TIMEOUT)
    release.rollback()
    assert release.permissions("/data") == before
    assert release.goosefs("ns", "stat", "data") == status
    assert release.permissions("/added")[:2] == ["drwxr-x---", "admin"]


def test_a_rollback_takes_back_access_while_stores_hang(release, tmp_path):
    release.secret("silent", {"s3a.accessKeyId": ACCESS_KEY, "s3a.secretKey": SECRET_KEY})
    store = {"secretName": "silent", "attributes": s3_attributes(f"http://{NODE_IP}:{SILENT_PORT}")}
    # The sum of their timeouts outlasts the test.
    silent = {f"silent{number}": store | {"uri": f"s3://silent{number}"} for number in range(100)}
    before = release.permissions("/data")
    values = merged(release.values, {"namespaces": silent})
    log = tmp_path / "store.log"
    with release.rig.background(log, sys.executable, "-c", SILENT_STORE):
        for changes in ({}, {"namespaces": {"data": OPEN}}):
            release.helm("upgrade", release.chart, "--no-hooks", "-f-", stdin=json.dumps(merged(values, changes)))
            eventually(lambda: "connected" in log.read_text(), WAIT_SECONDS, "a request to the store")
        eventually(lambda: release.permissions("/data")[0] == "drwxrwxrwt", WAIT_SECONDS, "the namespace to open")
        release.helm("rollback", "--no-hooks")
        eventually(lambda: release.permissions("/data") == before, WAIT_SECONDS, "the namespace to close")
        assert "namespace silent" not in release.kubectl("logs", *release.pods("namespaces")), "the stores still hang"
        release.helm("upgrade", release.chart, "--no-hooks", "-f-", stdin=json.dumps(release.values))
        release.kubectl("delete", "pod", *release.pods("namespaces"), TIMEOUT)


def test_listed_paths_are_loaded_and_a_missing_one_fails_no_upgrade(release):
    (release.store / "a set").mkdir()
    for name in ("a set/file", "model", "unlisted"):
        (release.store / name).write_text(name)
    release.upgrade({"namespaces": {"data": {"load": ["a set", "/model", "missing"]}}})
    for name in ("a set/file", "model"):
        release.wait_until_cached(f"/data/{name}")
    assert " 0%" in release.goosefs("fs", "ls", "/data/unlisted")
    release.wait_for_log(*release.pods("namespaces"), "cannot load data")


def test_a_root_store_cannot_be_added_later(release):
    master = release.get("pod", release.master(0))["metadata"]["uid"]
    with pytest.raises(CommandFailed):
        release.upgrade({"rootStore": {"uri": "/mnt/data"}})
    assert "cannot change to /mnt/data" in release.hook_log("credentials")

    # A cluster of release 0.3.0 has no record of its root store.
    manager = f"deployment/{release.name}-namespaces"
    (pod,) = release.pods("namespaces")
    release.kubectl("scale", manager, "--replicas=0")
    release.kubectl("wait", "--for=delete", f"pod/{pod}", TIMEOUT)
    release.kubectl("delete", "configmap", f"{release.name}-state")
    with pytest.raises(CommandFailed, match="root store /mnt/root cannot change"):
        release.upgrade({"rootStore": {"uri": "/mnt/data"}})
    release.kubectl("scale", manager, "--replicas=1")
    assert release.get("pod", release.master(0))["metadata"]["uid"] == master


class WithKeys(Release):
    def prepare(self):
        super().prepare()
        self.set_key(SECRET_KEY)

    def set_key(self, key):
        self.secret("keys", {"ID": ACCESS_KEY, "KEY": key})


def test_a_changed_secret_reaches_the_stores_without_an_upgrade(rig, tmp_path):
    store = {
        "attributes": s3_attributes(minio.ENDPOINT),
        "secretName": "keys",
        "secretKeys": {"s3a.accessKeyId": "ID", "s3a.secretKey": "KEY"},
    }
    lake = store | {"uri": "s3://lake/sets", "load": ["warm"]}
    values = {"rootStore": store | {"uri": "s3://lake/root"}, "namespaces": {"lake": lake}}
    with contextlib.ExitStack() as installed:
        with minio.serving(rig, tmp_path):
            minio.create_bucket(rig, "lake", {"root/a": "1", "sets/b": "2", "sets/c": "3", "sets/warm": "4"})
            release = installed.enter_context(WithKeys(rig, values))
            release.wait_until_cached("/lake/warm")
            release.set_key("the-next-key")
            release.wait_for_log(*release.pods("namespaces"), "goosefs: namespace lake:")
            assert release.goosefs("fs", "cat", "/lake/c") == "3", "a key that the store refuses replaces none"

        def read():
            return release.exec(release.master(0), "sh", "-c", "goosefs fs cat /a; goosefs fs cat /lake/b", check=False)

        with minio.serving(rig, tmp_path, "the-next-key"):
            eventually(lambda: read() == "12", WAIT_SECONDS, "both stores to use the new key")
        assert "the-next-key" not in release.kubectl("logs", *release.pods("namespaces"))

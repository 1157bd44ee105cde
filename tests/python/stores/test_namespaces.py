"""Deleting a namespace, and changing the credential and options of its store."""

import pytest
from goosefs import WriteType

from stores.cluster import store_flags
from stores.s3 import ACCESS_KEY, SECRET_KEY

NEW_KEY = "ROTATED"
NEW_SECRETS = ("--secret", f"s3a.accessKeyId={NEW_KEY}", "--secret", f"s3a.secretKey={SECRET_KEY}")


def revoke(proxy, key):
    return proxy.refuse(where=lambda it: f"Credential={key}/" in it.headers["authorization"], code="InvalidAccessKeyId")


@pytest.fixture
def root_cluster(start_local, bucket, proxy):
    """A cluster whose root store is the bucket."""
    settings = dict(option.split("=", 1) for option in store_flags(proxy.endpoint)[1::2])
    return start_local(settings, arguments=["--root-ufs", f"s3://{bucket.name}/"])


def test_delete_refuses_while_files_exist_only_in_the_cache(cluster, fs, bucket):
    cluster.cli("fs", "mkdir", "/data/a/b")
    fs.write_file("/data/stored", b"0", write_type=WriteType.CacheThrough)
    for path in ["/data/one", "/data/a/b/two", "/elsewhere"]:
        fs.write_file(path, b"1", write_type=WriteType.MustCache)
    done = cluster.run("ns", "delete", "data")
    assert done.returncode == 1
    for words in ["2 files exist only in the cache", "goosefs fs persist /data", "--force"]:
        assert words in done.stderr

    cluster.cli("fs", "persist", "/data")
    cluster.cli("ns", "delete", "data")
    assert bucket.get("one") == bucket.get("a/b/two") == b"1"


def test_a_forced_delete_discards_a_pending_upload(start_cluster, bucket):
    cluster = start_cluster({"goosefs.master.persistence.initial.wait.time": "1h"})
    fs = cluster.client()
    fs.write_file("/data/f", b"1", write_type=WriteType.MustCache)
    assert "stays scheduled" in cluster.run("fs", "persist", "-t", "1ms", "/data/f").stderr
    assert "1 file exists only in the cache" in cluster.run("ns", "delete", "data").stderr
    cluster.cli("ns", "delete", "--force", "data")
    assert bucket.name not in cluster.cli("ns", "ls")
    assert bucket.keys() == []


# moto accepts any access key.
@pytest.mark.moto
@pytest.mark.parametrize(("fixture", "name", "path"), [("cluster", "data", "/data"), ("root_cluster", "/", "")])
def test_a_new_credential_is_in_use_when_update_returns(request, bucket, proxy, fixture, name, path):
    cluster = request.getfixturevalue(fixture)
    bucket.put_many({"before": b"1", "after": b"2"})
    assert cluster.cli("fs", "cat", f"{path}/before") == "1"
    revoked = revoke(proxy, ACCESS_KEY)
    cluster.cli("ns", "update", name, *NEW_SECRETS)
    revoked.requests.clear()
    assert cluster.cli("fs", "cat", f"{path}/after") == "2"
    assert revoked.requests == []


@pytest.mark.moto
def test_doctor_reports_a_revoked_credential(cluster, proxy):
    revoke(proxy, ACCESS_KEY)
    done = cluster.run("fsadmin", "doctor")
    assert done.returncode == 1
    for words in ["/data (s3://", "InvalidAccessKeyId", "ns update"]:
        assert words in done.stdout
    cluster.cli("ns", "update", "data", *NEW_SECRETS)
    cluster.cli("fsadmin", "doctor")


@pytest.mark.moto
def test_a_restart_applies_a_new_root_credential_but_not_a_revoked_one(root_cluster, bucket, proxy):
    revoke(proxy, ACCESS_KEY)
    for key in [NEW_KEY, ACCESS_KEY]:
        root_cluster.overrides["s3a.accessKeyId"] = key
        root_cluster.restart()
        bucket.put(key, b"data")
        assert root_cluster.cli("fs", "cat", f"/{key}") == "data"
    assert "the root store rejects the configured settings" in root_cluster.output()


def test_create_and_update_warn_about_an_option_without_effect(start_local, bucket, proxy):
    cluster = start_local()
    flags = [*store_flags(proxy.endpoint), "--attribute", "fs.s3a.impl=org.apache.hadoop.fs.s3a.S3AFileSystem"]
    for command in [("create", "data", f"s3://{bucket.name}/"), ("update", "data")]:
        done = cluster.run("ns", *command, *flags)
        assert done.returncode == 0, done.stderr
        assert done.stderr == "warning: the option fs.s3a.impl has no effect and can be removed\n"

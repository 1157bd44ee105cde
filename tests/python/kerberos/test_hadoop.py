"""Runs KerberosTest.java: logins in a Subject, proxy users and delegation tokens."""

import contextlib
import subprocess
from pathlib import Path

import pytest

from conftest import eventually
from hadoop import junit
from kerberos.settings import KERBEROS, master_settings
from security.clusters import SecuredCluster
from stores.hdfs import write_site_file

pytestmark = pytest.mark.full

RULE_CASES = Path(__file__).parents[3] / "crates/common/kerberos/src/rules/cases.txt"


@pytest.mark.parametrize(("java", "hadoop"), [(None, "hadoop"), (8, "hadoop-oldest"), (21, "hadoop-3.4")])
def test_the_jar(kerberized, kdc, java, hadoop, tmp_path):
    for principal in ["ann", "bob", "hive", "rm/first", "rm/second"]:
        kdc.keytab(principal)
    kdc.keytab("brief", "10s")
    cache = kdc.directory / "cache"
    actions = {
        "kinit": lambda principal, lifetime: kdc.kinit(principal, cache, lifetime),
        "await_expiry": lambda: eventually(lambda: kdc.has_expired(cache)),
        "pause_kdc": kdc.pause,
        "stop_kdc": kdc.close,
        "start_kdc": kdc.start,
        "kill": kerberized.kill,
        "start": kerberized.start,
        "restart": kerberized.restart,
    }
    properties = {"realm": kdc.directory, "rules": RULE_CASES, **junit.secured_properties(kerberized, tmp_path.name)}
    junit.run(["KerberosTest"], properties, actions, java=java, hadoop=hadoop)


@pytest.mark.parametrize("hadoop", ["hadoop-2.10", "hadoop-3.2"])
def test_tokens_on_old_releases(kerberized, kdc, hadoop, tmp_path):
    kdc.keytab("ann")
    properties = {"realm": kdc.directory, **junit.secured_properties(kerberized, tmp_path.name)}
    junit.run(["JobTokensTest"], properties, java=8, hadoop=hadoop)


def test_dtutil_writes_a_token_that_logs_in(kerberized, kdc, tmp_path, monkeypatch):
    properties = junit.secured_properties(kerberized, "dtutil")
    settings = {"hadoop.security.authentication": "kerberos", "goosefs.security.tls.ca.file": str(properties["ca"])}
    write_site_file(tmp_path / "core-site.xml", KERBEROS | settings)
    java = junit.command()
    java[-1] = f"{tmp_path}:{java[-1]}"
    tokens = tmp_path / "tokens"
    dtutil = ["org.apache.hadoop.security.token.DtUtilShell", "-keytab", kdc.keytab("ann"), "-principal", "ann"]
    subprocess.run([*java, *dtutil, "get", properties["uri"], tokens], check=True)
    monkeypatch.setenv("HADOOP_TOKEN_FILE_LOCATION", str(tokens))
    subprocess.run([*java, "org.apache.hadoop.fs.FsShell", "-mkdir", f"{properties['uri']}dtutil/new"], check=True)
    assert "ann" in kerberized.cli("fs", "ls", "/dtutil").split()


def test_a_stream_outlives_its_delegation_token(kdc, tmp_path):
    kdc.keytab("ann")
    settings = master_settings(kdc) | {"goosefs.security.delegation.token.renew.interval.ms": "20s"}
    with contextlib.closing(SecuredCluster(tmp_path, settings)) as cluster:
        properties = {"realm": kdc.directory, **junit.secured_properties(cluster.start(), "test")}

        def await_uploads(count):
            # Each open upload has a temporary file in the store.
            eventually(lambda: sum(path.is_file() for path in cluster.store.rglob("*")) == int(count), 120)

        junit.run(["TokenChangeTest"], properties, {"await_uploads": await_uploads})

"""DistCp on a MiniYARNCluster with Kerberos and gfs:// as the default file system. Its container has only a token."""

import contextlib
import os
import shutil
import socket
import subprocess
from pathlib import Path
from unittest import mock

import pytest

from bench import network
from kerberos.kdc import REALM, Kdc, unpacked
from kerberos.settings import KERBEROS, keytab_user
from spark.connectors import accelerated
from spark.gateway import HERE, QUICK_START
from stores.hdfs import write_site_file
from stores.jvm import classpath, jar
from stores.s3 import clean_environment

pytestmark = pytest.mark.full

PRINCIPAL = f"rm/localhost@{REALM}"


@pytest.fixture(scope="module")
def libraries():
    if os.geteuid() or not all(map(shutil.which, ["apt-get", "ip", "javac", "mvn"])):
        pytest.skip("needs root, apt-get, ip, a JDK and Maven")
    return [HERE, jar(), Path(classpath("yarn").split(":")[0]).with_name("*")]


@pytest.fixture(scope="module")
def kdc(libraries, tmp_path_factory):
    """A realm on a private network, because an application master listens on all addresses. Downloads come first."""
    unpacked()
    with (
        network.private(),
        contextlib.closing(Kdc(tmp_path_factory.mktemp("kdc"))) as kdc,
        mock.patch.dict(os.environ, kdc.environment),
    ):
        yield kdc


def write_site_files(directory, cluster, keytab, path, java_options):
    core = {
        "fs.defaultFS": f"gfs://{cluster.address}",
        "goosefs.security.tls.ca.file": str(cluster.authority / "ca.pem"),
        "hadoop.http.authentication.signature.secret.file": str(directory / "missing"),
        "hadoop.security.authentication": "kerberos",
        "hadoop.tmp.dir": str(directory / "hadoop"),
    }
    yarn = {
        "yarn.minicluster.fixed.ports": "true",
        "yarn.resourcemanager.hostname": "localhost",
        "yarn.resourcemanager.nodestore-rootdir.num-retries": "0",
        "yarn.resourcemanager.principal": PRINCIPAL,
        "yarn.resourcemanager.keytab": str(keytab),
        "yarn.nodemanager.principal": PRINCIPAL,
        "yarn.nodemanager.keytab": str(keytab),
        "yarn.nodemanager.disk-health-checker.max-disk-utilization-per-disk-percentage": "100",
        "yarn.nodemanager.env-whitelist": "JAVA_HOME,PATH",
    }
    mapreduce = {
        "mapreduce.framework.name": "yarn",
        "mapreduce.application.classpath": path,
        "mapreduce.am.max-attempts": "1",
        "mapreduce.client.completion.pollinterval": "200",
        "mapreduce.job.ubertask.enable": "true",
        "yarn.app.mapreduce.am.command-opts": " ".join(java_options),
        "yarn.app.mapreduce.am.staging-dir": "/jobs/staging",
    }
    write_site_file(directory / "core-site.xml", accelerated(cluster.address) | KERBEROS | core)
    write_site_file(directory / "yarn-site.xml", yarn)
    write_site_file(directory / "mapred-site.xml", mapreduce)


def run_distcp(cluster, kdc, libraries, directory, *arguments):
    hosts = directory / "hosts"
    hosts.write_text(f"127.0.0.1 localhost {socket.gethostname()}\n")
    options = [*QUICK_START, "-Xmx768m", "--add-opens=java.base/java.lang=ALL-UNNAMED", f"-Djdk.net.hosts.file={hosts}"]
    options.append(kdc.environment["JAVA_TOOL_OPTIONS"])
    path = ":".join(map(str, [directory, *libraries]))
    write_site_files(directory, cluster, kdc.keytab("rm/localhost"), path, options)
    java = Path(shutil.which("java")).resolve()
    command = [java, *options, f"-Djava.io.tmpdir={directory}", "-cp", path]
    command += [Path(__file__).with_name("DistCpOnYarn.java"), "ann", kdc.keytab("ann"), *arguments]
    environment = clean_environment() | {"JAVA_HOME": str(java.parents[1])}
    try:
        subprocess.run(command, cwd=directory, env=environment, check=True, timeout=600)
    finally:
        for log in directory.rglob("container_*/s*"):
            print(log, log.read_text(errors="replace")[-4000:])


def test_distcp_copies_new_files_and_changes_of_the_same_length(kerberized, kdc, libraries, tmp_path):
    kerberized.cli("fs", "mkdir", "/jobs")
    kerberized.cli("fs", "chmod", "777", "/jobs")
    ann = keytab_user(kerberized, kdc.keytab("ann"))
    ann.cli("fs", "mkdir", "/jobs/source", "/jobs/copy")
    # The outdated copy is the newest file, so only its checksum reveals the difference.
    for name, text in {"source/added": "added", "source/changed": "new", "copy/changed": "old"}.items():
        (tmp_path / "file").write_text(text)
        ann.cli("fs", "copyFromLocal", tmp_path / "file", f"/jobs/{name}")

    run_distcp(kerberized, kdc, libraries, tmp_path, "-update", "/jobs/source", "/jobs/copy")

    assert ann.cli("fs", "cat", "/jobs/copy/added") == "added"
    assert ann.cli("fs", "cat", "/jobs/copy/changed") == "new"
    assert "ann" in ann.cli("fs", "ls", "/jobs/copy/added").split()
    assert "delegation" in kerberized.cli("token", "ls")

"""Runs the commands of docs/operate/security.md. Each host is a directory."""

import contextlib
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from bench import network
from conftest import eventually
from launcher import ServerProcess
from security.clusters import KEY_FILE, SecuredGroup
from security.credentials import CA_FILE
from stores.s3 import clean_environment

PAGE = Path(__file__).parents[3] / "docs/operate/security.md"
REFERENCE = Path(__file__).parents[3] / "docs/reference/security.md"


def documented(heading, language="sh"):
    """Returns the first code block in this language below `heading`."""
    text = PAGE.read_text() + REFERENCE.read_text()
    return re.search(rf"^#+ {re.escape(heading)}\n.*?^```{language}\n(.*?)^```", text, re.M | re.S)[1]


class Host:
    def __init__(self, group, name):
        self.group, self.home = group, group.directory / "hosts" / name
        self.etc = self.home / "etc"
        self.etc.mkdir(parents=True)
        (self.home / "goosefs").symlink_to(shutil.which(group.binary))
        self.environment = clean_environment() | {"HOME": str(self.home), "PATH": f"{self.home}:{os.environ['PATH']}"}

    def run(self, script, *files):
        """Copies `files` to the host, and runs `script` there."""
        for file in files:
            shutil.copy(file, self.home)
        examples = {
            "sudo ": "",
            "-o goosefs ": "",
            "/etc/goosefs": self.etc,
            "m1:9200,m2:9200,m3:9200": self.group.masters,
        }
        for example, actual in examples.items():
            script = script.replace(example, str(actual))
        subprocess.run(["bash", "-ec", script], cwd=self.home, env=self.environment, check=True, timeout=180)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root for a private network, in which the relay's port is free")
def test_the_manual_secures_three_masters(tmp_path):
    with network.private(), contextlib.ExitStack() as stack:
        group = SecuredGroup(tmp_path, workers=2)
        stack.callback(group.stop)
        admin, ann = Host(group, "admin"), Host(group, "ann")
        admin.run(documented("1. Create the certificates"))
        ca = group.authority.directory = admin.home / "ca"
        hosts = {name: Host(group, name) for name in group.sites}
        for name, host in hosts.items():
            role, site = name[:-1], host.etc / "goosefs-site.properties"
            site.write_text(f"{KEY_FILE}={tmp_path}/secret.key\n" if role == "master" else "")
            host.run(documented("2. Configure the servers").replace("master", role), ca / "ca.pem", ca / f"{role}.pem")
            group.sites[name].environment["GOOSEFS_CONFIG_FILE"] = str(site)
            if role == "worker":
                subprocess.run(group.command(["formatWorker"], name), env=group.sites[name].environment, check=True)
        group.start()
        admin.run(documented("3. Connect as the administrator"))
        ann.run(documented("4. Connect as a user"), ca / "ca.pem", admin.home / "ann.token")

        admin.run(documented("Rotation"))
        leader = f"master{group.leader()}"
        shutil.copy(ca / "master.pem", hosts[leader].etc)
        eventually(lambda: "security settings reloaded" in group.log(leader), 60, "the reload")

        relay = ServerProcess(documented("Official clients").split(), tmp_path / "relay.log", env=ann.environment)
        stack.callback(relay.close)
        relay.wait_until(lambda: "relay listening" in relay.log.read_text())
        program = [sys.executable, "-c", documented("Official clients", "python")]
        output = subprocess.check_output(program, env=ann.environment, text=True, timeout=180)
        assert output.strip() == str(Path("/etc/hosts").read_bytes())


@pytest.mark.full
def test_a_cluster_runs_with_certificates_from_an_intermediate_openssl_ca(tmp_path):
    with contextlib.ExitStack() as stack:
        group = SecuredGroup(tmp_path, masters=1)
        stack.callback(group.stop)
        host = Host(group, "ca")
        new_ca = "openssl req -x509 -newkey rsa:2048 -noenc -addext keyUsage=keyCertSign"
        host.run(f"{new_ca} -subj /CN=root -keyout ca.key -out ca.pem")
        host.run(f"{new_ca} -subj /CN=issuer -keyout issuer.key -out issuer.pem -CA ca.pem -CAkey ca.key")
        for role in ["master", "worker", "user"]:
            host.run(documented("Your own CA").replace("master", role).replace("CN=user", "CN=admin"))
            host.run(f"cat issuer.pem >> {role}.crt")
        host.run("cat user.crt user.key > admin.pem")
        group.authority.directory = host.home
        for role in ["master", "worker"]:
            files = {"certificate": host.home / f"{role}.crt", "key": host.home / f"{role}.key"}
            group.sites[f"{role}0"].update({f"goosefs.security.tls.{role}.{key}.file": files[key] for key in files})
        group.configure({CA_FILE: host.home / "ca.pem"})
        group.start()
        group.run("fs", "copyFromLocal", PAGE, "/page")
        assert group.run("fs", "cat", "/page") == PAGE.read_text()

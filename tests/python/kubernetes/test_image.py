"""The archive of `./x image`, as umoci reads it."""

import json
import os
import re
import shutil
import ssl
import subprocess
import tarfile

import pytest

from kubernetes.rig import REPOSITORY, build_image

pytestmark = pytest.mark.full


def test_the_image_is_self_contained_and_matches_the_containerfile(rig, tmp_path):
    build_image("--tag", "example.test/team/goosefs:1", "--out", tmp_path / "an image.tar")
    with tarfile.open(tmp_path / "an image.tar") as archive:
        archive.extractall(tmp_path / "layout")
    rig.run("umoci", "unpack", "--image", f"{tmp_path}/layout:1", tmp_path / "bundle")
    process, rootfs = json.loads((tmp_path / "bundle/config.json").read_text())["process"], tmp_path / "bundle/rootfs"

    user = "{uid}:{gid}".format(**process["user"])
    assert user == "10001:10001"
    assert re.match(r"\d+\.\d+", rig.run("chroot", f"--userspec={user}", rootfs, *process["args"], "version"))
    assert len(ssl.create_default_context(cafile=rootfs / "etc/ssl/certs/ca-certificates.crt").get_ca_certs()) > 50
    lines = (REPOSITORY / "packaging/image/Containerfile").read_text().splitlines()
    (path,) = [variable for variable in process["env"] if variable.startswith("PATH=")]
    assert lines[-3:] == [f"ENV {path}", f"USER {user}", f"ENTRYPOINT {json.dumps(process['args'])}"]


def test_the_image_starts_if_the_host_has_a_library_outside_the_default_directories(rig, tmp_path, monkeypatch):
    listing = subprocess.check_output(["ldd", os.environ["GOOSEFS_BIN"]], text=True)
    shutil.copy(re.search(r"libgcc_s\.so\.1 => (.*) \(", listing)[1], tmp_path)
    monkeypatch.setenv("LD_LIBRARY_PATH", str(tmp_path))
    build_image("--rootfs", tmp_path / "root")
    assert re.match(r"\d+\.\d+", rig.run("chroot", tmp_path / "root", "/usr/bin/goosefs", "version"))


@pytest.mark.parametrize(
    "arguments", [["--tag", 'a"b:1'], ["--tag", "untagged"], ["--out"], ["--out", "."], ["-x"], ["--jar", "."]]
)
def test_a_bad_argument_is_named(arguments):
    done = subprocess.run([REPOSITORY / "x", "image", *arguments], capture_output=True, text=True)
    assert done.returncode == 1 and arguments[0] in done.stderr

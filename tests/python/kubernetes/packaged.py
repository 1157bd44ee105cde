"""The chart archive of `./x package`, and the image of its binary, JAR and wheel."""

import os
import subprocess
from pathlib import Path

from built_packages import built_packages
from kubernetes.rig import REPOSITORY, Rig

IMAGE = {"repository": "localhost/goosefs-packaged", "tag": "1"}
REFERENCE = "{repository}:{tag}".format(**IMAGE)


def load(rig: Rig, directory: Path) -> Path:
    """Loads the image into the node, and returns the chart archive."""
    packages = built_packages(directory)
    subprocess.run(["tar", "-xf", packages[".gz"], "-C", directory, "--strip-components=1"], check=True)
    archive = directory / "image.tar"
    clients = ["--jar", f"{directory}/share/goosefs/goosefs-hadoop.jar", "--wheel", str(packages[".whl"])]
    environment = os.environ | {"GOOSEFS_BIN": f"{directory}/bin/goosefs"}
    subprocess.run(
        [REPOSITORY / "x", "image", "--tag", REFERENCE, "--out", archive, *clients], env=environment, check=True
    )
    rig.script("load", archive)
    archive.unlink()
    return packages[".tgz"]

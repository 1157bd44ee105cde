"""Builds the standard registrar, the external-provisioner and csi-sanity on first use, from pinned Go modules."""

import functools
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import extras
from fuse import tools
from kubernetes.rig import Rig

HERE = Path(__file__).parent
MODULES = HERE / "csi_modules.txt"
# Only the tests of provisioning pay for this long build.
PROVISIONER_MODULE = HERE / "csi_provisioner.txt"


def values(rig: Rig) -> dict[str, object]:
    """Loads the registrar's image, and returns the chart's `csi` values for the rig."""
    return {"registrar": {"image": image(rig, "csi-node-driver-registrar")}}


@functools.cache
def image(rig: Rig, name: str) -> str:
    """Loads an image that runs a program, and returns its reference."""
    with tempfile.TemporaryDirectory() as rootfs:
        os.chmod(rootfs, 0o755)
        shutil.copy(program(name), rootfs)
        return rig.image(name, Path(rootfs), f"/{name}")


def program(name: str) -> Path:
    """Returns the path of a statically linked program."""
    go = Path(tools.program("go"))
    pins = PROVISIONER_MODULE if name == "csi-provisioner" else MODULES
    return extras.once(pins, lambda directory: _build(go, pins, directory)) / name


def _build(go: Path, pins: Path, directory: Path) -> None:
    with tempfile.TemporaryDirectory() as work:
        environment = {name: value for name, value in os.environ.items() if name != "GOROOT"}
        environment |= {"GOPATH": work, "GOCACHE": f"{work}/cache", "GOTOOLCHAIN": "local", "CGO_ENABLED": "0"}
        environment["GOFLAGS"] = "-modcacherw -buildvcs=false"
        for module, name in map(str.split, pins.read_text().splitlines()):
            downloaded = subprocess.check_output([go, "mod", "download", "-json", module], cwd=work, env=environment)
            # `go install` refuses a module with `replace` lines, so each one is built inside a copy.
            source = shutil.copytree(json.loads(downloaded)["Dir"], Path(work, name), copy_function=shutil.copyfile)
            flags = ["-mod=mod", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w", f"-o={directory / name}"]
            subprocess.run([go, "build", *flags, f"./cmd/{name}"], cwd=source, env=environment, check=True)


if __name__ == "__main__":
    print(program(sys.argv[1]))

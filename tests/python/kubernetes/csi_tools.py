"""Builds the standard registrar and csi-sanity on first use, from the Go modules in csi_modules.txt."""

import functools
import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import extras
from fuse import tools
from kubernetes.rig import Rig

HERE = Path(__file__).parent
MODULES = HERE / "csi_modules.txt"


def values(rig: Rig) -> dict[str, object]:
    """Loads the registrar's image, and returns the chart's `csi` values for the rig."""
    return {"registrar": {"image": _registrar_image(rig)}, "mounts": {"resources": {"requests": {"cpu": "10m"}}}}


@functools.cache
def _registrar_image(rig: Rig) -> str:
    with tempfile.TemporaryDirectory() as rootfs:
        shutil.copy(program("csi-node-driver-registrar"), f"{rootfs}/registrar")
        return rig.image("registrar", Path(rootfs), "/registrar")


def program(name: str) -> Path:
    """Returns the path of a statically linked program."""
    go = tools.conda(HERE.parent / "s3/sdks/programs.txt") / "go"
    return extras.once(MODULES, lambda directory: _build(go, directory)) / name


def _build(go: Path, directory: Path) -> None:
    with tempfile.TemporaryDirectory() as work:
        environment = {name: value for name, value in os.environ.items() if name != "GOROOT"}
        environment |= {"GOPATH": work, "GOCACHE": f"{work}/cache", "GOTOOLCHAIN": "local", "CGO_ENABLED": "0"}
        environment["GOFLAGS"] = "-modcacherw -buildvcs=false"
        for module, name in map(str.split, MODULES.read_text().splitlines()):
            downloaded = subprocess.check_output([go, "mod", "download", "-json", module], cwd=work, env=environment)
            # `go install` refuses a module with `replace` lines, so each one is built inside a copy.
            source = shutil.copytree(json.loads(downloaded)["Dir"], Path(work, name), copy_function=shutil.copyfile)
            flags = ["-mod=mod", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w", f"-o={directory / name}"]
            subprocess.run([go, "build", *flags, f"./cmd/{name}"], cwd=source, env=environment, check=True)

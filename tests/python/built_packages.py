"""The output of `./x package`."""

import os
import subprocess
from pathlib import Path

from prerequisites import prepare

CHECKOUT = Path(__file__).parents[2]
TARGET = CHECKOUT / os.environ.get("CARGO_TARGET_DIR", "target")


def built_packages(out: Path) -> dict[str, Path]:
    """Maps the suffix of each package to its path. The key of the binary's wheel is "bin".

    $GOOSEFS_TEST_PACKAGES names the output directory of `./x package`. Without it, the binary under test is packaged.
    """
    if directory := os.environ.get("GOOSEFS_TEST_PACKAGES"):
        paths = list((CHECKOUT / directory).glob("goosefs[-_]*"))
        assert len({_kind(path) for path in paths}) == len(paths) > 0, f"{directory} must hold one version's packages"
        return {_kind(path): path for path in paths}
    command = [str(TARGET / "debug/xtask"), "package", "--out", str(out)]
    command += ["--binary", prepare("static-binary"), "--wheel", prepare("wheel")]
    printed = subprocess.check_output(command, cwd=CHECKOUT, text=True, umask=0o077)
    return {_kind(path): path for path in map(Path, printed.splitlines())}


def _kind(package: Path) -> str:
    return "bin" if package.name.startswith("goosefs_bin-") else package.suffix

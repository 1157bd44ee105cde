"""Builds the Hadoop client's JAR, resolves Java class paths, and installs older JDKs. The results are cached."""

import functools
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import extras

BUILD = Path(__file__).parents[3] / "hadoop/build"
OLDER_JDKS = {8: "8.0.472", 17: "17.0.18", 21: "21.0.10"}


def jar() -> Path:
    """Returns a JAR with the library in $GOOSEFS_JNI_LIB, or else the one beside $GOOSEFS_BIN."""
    library = os.environ.get("GOOSEFS_JNI_LIB") or Path(os.environ["GOOSEFS_BIN"]).with_name("libgoosefs_hadoop.so")
    return Path(build("jar", str(library)))


def classpath(*names: str) -> str:
    """Returns the class path of these profiles in hadoop/pom.xml."""
    return build("classpath", *names)


def java_of(release: int | None) -> str:
    """Returns the `java` of an older JDK, which it installs from conda-forge at the first use. None is the default."""
    if release is None:
        return "java"
    version = OLDER_JDKS[release]
    prefix = Path(sys.prefix, "extras", f"openjdk-{version}")
    with extras.locked(prefix):
        if not (prefix / "complete").exists():
            installer = next(filter(shutil.which, ["micromamba", "mamba", "conda"]), "")
            if not installer:
                pytest.skip(f"needs micromamba to install OpenJDK {version}")
            shutil.rmtree(prefix, ignore_errors=True)
            flags = ["--yes", "--quiet", "--override-channels", "--channel=conda-forge"]
            subprocess.run([installer, "create", *flags, "--prefix", prefix, f"openjdk={version}"], check=True)
            (prefix / "complete").touch()
    return str(prefix / "bin/java")


@functools.cache
def build(*arguments: str) -> str:
    return subprocess.check_output([BUILD, *arguments], text=True).strip()

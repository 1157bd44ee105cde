"""Builds the Hadoop client's JAR, resolves Java class paths, and installs older JDKs. The results are cached."""

import functools
import os
import subprocess
from pathlib import Path

import extras
from fuse import tools

BUILD = Path(__file__).parents[3] / "hadoop/build"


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
    return str(tools.conda(extras.HERE / f"requirements/jdk-{release}.txt") / "java")


@functools.cache
def build(*arguments: str) -> str:
    return subprocess.check_output([BUILD, *arguments], text=True).strip()

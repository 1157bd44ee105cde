"""Builds the Hadoop client's JAR and resolves Java class paths. `hadoop/build` caches the results."""

import functools
import os
import subprocess
from pathlib import Path

BUILD = Path(__file__).parents[3] / "hadoop/build"


def jar() -> Path:
    """Returns a JAR with the library in $GOOSEFS_JNI_LIB, or else the one beside $GOOSEFS_BIN."""
    library = os.environ.get("GOOSEFS_JNI_LIB") or Path(os.environ["GOOSEFS_BIN"]).with_name("libgoosefs_hadoop.so")
    return Path(build("jar", str(library)))


def classpath(*names: str) -> str:
    """Returns the class path of these profiles in hadoop/pom.xml."""
    return build("classpath", *names)


@functools.cache
def build(*arguments: str) -> str:
    return subprocess.check_output([BUILD, *arguments], text=True).strip()

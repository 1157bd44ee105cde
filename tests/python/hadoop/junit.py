"""Runs the JUnit tests in hadoop/src/test against the JAR, by default with no connector on the class path."""

import re
import shutil
import subprocess

import pytest

from stores.jvm import build, classpath, jar, java_of
from stores.s3 import clean_environment

PACKAGE = "com.qcloud.cos.goosefs.hadoop"
JUPITER = ["org.junit.platform.console.ConsoleLauncher", "execute", "--disable-banner", "--disable-ansi-colors"]


def command(java=None, hadoop="hadoop", libraries=()):
    if not (shutil.which("javac") and shutil.which("mvn")):
        pytest.skip("needs a JDK and Maven")
    path = f"{jar()}:{build('classes', 'test')}:{classpath(hadoop, 'test', *libraries)}"
    return [java_of(java), "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", "-Xcheck:jni", "-cp", path]


def run(classes, properties, actions=None, **runtime):
    """Fails unless the test classes pass. They call the functions in `actions` through `Fixture.perform`."""
    arguments = [*command(**runtime), *(f"-Dtest.{name}={value}" for name, value in properties.items())]
    if "contracts" in runtime.get("libraries", ()):
        arguments += [*JUPITER, *(f"--select-class={PACKAGE}.{name}" for name in classes)]
    else:
        arguments += ["org.junit.runner.JUnitCore", *(f"{PACKAGE}.{name}" for name in classes)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    output = ""
    with subprocess.Popen(arguments, env=clean_environment(), errors="replace", **pipes) as process:
        try:
            for line in process.stdout:
                output += line
                if line.startswith("perform "):
                    _, action, *operands = line.split()
                    actions[action](*operands)
                    print("done", file=process.stdin, flush=True)
            process.wait()
        finally:
            process.kill()
            print(output)
    assert process.returncode == 0
    assert re.search(r"^OK \([1-9]|^\[ +[1-9]\d* tests successful", output, re.MULTILINE)
    assert f"{PACKAGE}.Native." not in "".join(re.findall(r"WARNING in native method.*\n.*", output))


def secured_properties(cluster, directory):
    """Creates a directory that every user may write to, and returns the properties of `SecuredFixture`."""
    cluster.cli("fs", "mkdir", f"/{directory}")
    cluster.cli("fs", "chmod", "777", f"/{directory}")
    files = {"store": cluster.store, "ca": cluster.authority / "ca.pem"}
    return {"uri": f"gfs://{cluster.address}/", "directory": f"/{directory}", **files}

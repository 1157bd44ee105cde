"""A JVM with Hadoop and the GooseFS JAR, driven through Py4J so that many tests share one start-up."""

import contextlib
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from py4j.java_gateway import GatewayParameters, JavaGateway, find_jar_path

import extras
from spark.connectors import PACKAGE
from stores.jvm import classpath, jar, java_of
from stores.s3 import clean_environment

HERE = Path(__file__).parent
QUICK_START = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
CALL_SECONDS = 180


class Py4jServer:
    """Runs `command`, which starts Py4J's `GatewayServer`. `java` is the root of the Java packages."""

    def __init__(self, command: list[str], directory: Path, environment: Mapping[str, str]) -> None:
        command = [*command, "--die-on-broken-pipe", "--enable-auth", "0"]
        self._log = directory / "jvm.log"
        with open(self._log, "wb") as log:
            self.process = subprocess.Popen(
                command, cwd=directory, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log
            )
        assert self.process.stdout
        port, token = (self.process.stdout.readline().decode().strip() for _ in range(2))
        assert port.isdigit(), f"the JVM did not start: {port}\n{self.log()}"
        parameters = GatewayParameters(port=int(port), auth_token=token, read_timeout=CALL_SECONDS)
        self.gateway = JavaGateway(gateway_parameters=parameters)
        self.java = self.gateway.jvm

    def log(self) -> str:
        return self._log.read_text(errors="replace")

    def close(self) -> None:
        self.gateway.close()
        self.process.kill()
        self.process.communicate()


class Jvm(Py4jServer):
    """The JVM finds its site file in `directory`."""

    def __init__(
        self,
        directory: Path,
        schemes: Iterable[str],
        options: Iterable[str] = QUICK_START,
        own_jar: Path | None = None,
        hadoop: str = "hadoop",
        java: int | None = None,
    ) -> None:
        self.site_file = directory / "goosefs-site.properties"
        self.site_file.touch()
        libraries, api = classpath(hadoop, *schemes), classpath("hadoop")
        source = HERE / "Reads.java"
        javac = ["javac", "--release=17", "-cp", api]  # Older Hadoop releases run on Java 17.
        reads = extras.once(source, lambda out: subprocess.check_call([*javac, "-d", out, source]))
        path = f"{HERE}:{reads}:{own_jar or jar()}:{libraries}:{find_jar_path()}"
        command = [java_of(java), *options, "-cp", path, "py4j.GatewayServer"]
        environment = clean_environment() | {"GOOSEFS_CONF_DIR": str(directory)}
        super().__init__(command, directory, environment)
        self._scratch = {"hadoop.tmp.dir": directory, "fs.cosn.tmp.dir": directory}

    def configuration(self, settings: Mapping[str, object]) -> Any:
        configuration = self.java.org.apache.hadoop.conf.Configuration()
        for key, value in {**self._scratch, **settings}.items():
            configuration.set(key, str(value))
        return configuration

    def warnings(self) -> list[str]:
        """Returns the warnings and errors that the GooseFS client has logged."""
        return [line for line in self.log().splitlines() if line.startswith((f"WARN {PACKAGE}", f"ERROR {PACKAGE}"))]


class Job:
    """A job's view of one store. `fs` is a new instance of Hadoop's `FileSystem`."""

    def __init__(self, jvm: Jvm, uri: str, settings: Mapping[str, object]) -> None:
        self.java = jvm.java
        self.uri = uri
        self.configuration = jvm.configuration(settings)
        self._path = self.java.org.apache.hadoop.fs.Path
        self.fs = self.java.org.apache.hadoop.fs.FileSystem.newInstance(self.path("").toUri(), self.configuration)

    def path(self, key: str) -> Any:
        return self._path(f"{self.uri}/{key}")

    def open(self, key: str) -> contextlib.AbstractContextManager[Any]:
        return contextlib.closing(self.fs.open(self.path(key)))

    def read(self, key: str) -> bytes:
        with self.open(key) as stream:
            return bytes(stream.readAllBytes())

    def write(self, key: str, data: bytes, overwrite: bool = True) -> None:
        with contextlib.closing(self.fs.create(self.path(key), overwrite)) as stream:
            stream.write(data)

    def close(self) -> None:
        self.fs.close()


def drain(remote_iterator: Any) -> Iterator[Any]:
    while remote_iterator.hasNext():
        yield remote_iterator.next()


@contextlib.contextmanager
def counting(java: Any) -> Iterator[dict[str, int]]:
    """Yields a dictionary that afterwards holds the `cached`, `fetched` and `fallback` bytes read in the block."""

    def totals() -> dict[str, int]:
        statistics = java.org.apache.hadoop.fs.FileSystem.getGlobalStorageStatistics().get("goosefs")
        sources = ("cached", "fetched", "fallback")
        return {source: statistics.getLong(f"goosefs_bytes_{source}") if statistics else 0 for source in sources}

    before = totals()
    counted: dict[str, int] = {}
    yield counted
    counted.update({source: total - before[source] for source, total in totals().items()})

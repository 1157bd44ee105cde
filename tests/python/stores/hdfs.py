"""A real HDFS cluster on loopback, in one JVM, with Hadoop's own client to check its contents."""

import subprocess
from collections.abc import Iterable, Mapping
from pathlib import Path
from xml.sax.saxutils import escape

from stores import jvm

HERE = Path(__file__).parent
SETTINGS = {
    "dfs.namenode.fs-limits.min-block-size": "0",
    "dfs.heartbeat.interval": "1s",
    "dfs.ha.tail-edits.period": "1s",
    # The NameNode would take the busy DataNode of a small cluster for overloaded.
    "dfs.namenode.redundancy.considerLoad": "false",
}


class MiniDfs:
    """A context manager that runs a MiniDFSCluster. The current user is its superuser.

    With several NameNodes, the first is active, and `uri` names a nameservice that `conf_directory` defines.
    `settings` go to both the servers and `conf_directory`. Paths are absolute HDFS paths without tabs or newlines.
    """

    def __init__(
        self,
        directory: Path,
        datanodes: int = 1,
        namenodes: int = 1,
        settings: Mapping[str, str] | None = None,
        java_options: Iterable[str] = ("-XX:TieredStopAtLevel=1",),
    ) -> None:
        self.directory = directory
        self.conf_directory = directory / "conf"
        self.uri = ""
        self.java_options = list(java_options)
        self._counts = [str(datanodes), str(namenodes)]
        self._settings = SETTINGS | {"dfs.replication": str(min(datanodes, 3))} | dict(settings or {})

    def __enter__(self) -> "MiniDfs":
        self.conf_directory.mkdir(parents=True)
        write_site_file(self.conf_directory / "core-site.xml", self._settings)
        command: list[str | Path] = ["java", "-Xmx1g", "-XX:+UseSerialGC", "-Dfile.encoding=UTF-8", *self.java_options]
        command += [f"-Dlog4j.configuration={(HERE.parent / 'spark/log4j.properties').as_uri()}"]
        command += ["-cp", jvm.classpath("hadoop", "minicluster"), HERE / "MiniDfs.java"]
        command += [self.directory / "data", self.conf_directory, *self._counts]
        with open(self.directory / "output.log", "ab") as log:
            self.process = subprocess.Popen(
                command, cwd=self.directory, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, encoding="utf-8"
            )
        try:
            [self.uri] = self._receive()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.communicate()

    def write(self, path: str, content: bytes) -> None:
        self._call("write", path, self._staged(content))

    def read(self, path: str) -> bytes:
        local = self._staged(b"")
        self._call("read", path, local)
        return local.read_bytes()

    def append(self, path: str, content: bytes, flush: bool = True) -> None:
        """Appends to a new or existing file, and calls hflush. The file stays open until `close_file`."""
        self._call("append", path, self._staged(content), flush)

    def close_file(self, path: str) -> None:
        self._call("close", path)

    def names(self, path: str) -> list[str]:
        """Lists a directory. The names of subdirectories end with a slash."""
        return sorted(filter(None, self._call("list", path)))

    def attributes(self, path: str) -> tuple[str, str, int]:
        """Returns the owner, group and mode."""
        owner, group, mode = self._call("stat", path)
        return owner, group, int(mode, 8)

    def set_attributes(self, path: str, owner: str, group: str, mode: int) -> None:
        self._call("chown", path, owner, group, f"{mode:o}")

    def mkdir(self, path: str) -> None:
        self._call("mkdir", path)

    def delete(self, path: str) -> None:
        self._call("delete", path)

    def stop_namenode(self, index: int) -> None:
        self._call("stop-namenode", index)

    def activate(self, index: int) -> None:
        self._call("activate", index)

    def make_observer(self, index: int) -> None:
        self._call("observe", index)

    def stop_datanode(self, index: int) -> None:
        """Stops a DataNode. The NameNode keeps choosing it until its heartbeat expires."""
        self._call("stop-datanode", index)

    def transfers(self) -> int:
        """Counts the DataNodes' threads that serve a data connection."""
        return int(*self._call("transfers", "/"))

    def replication(self, path: str) -> int:
        return int(*self._call("replication", path))

    def _staged(self, content: bytes) -> Path:
        local = self.directory / "transfer"
        local.write_bytes(content)
        return local

    def _call(self, *words: object) -> list[str]:
        print(*words, sep="\t", file=self.process.stdin, flush=True)
        return self._receive()

    def _receive(self) -> list[str]:
        assert self.process.stdout
        status, *values = self.process.stdout.readline().removesuffix("\n").split("\t")
        if status != "ok":
            log = (self.directory / "output.log").read_text(errors="replace")
            raise OSError(f"MiniDFSCluster failed: {values or log[-4000:]}")
        return values


def write_site_file(path: Path, settings: Mapping[str, str]) -> None:
    """Writes a Hadoop configuration file."""
    rows = [f"<property><name>{key}</name><value>{escape(value)}</value></property>" for key, value in settings.items()]
    path.write_text("\n".join(["<configuration>", *rows, "</configuration>"]))

"""A Spark driver of either major version, driven through Py4J because one process cannot import two PySparks."""

import contextlib
import importlib.util
import json
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from py4j.java_gateway import GatewayParameters, JavaGateway

import extras
from spark.gateway import QUICK_START
from spark.session import LOG_SETTINGS, _configures_hadoop
from stores.jvm import classpath, jar
from stores.s3 import clean_environment

# Profiles of hadoop/pom.xml.
LIBRARIES = {"spark3": ("spark3-s3a", "spark3-tables"), "spark4": ("s3a", "spark-cloud", "spark4-tables")}
# The tables have a few rows, so more partitions and generated code only cost time.
SMALL_JOBS = {
    "spark.databricks.delta.snapshotPartitions": "1",
    "spark.sql.codegen.wholeStage": "false",
    "spark.sql.shuffle.partitions": "1",
    "spark.sql.sources.parallelPartitionDiscovery.parallelism": "1",
    "spark.ui.enabled": "false",
}


class Driver:
    """A JVM started by `spark-submit`. It runs one application after another."""

    def __init__(self, directory: Path, version: str) -> None:
        home = _install(version)
        (directory / "log4j2.properties").write_text(LOG_SETTINGS)
        (directory / "goosefs-site.properties").touch()
        environment = {name: value for name, value in clean_environment().items() if not _configures_hadoop(name)} | {
            "GOOSEFS_CONF_DIR": str(directory),
            "SPARK_CONF_DIR": str(directory),
            "SPARK_DIST_CLASSPATH": f"{jar()}:{classpath(*LIBRARIES[version])}",
            "SPARK_HOME": str(home),
            "SPARK_LOCAL_IP": "127.0.0.1",
        }
        command = [
            *(home / "bin/spark-submit", "--master", "local[2]", "--conf", f"spark.hadoop.hadoop.tmp.dir={directory}"),
            *("--driver-java-options", " ".join([*QUICK_START, f"-Djava.io.tmpdir={directory}"])),
            *("--class", "py4j.GatewayServer", "spark-internal", "--die-on-broken-pipe", "--enable-auth", "0"),
        ]
        self._log = directory / "jvm.log"
        with open(self._log, "wb") as log:
            self.process = subprocess.Popen(
                command, cwd=directory, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log
            )
        assert self.process.stdout
        port, token = (self.process.stdout.readline().decode().strip() for _ in range(2))
        assert port.isdigit(), f"the JVM did not start: {port}\n{self.log()}"
        self.gateway = JavaGateway(
            gateway_parameters=GatewayParameters(port=int(port), auth_token=token, read_timeout=600)
        )
        self.java = self.gateway.jvm

    def log(self) -> str:
        return self._log.read_text(errors="replace")

    def close(self) -> None:
        self.gateway.close()
        self.process.kill()
        self.process.communicate()

    @contextlib.contextmanager
    def application(self, settings: Mapping[str, str]) -> Iterator["Application"]:
        """Runs a SparkContext that has `settings` in place of spark-defaults.conf."""
        builder = self.java.org.apache.spark.sql.SparkSession.builder()
        for key, value in {**SMALL_JOBS, **settings}.items():
            builder.config(key, value)
        try:
            with contextlib.closing(builder.getOrCreate()) as session:
                yield Application(self.gateway, session)
        finally:
            # Both caches would carry this application's settings into the next.
            self.java.org.apache.spark.sql.delta.DeltaLog.clearCache()
            self.java.org.apache.hadoop.fs.FileSystem.closeAll()


class Application:
    """`session` is the Java `SparkSession`."""

    def __init__(self, gateway: Any, session: Any) -> None:
        self._gateway = gateway
        self.java = gateway.jvm
        self.session = session

    def sql(self, statement: str) -> list[tuple[Any, ...]]:
        """Runs a statement, and returns its rows in sorted order."""
        return sorted(tuple(json.loads(row.json()).values()) for row in self.session.sql(statement).collectAsList())

    def write(self, query: str, mode: str, path: str, partition_column: str) -> None:
        """Saves the result of a query as Parquet files."""
        columns = self._gateway.new_array(self.java.String, 1)
        columns[0] = partition_column
        self.session.sql(query).write().mode(mode).partitionBy(columns).parquet(path)


def _install(version: str) -> Path:
    """Installs PySpark for its scripts and JARs, and returns its SPARK_HOME."""
    if version == "spark3":
        return next(extras.environment("spark3").parent.glob("lib/*/site-packages/pyspark"))
    extras.install("spark")
    package = importlib.util.find_spec("pyspark")
    assert package and package.origin
    return Path(package.origin).parent

"""A Spark driver of any tested release, driven through Py4J because one process cannot import two PySparks."""

import contextlib
import importlib.util
import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import extras
from spark.gateway import QUICK_START, Py4jServer
from spark.session import spark_environment
from stores.jvm import java_of

# Each release's profiles of hadoop/pom.xml. "spark" is the latest release, and "spark41" the latest that has Iceberg.
LIBRARIES = {
    "spark3": ("spark3-s3a", "spark3-tables"),
    "spark41": ("spark41-s3a", "spark41-tables"),
    "spark": ("s3a", "spark-cloud", "spark-delta"),
}
OLDER_JAVA = {"spark3": 17, "spark41": 21}
# The tables have a few rows, so more partitions and generated code only cost time.
SMALL_JOBS = {
    "spark.databricks.delta.snapshotPartitions": "1",
    "spark.sql.codegen.wholeStage": "false",
    "spark.sql.shuffle.partitions": "1",
    "spark.sql.sources.parallelPartitionDiscovery.parallelism": "1",
    "spark.ui.enabled": "false",
}


class Driver(Py4jServer):
    """A JVM started by `spark-submit`. It runs one application after another."""

    def __init__(self, directory: Path, version: str) -> None:
        home = _install(version)
        command = [
            *(f"{home}/bin/spark-submit", "--master", "local[2]"),
            *("--conf", f"spark.hadoop.hadoop.tmp.dir={directory}"),
            *("--driver-java-options", " ".join([*QUICK_START, f"-Djava.io.tmpdir={directory}"])),
            *("--class", "py4j.GatewayServer", "spark-internal"),
        ]
        environment = spark_environment(directory, *LIBRARIES[version]) | {"SPARK_HOME": str(home)}
        if version in OLDER_JAVA:
            environment["JAVA_HOME"] = str(Path(java_of(OLDER_JAVA[version])).resolve().parents[1])
        super().__init__(command, directory, environment)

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
            self.clear_caches()

    def clear_caches(self) -> None:
        """Drops Delta's logs and Hadoop's file systems, which keep the settings that they were created with."""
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
        """Saves the result of a query in the format of `spark.sql.sources.default`, which is Parquet unless set."""
        columns = self._gateway.new_array(self.java.String, 1)
        columns[0] = partition_column
        self.session.sql(query).write().mode(mode).partitionBy(columns).save(path)


def _install(version: str) -> Path:
    """Installs PySpark for its scripts and JARs, and returns its SPARK_HOME."""
    if version != "spark":
        return next(extras.environment(version).parent.glob("lib/*/site-packages/pyspark"))
    extras.install("spark")
    package = importlib.util.find_spec("pyspark")
    assert package and package.origin
    return Path(package.origin).parent

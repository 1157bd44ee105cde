"""A local Spark session with both connectors and the GooseFS JAR."""

import contextlib
import os
import signal
import sys
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any
from unittest import mock

from py4j import java_gateway, protocol

import extras
from stores.jvm import classpath, jar
from stores.s3 import clean_environment

LOG_SETTINGS = """
rootLogger.level=error
rootLogger.appenderRef.stderr.ref=stderr
appender.stderr.type=Console
appender.stderr.name=stderr
appender.stderr.target=SYSTEM_ERR
"""


@contextlib.contextmanager
def spark_session(directory: Path, settings: Mapping[str, str], java_options: Iterable[str] = ()) -> Iterator[Any]:
    """Runs Spark in a new JVM that keeps its files in `directory`."""
    extras.install("spark")
    from pyspark import SparkContext
    from pyspark.sql import SparkSession

    assert SparkContext._gateway is None, "PySpark allows one JVM per process, and another session is still open"
    environment = spark_environment(directory, "cosn", "s3a", "spark-cloud")
    if settings.get("spark.master", "").startswith("local-cluster"):
        environment |= {"SPARK_HOME": str(_own_home(directory)), "SPARK_SCALA_VERSION": "2.13"}
    options = [*java_options, f"-Dderby.system.home={directory}", f"-Djava.io.tmpdir={directory}"]
    defaults = {
        "spark.master": "local[2]",
        "spark.driver.memory": "2g",
        "spark.driver.extraJavaOptions": " ".join(options),
        "spark.executor.extraJavaOptions": " ".join(options),
        "spark.hadoop.fs.cosn.tmp.dir": str(directory),
        # With spark-hadoop-cloud on its class path, Spark would choose the magic committer.
        "spark.hadoop.fs.s3a.committer.name": "file",
        "spark.hadoop.hadoop.tmp.dir": str(directory),
        "spark.sql.shuffle.partitions": "2",
        "spark.sql.warehouse.dir": str(directory / "warehouse"),
        "spark.ui.enabled": "false",
        "spark.ui.showConsoleProgress": "false",
    }
    on_interrupt = signal.getsignal(signal.SIGINT)
    with mock.patch.dict(os.environ, environment, clear=True):
        spark = SparkSession.builder.config(map={**defaults, **settings}).getOrCreate()
    signal.signal(signal.SIGINT, on_interrupt)  # PySpark installs its own handler.
    try:
        yield spark
        spark.stop()
    finally:
        # PySpark would keep the JVM, with its old options, for the next session.
        _end_jvm(SparkContext)


def spark_environment(directory: Path, *libraries: str) -> dict[str, str]:
    """Writes configuration files to `directory`, and returns Spark's variables. `libraries` are Maven profiles."""
    (directory / "log4j2.properties").write_text(LOG_SETTINGS)
    (directory / "goosefs-site.properties").touch()
    return {name: value for name, value in clean_environment().items() if not _configures_hadoop(name)} | {
        "GOOSEFS_CONF_DIR": str(directory),
        "PYSPARK_PYTHON": sys.executable,
        "SPARK_CONF_DIR": str(directory),
        "SPARK_DIST_CLASSPATH": f"{jar()}:{classpath(*libraries)}",
        "SPARK_LOCAL_IP": "127.0.0.1",
    }


def configure(spark: Any, settings: Mapping[str, str], uri: str) -> None:
    """Changes Hadoop's configuration, and replaces the cached file system of `uri`."""
    hadoop, configuration = spark._jvm.org.apache.hadoop, spark._jsc.hadoopConfiguration()
    hadoop.fs.FileSystem.closeAll()
    for key, value in settings.items():
        configuration.set(key, value)
    # The Hive client and existing relations hold copies of the old configuration, but share Hadoop's cache.
    hadoop.fs.Path(f"{uri}/").getFileSystem(configuration)


def _own_home(directory: Path) -> Path:
    """Returns a Spark installation in `directory`. A local cluster writes its executors' files there."""
    import pyspark

    home = directory / "spark"
    home.mkdir()
    (home / "RELEASE").touch()
    for name in ("bin", "jars", "python"):
        (home / name).symlink_to(Path(pyspark.__file__).with_name(name))
    return home


def _configures_hadoop(variable: str) -> bool:
    return variable.startswith(("HADOOP_", "HIVE_", "PYSPARK_", "SPARK_", "YARN_"))


def _end_jvm(context_class: Any) -> None:
    gateway = context_class._gateway
    context_class._gateway = context_class._jvm = None
    gateway.close()
    gateway.proc.kill()
    gateway.proc.wait()
    # Each session converts the exceptions of every gateway in the process, which fails for other JVMs.
    java_gateway.get_return_value = protocol.get_return_value

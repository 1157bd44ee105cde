"""Hive's standalone metastore and Iceberg's REST server, on loopback, with their tables in a bucket."""

import contextlib
import socket
from collections.abc import Iterator, Mapping
from pathlib import Path

from conftest import free_ports
from launcher import ServerProcess
from spark.connectors import connector_settings
from spark.gateway import QUICK_START
from stores.jvm import classpath
from stores.s3 import Bucket, clean_environment

HIVE = "org.apache.hadoop.hive.metastore"
METASTORE_SETTINGS = {
    "datanucleus.schema.autoCreateAll": "true",
    "javax.jdo.option.ConnectionURL": "jdbc:derby:memory:metastore;create=true",
    "metastore.schema.verification": "false",
    "metastore.thrift.bind.host": "127.0.0.1",
    # The defaults need classes of Hive's query engine.
    "metastore.expression.proxy": f"{HIVE}.DefaultPartitionExpressionProxy",
    "metastore.task.threads.always": f"{HIVE}.events.EventCleanerTask",
}


@contextlib.contextmanager
def metastore(directory: Path, bucket: Bucket, core_site: Mapping[str, str] | None = None) -> Iterator[str]:
    """Yields the metastore's address."""
    (port,) = free_ports(1)
    settings = METASTORE_SETTINGS | {"metastore.warehouse.dir": f"s3a://{bucket.name}/hive"}
    _write_settings(directory / "metastore-site.xml", settings)
    with _java(directory, bucket, "metastore", [f"{HIVE}.HiveMetaStore", "-p", str(port)], core_site) as server:
        server.wait_until(lambda: _is_listening(port))
        yield f"thrift://127.0.0.1:{port}"


@contextlib.contextmanager
def rest_catalog(directory: Path, bucket: Bucket) -> Iterator[str]:
    """Yields the catalog's address."""
    (port,) = free_ports(1)
    arguments = [str(Path(__file__).with_name("RestServer.java")), str(port), f"s3a://{bucket.name}/iceberg"]
    with _java(directory, bucket, "iceberg-rest", arguments) as server:
        server.wait_for_http(port, "/v1/config")
        yield f"http://127.0.0.1:{port}"


def hive_settings(address: str) -> dict[str, str]:
    """Returns the settings that make a metastore Spark's catalog."""
    return {"spark.sql.catalogImplementation": "hive", "spark.hadoop.hive.metastore.uris": address}


def _java(
    directory: Path, bucket: Bucket, profile: str, arguments: list[str], core_site: Mapping[str, str] | None = None
) -> contextlib.closing[ServerProcess]:
    hadoop = connector_settings("s3a", bucket.server.port) | {"hadoop.tmp.dir": str(directory)}
    _write_settings(directory / "core-site.xml", hadoop | dict(core_site or {}))
    # S3A comes first, because Iceberg's test JAR has a mock of one of its classes.
    path = f"{directory}:{classpath('s3a', profile, 'hadoop')}"
    command = ["java", *QUICK_START, f"-Djava.io.tmpdir={directory}", "-cp", path, *arguments]
    # These variables would select the configuration of a real installation.
    environment = {
        key: value for key, value in clean_environment().items() if not key.startswith(("HIVE_", "METASTORE_"))
    }
    return contextlib.closing(ServerProcess(command, directory / f"{profile}.log", cwd=directory, env=environment))


def _write_settings(file: Path, settings: Mapping[str, str]) -> None:
    rows = "".join(f"<property><name>{key}</name><value>{value}</value></property>" for key, value in settings.items())
    file.write_text(f"<configuration>{rows}</configuration>")


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0

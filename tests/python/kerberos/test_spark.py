"""A Spark driver with a keytab, whose executor is another JVM and has only delegation tokens."""

import pytest

from conftest import eventually
from kerberos.kdc import REALM
from kerberos.settings import KERBEROS, master_settings
from security.credentials import CA_FILE
from spark.connectors import ACCELERATION, accelerated, connector_settings, namespace_flags
from spark.gateway import QUICK_START
from spark.session import spark_session
from stores.proxy import Proxy

pytestmark = pytest.mark.full

RENEW_SECONDS = 60


def start_token_manager(spark):
    """Starts Spark's token manager, as its YARN and Kubernetes backends do. The standalone backend does not."""
    context = spark._jsc.sc()
    manager = spark._jvm.org.apache.spark.deploy.security.HadoopDelegationTokenManager
    manager(context.conf(), context.hadoopConfiguration(), context.schedulerBackend().driverEndpoint()).start()


def current_token(spark):
    tokens = spark._jvm.org.apache.hadoop.security.UserGroupInformation.getCurrentUser().getTokens().toArray()
    return next((token.getPassword().decode() for token in tokens), None)


def test_an_executor_outlives_its_first_token_and_the_leader(start_group, kdc, bucket, s3_server, tmp_path):
    interval = {"goosefs.security.delegation.token.renew.interval.ms": RENEW_SECONDS * 1000}
    group, uri = start_group(master_settings(kdc) | interval), f"s3a://{bucket.name}"
    home = group.home("ann")
    bucket.put_many({"lines": b"a\nb\nc\n"})
    group.admin.cli("ns", "create", "data", f"{uri}/", *namespace_flags("s3a", s3_server.port))
    group.admin.cli("fs", "chmod", "755", "/data")
    with Proxy(s3_server.port) as direct:
        hadoop = {
            **KERBEROS,
            **accelerated(group.masters),
            **connector_settings("s3a", direct.server_port),
            CA_FILE: str(group.authority / "ca.pem"),
            "hadoop.security.authentication": "kerberos",
            f"{ACCELERATION}.timeout": "60s",
            f"{ACCELERATION}.read.timeout": "60s",
        }
        (tmp_path / "core-site.xml").write_text(
            "<configuration>{}</configuration>".format(
                "".join(f"<property><name>{key}</name><value>{it}</value></property>" for key, it in hadoop.items())
            )
        )
        settings = {
            "spark.master": "local-cluster[1,1,1024]",
            "spark.task.maxFailures": "1",
            "spark.hadoop.yarn.resourcemanager.principal": f"rm/first@{REALM}",
            "spark.kerberos.principal": f"ann@{REALM}",
            "spark.kerberos.keytab": str(kdc.keytab("ann")),
            # Only the accelerated path is listed. Its token also serves gfs://.
            "spark.kerberos.access.hadoopFileSystems": uri,
            "spark.security.credentials.hive.enabled": "false",
        }
        with spark_session(tmp_path, settings, QUICK_START) as spark:

            def copy(name):
                spark._jsc.textFile(f"{uri}/lines", 1).saveAsTextFile(f"gfs://{home}/{name}")
                assert group.admin.cli("fs", "cat", f"{home}/{name}/part-00000") == "a\nb\nc\n"
                assert group.admin.cli("fs", "ls", f"{home}/{name}/part-00000").split()[1] == "ann"

            with pytest.raises(Exception, match="has no delegation token"):
                spark._jsc.textFile("gfs:///data/lines", 1).count()
            start_token_manager(spark)
            first = group.user_with({"goosefs.security.token": eventually(lambda: current_token(spark))})
            copy("first")
            original = first.site.settings["goosefs.security.token"]
            eventually(lambda: current_token(spark) != original, 3 * RENEW_SECONDS, "a new token")
            eventually(lambda: "expired" in first.run("fs", "ls", "/").stderr, 3 * RENEW_SECONDS, "the expiry")
            copy("renewed")
            group.kill(group.leader())
            copy("failed-over")
        assert not direct.requests("GetObject", "lines")

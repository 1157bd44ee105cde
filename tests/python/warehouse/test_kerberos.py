"""A real metastore that requires Kerberos."""

import pytest

from kerberos.conftest import kdc  # noqa: F401
from kerberos.kdc import REALM
from warehouse import catalogs

pytestmark = pytest.mark.full


def test_a_kerberos_metastore_is_refused_clearly(kdc, cluster, bucket, tmp_path):  # noqa: F811
    settings = {
        "hadoop.security.authentication": "kerberos",
        "hive.metastore.sasl.enabled": "true",
        "hive.metastore.kerberos.principal": f"hive/localhost@{REALM}",
        "hive.metastore.kerberos.keytab.file": str(kdc.keytab("hive/localhost")),
    }
    with catalogs.metastore(tmp_path, bucket, settings) as address:
        done = cluster.run("table", "attachdb", "hive", address, "default")
    assert done.returncode == 1 and "requires Kerberos (SASL) is not supported" in done.stderr, done

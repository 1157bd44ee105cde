"""The settings of masters and clients in the test realm."""

from pathlib import Path

from kerberos.kdc import REALM, Kdc
from security.clusters import Secured
from security.credentials import Settings, User

KERBEROS = {"goosefs.security.authentication.type": "KERBEROS"}
SERVER_PRINCIPAL = "goosefs.security.kerberos.server.principal"
SERVER_KEYTAB = "goosefs.security.kerberos.server.keytab.file"
CLIENT_PRINCIPAL = "goosefs.security.kerberos.client.principal"
CLIENT_KEYTAB = "goosefs.security.kerberos.client.keytab.file"
INSTANCE = "goosefs.security.kerberos.unified.instance.name"
RULES = "goosefs.security.auth_to_local"


def master_settings(kdc: Kdc) -> dict[str, object]:
    return {
        **KERBEROS,
        SERVER_PRINCIPAL: f"goosefs/_HOST@{REALM}",
        SERVER_KEYTAB: kdc.keytab("goosefs/127.0.0.1"),
        RULES: f"RULE:[2:$1@$0](rm@{REALM})s/.*/yarn/ RULE:[1:$1@$0](.*@{REALM})s/@.*///L",
        "goosefs.master.security.impersonation.hive.users": "ann",
    }


def keytab_user(cluster: Secured, keytab: Path, settings: Settings | None = None) -> User:
    return cluster.user_with({**KERBEROS, CLIENT_KEYTAB: keytab, **(settings or {})})


def cache_user(cluster: Secured, cache: Path, settings: Settings | None = None) -> User:
    user = cluster.user_with({**KERBEROS, **(settings or {})})
    user.site.environment["KRB5CCNAME"] = str(cache)
    return user

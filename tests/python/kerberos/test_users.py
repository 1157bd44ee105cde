"""The tokens, groups and disabling of users who log in with Kerberos."""

import json

import pytest

from kerberos.settings import keytab_user, master_settings
from security.test_credentials import WHOAMI, holder, whoami
from security.test_delegation import DAY_MS

pytestmark = pytest.mark.full

LIMIT = "goosefs.security.kerberos.token.lifetime.max"
FOR_A_YEAR = ("token", "create", "--lifetime", "365d", "--json")


@pytest.mark.parametrize(("settings", "days"), [({}, 7), ({LIMIT: "2d"}, 2)])
def test_a_kerberos_login_obtains_no_token_beyond_the_limit(start_secured, kdc, settings, days):
    cluster = start_secured(master_settings(kdc) | settings)
    created = keytab_user(cluster, kdc.keytab("ann")).run(*FOR_A_YEAR)
    assert LIMIT in created.stderr
    token = json.loads(created.stdout)
    child = json.loads(holder(cluster, token["token"]).cli(*FOR_A_YEAR))
    assert child["expiryTimeMs"] == token["expiryTimeMs"] == token["creationTimeMs"] + days * DAY_MS


def test_a_kerberos_user_joins_groups_and_can_be_disabled(kerberized, kdc):
    ann = keytab_user(kerberized, kdc.keytab("ann"))
    kerberized.cli("group", "add", "risk", "ann")
    kerberized.cli("user", "disable", "ann")
    assert "ann is disabled" in ann.fails(*WHOAMI)
    kerberized.cli("user", "enable", "ann")
    assert whoami(ann)["groups"] == ["risk"]

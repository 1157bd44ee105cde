"""Kerberos logins of the Python package."""

import pytest

from kerberos.settings import cache_user, keytab_user
from package import scenarios

pytestmark = pytest.mark.full


def test_a_parent_and_its_forked_child_log_in(kerberized, kdc, tmp_path):
    users = {
        "ann": keytab_user(kerberized, kdc.keytab("ann")),
        "bob": cache_user(kerberized, kdc.kinit("bob", tmp_path / "cache")),
    }
    for name, user in users.items():
        url = f"gfs://{kerberized.home(name)}"
        assert scenarios.run("forks.print_owners", url, environment=user.site.environment) == f"{name} {name}"

"""Mounts outlive their tickets."""

import contextlib
import uuid

import pytest

from conftest import eventually
from fuse.mount import Mount, why_unavailable
from kerberos.settings import CLIENT_KEYTAB, KERBEROS, master_settings
from security.credentials import CA_FILE

pytestmark = pytest.mark.full


@pytest.fixture
def start_mount(kerberized):
    if reason := why_unavailable():
        pytest.skip(reason)

    def start(settings, cluster=kerberized):
        settings = {**KERBEROS, CA_FILE: cluster.authority / "ca.pem", **settings}
        return stack.enter_context(Mount(cluster, "/", ",".join(f"{key}={it}" for key, it in settings.items())))

    with contextlib.ExitStack() as stack:
        yield start


def owner_of_new_file(cluster, mount, name):
    (mount / name).write_text(name)
    assert cluster.cli("fs", "cat", f"/{name}") == name
    return cluster.cli("fs", "ls", f"/{name}").split()[1]


def test_a_keytab_replaces_an_expired_ticket(kerberized, kdc, start_mount, tmp_path):
    """Alluxio issue 15568: a long-running process fails once its first ticket has expired."""
    mount = start_mount({CLIENT_KEYTAB: kdc.keytab("brief", "8s")})
    assert owner_of_new_file(kerberized, mount, "before") == "brief"
    later_ticket = kdc.kinit("brief", tmp_path / "cache")
    eventually(lambda: kdc.has_expired(later_ticket))
    kerberized.restart()
    assert owner_of_new_file(kerberized, mount, "after") == "brief"


def test_a_mount_follows_kinit_but_keeps_its_principal(kerberized, kdc, start_mount, tmp_path, monkeypatch):
    """Alluxio issue 8236: an operator's kinit replaces the tickets of a running process."""
    cache = kdc.kinit("ann", tmp_path / "cache")
    monkeypatch.setenv("KRB5CCNAME", str(cache))
    mount = start_mount({})
    assert owner_of_new_file(kerberized, mount, "first") == "ann"
    kdc.kinit("admin", cache)
    kerberized.restart()
    with pytest.raises(PermissionError):
        (mount / "refused").mkdir()
    kdc.kinit("ann", cache)
    assert owner_of_new_file(kerberized, mount, "second") == "ann"


def test_a_connection_ends_with_its_ticket(start_secured, kdc, start_mount, tmp_path, monkeypatch):
    strict = tmp_path / "krb5.conf"
    strict.write_text("[libdefaults]\nclockskew = 3\n")
    cluster = start_secured(master_settings(kdc), environment={"KRB5_CONFIG": str(strict)})
    by_keytab = start_mount({CLIENT_KEYTAB: kdc.keytab("brief", "8s")}, cluster)
    monkeypatch.setenv("KRB5CCNAME", str(kdc.kinit("ann", tmp_path / "cache", "20s")))
    by_cache = start_mount({}, cluster)

    def only_the_keytab_works():
        assert owner_of_new_file(cluster, by_keytab, uuid.uuid4().hex) == "brief"
        with contextlib.suppress(PermissionError):
            (by_cache / uuid.uuid4().hex).mkdir()
            return False
        return True

    assert not only_the_keytab_works()
    eventually(only_the_keytab_works, 90)
    eventually(lambda: "has expired; run kinit" in by_cache.log(), 120)

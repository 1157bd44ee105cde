"""Kerberos logins of the CLI and the relay, and the message of each failure."""

import asyncio
import contextlib
import os
import ssl
import threading
import uuid

import pytest

from conftest import eventually
from kerberos.kdc import REALM, shifted_clock
from kerberos.settings import (
    CLIENT_PRINCIPAL,
    INSTANCE,
    KERBEROS,
    RULES,
    SERVER_KEYTAB,
    SERVER_PRINCIPAL,
    cache_user,
    keytab_user,
    master_settings,
)
from security.credentials import CA_FILE, MODE, TOKEN_FILE
from security.relay import Relay

pytestmark = pytest.mark.full

LIST = ("fs", "ls", "/")


def name_of(user):
    """Writes and reads a file, and returns its owner."""
    path = f"/{uuid.uuid4()}"
    user.cli("fs", "copyFromLocal", __file__, path)
    assert __doc__ in user.cli("fs", "cat", path)
    return user.cli("fs", "ls", path).split()[1]


def assert_fails(user, *phrases):
    message = user.fails(*LIST)
    assert all(phrase in message for phrase in phrases), message


def test_a_keytab_logs_in_without_touching_the_ticket_cache(kerberized, kdc, tmp_path):
    cache = kdc.kinit("bob", tmp_path / "cache")
    before = cache.read_bytes()
    for settings in [{}, {CLIENT_PRINCIPAL: f"ann@{REALM}", "goosefs.security.login.username": "admin"}]:
        user = keytab_user(kerberized, kdc.keytab("ann"), settings)
        user.site.environment["KRB5CCNAME"] = str(cache)
        assert name_of(user) == "ann"
    assert cache.read_bytes() == before


def test_a_cached_ticket_logs_in_even_while_the_kdc_is_down(kerberized, kdc, tmp_path):
    user = cache_user(kerberized, kdc.kinit("bob", tmp_path / "cache"))
    assert name_of(user) == "bob"
    with kdc.stopped():
        assert name_of(user) == "bob"


def test_a_configured_token_takes_precedence(kerberized, kdc):
    assert name_of(keytab_user(kerberized, kdc.keytab("ann"), {TOKEN_FILE: kerberized.token("cy")})) == "cy"


def test_an_official_client_logs_in_through_the_relay(kerberized, kdc):
    with Relay(keytab_user(kerberized, kdc.keytab("ann"))) as relay:
        client = relay.client()
        client.write_file("/relayed", b"data")
        assert client.read_file("/relayed") == b"data"
    assert kerberized.cli("fs", "ls", "/relayed").split()[1] == "ann"


def test_rules_name_the_user(kerberized, kdc):
    assert name_of(keytab_user(kerberized, kdc.keytab("Dana"))) == "dana"
    assert name_of(keytab_user(kerberized, kdc.keytab("rm/first"))) == "yarn"
    assert_fails(keytab_user(kerberized, kdc.keytab("ann/extra")), f"ann/extra@{REALM}", "no rule matches", RULES)
    eventually(lambda: "ann/extra" in str(kerberized.audit()))


def test_a_missing_or_expired_ticket_is_named(kerberized, kdc, tmp_path):
    cache = tmp_path / "cache"
    user = cache_user(kerberized, cache)
    assert_fails(user, "no Kerberos ticket", "run kinit")
    kdc.kinit("ann", cache, "2s")
    eventually(lambda: kdc.has_expired(cache))
    eventually(lambda: user.run(*LIST).returncode)
    assert_fails(user, "has expired", "run kinit")


def test_a_wrong_client_principal_or_key_is_named(kerberized, kdc, tmp_path):
    assert_fails(keytab_user(kerberized, tmp_path / "absent"), "cannot read the keytab", "absent")
    assert_fails(keytab_user(kerberized, __file__), "client's keytab")
    assert_fails(keytab_user(kerberized, kdc.keytab("ann"), {CLIENT_PRINCIPAL: "bob"}), CLIENT_PRINCIPAL)
    cache = kdc.kinit("ann", tmp_path / "cache")
    assert_fails(cache_user(kerberized, cache, {CLIENT_PRINCIPAL: "bob"}), "no Kerberos ticket", "bob")
    outdated = kdc.keytab("eve")
    kdc.change_key("eve", tmp_path / "new.keytab")
    assert_fails(keytab_user(kerberized, outdated), "export the keytab again")


def test_a_wrong_master_principal_is_named(kerberized, kdc):
    unknown = keytab_user(kerberized, kdc.keytab("ann"), {INSTANCE: "typo"})
    assert_fails(unknown, "the KDC does not know", "goosefs/typo", SERVER_PRINCIPAL)
    # A key of another service in the master's keytab does not make that service's tickets valid.
    kdc.keytab("HTTP/127.0.0.1")
    kdc.change_key("HTTP/127.0.0.1", master_settings(kdc)[SERVER_KEYTAB])
    other = keytab_user(kerberized, kdc.keytab("ann"), {SERVER_PRINCIPAL: "HTTP/_HOST"})
    assert_fails(other, "master's keytab has no matching key", "HTTP/127.0.0.1", SERVER_PRINCIPAL)


def test_clock_skew_is_named_by_the_kdc_and_by_the_master(kerberized, kdc, tmp_path):
    user = cache_user(kerberized, kdc.kinit("ann", tmp_path / "cache"))
    skewed = cache_user(kerberized, tmp_path / "cache")
    skewed.site.environment |= shifted_clock("+1h")
    assert_fails(skewed, "clocks", "NTP")
    user.cli(*LIST)
    assert_fails(skewed, "clocks", "NTP")
    eventually(lambda: "clocks" in str(kerberized.audit()))


@pytest.mark.parametrize("outage", ["stopped", "paused"])
def test_an_unreachable_kdc_is_named(kerberized, kdc, outage):
    user = keytab_user(kerberized, kdc.keytab("ann"))
    with getattr(kdc, outage)():
        assert_fails(user, "cannot reach the KDC", "krb5.conf")


def test_a_kdc_may_be_slower_than_the_leader_search(kerberized, kdc):
    user = keytab_user(kerberized, kdc.keytab("ann"))
    with kdc.paused():
        threading.Timer(6, kdc.resume).start()
        user.cli(*LIST)


def test_a_login_does_not_pass_through_a_proxy_that_terminates_tls(kerberized, kdc):
    front = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    front.load_cert_chain(kerberized.authority / "master.pem")

    async def copy(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                writer.write(data)

    async def forward(reader, writer):
        master = await asyncio.open_connection("127.0.0.1", kerberized.ports["rpc"], ssl=kerberized.authority.context())
        await asyncio.gather(copy(reader, master[1]), copy(master[0], writer))

    async def log_in():
        async with await asyncio.start_server(forward, "127.0.0.1", 0, ssl=front) as proxy:
            address = {"goosefs.master.rpc.addresses": f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}"}
            return await asyncio.to_thread(keytab_user(kerberized, kdc.keytab("ann"), address).fails, *LIST)

    assert "another TLS connection" in asyncio.run(log_in())


def test_a_master_takes_new_keys_and_host_names_without_a_restart(kerberized, kdc):
    kdc.keytab("goosefs/localhost")
    for host in ["127.0.0.1", "LocalHost"]:
        kdc.change_key(f"goosefs/{host.lower()}", master_settings(kdc)[SERVER_KEYTAB])
        address = {"goosefs.master.rpc.addresses": f"{host}:{kerberized.ports['rpc']}"}
        assert name_of(keytab_user(kerberized, kdc.keytab("ann"), address)) == "ann"


def test_masters_share_a_principal_and_need_no_kerberos_configuration(start_secured, kdc):
    shared = {**KERBEROS, SERVER_PRINCIPAL: f"cache/_HOST@{REALM}", INSTANCE: "Prod"}
    cluster = start_secured(shared | {SERVER_KEYTAB: kdc.keytab("cache/Prod")}, environment={"KRB5_CONFIG": os.devnull})
    assert name_of(keytab_user(cluster, kdc.keytab("ann/extra"), shared)) == "ann"


def test_kerberos_needs_tls_and_a_master_with_a_keytab(secured, kdc):
    kdc.keytab("goosefs/127.0.0.1")
    for settings in [{CA_FILE: None}, {MODE: "off"}]:
        assert_fails(keytab_user(secured, kdc.keytab("ann"), settings), "Kerberos needs TLS")
    assert_fails(keytab_user(secured, kdc.keytab("ann")), "does not accept Kerberos")


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({SERVER_KEYTAB: ""}, "needs a keytab"),
        ({SERVER_KEYTAB: "absent"}, "cannot read the keytab"),
        ({SERVER_PRINCIPAL: "other/_HOST"}, "no matching key"),
        ({RULES: "DEFAULT RULE:[1:$2]"}, "a number from 0 to 1"),
    ],
)
def test_a_master_does_not_start_with_unusable_settings(start_secured, kdc, settings, message):
    with pytest.raises(AssertionError, match=message):
        start_secured(master_settings(kdc) | settings)


def test_a_master_does_not_start_without_tls(start_local, kdc):
    with pytest.raises(AssertionError, match="Kerberos needs TLS"):
        start_local(master_settings(kdc))

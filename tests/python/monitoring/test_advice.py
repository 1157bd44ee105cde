"""Follows the commands that the doctor names outside its diagnoses of slow reads."""

import contextlib
import json
import re
import shlex

import pytest

from conftest import eventually
from freshness.test_restore import back_up, restore
from fuse.account import Account
from restore.conftest import site  # noqa: F401
from security.conftest import start_secured  # noqa: F401
from security.test_credentials import WHOAMI, whoami

pytestmark = pytest.mark.full


def test_withdrawals_that_a_restore_has_lost_are_repeated(start_secured, tmp_path):  # noqa: F811
    cluster = start_secured()
    users = {name: cluster.certificate_user(name) for name in ["kept", "disabled", "revoked"]}
    withdrawals = [("user", "disable", "disabled"), ("cert", "revoke", cluster.authority / "revoked.pem")]
    backup = back_up(cluster, tmp_path)
    for command in withdrawals:
        cluster.cli(*command)
    restore(cluster, backup)
    report = cluster.run("fsadmin", "doctor", "restored")
    assert report.returncode == 1 and "repeat any later goosefs user disable and goosefs cert revoke" in report.stdout
    assert "suspended" in users["kept"].fails(*WHOAMI)

    for command in withdrawals:
        cluster.cli(*command)
    cluster.cli(*re.search(r"then run goosefs (.*)\.", report.stdout)[1].split())
    assert cluster.cli("fsadmin", "doctor", "restored").startswith("Nothing is wrong")
    assert whoami(users["kept"])["user"] == "kept"
    assert "is disabled" in users["disabled"].fails(*WHOAMI)
    assert "was revoked" in users["revoked"].fails(*WHOAMI)


def test_a_drain_that_quarantined_blocks_hold_up(site):  # noqa: F811
    def report(category):
        return site.attempt("fsadmin", "doctor", category).stdout

    backup = site.back_up()
    site.write("/lost", b"written after the backup")
    site.restore(backup)
    [lost] = site.quarantined()
    site.run("fsadmin", "worker", "drain", lost["worker"])
    pattern = r"its drain is blocked: it has quarantined blocks; see goosefs (.*)"
    listing = eventually(lambda: re.search(pattern, report("servers")), 60, "the blocked drain")[1]
    assert lost["file"] in site.run(*listing.split())

    site.run(*re.search(r"then run goosefs (.*?)\. ", report("quarantine"))[1].split())
    eventually(lambda: "drain is blocked" not in report("servers"), 60, "the drain to go on")
    site.run("fsadmin", "worker", "drain", "--wait", lost["worker"])


def test_the_failed_checks_of_writing_are_listed(bucket, proxy, tmp_path):
    uri = f"s3://{bucket.name}/scratch"
    # Every check fails at once, which keeps this test quick.
    proxy.refuse("PutObject", "scratch/*/*/")
    with contextlib.closing(Account(tmp_path / "home", proxy.endpoint)) as user:
        text = json.loads(user.run("doctor", "--json", "--write", uri).stdout)["store"]["writing"]["text"]
        count, command, first = re.match(
            r"(\d+) of \d+ checks failed, which `goosefs (.*?)` .*?lists; (\w+):", text
        ).groups()
        listing = user.run(*shlex.split(command))
    failures = re.findall(r"^FAIL  (\w+):", listing.stdout, re.MULTILINE)
    assert len(failures) == int(count) and failures[0] == first, listing.stdout + listing.stderr

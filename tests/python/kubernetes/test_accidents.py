"""Lost volumes, lost Secrets and mistaken upgrades. A cache-only file proves that both metadata and cache are kept."""

import pytest

from kubernetes.release import TIMEOUT, Release
from kubernetes.rig import CommandFailed

pytestmark = pytest.mark.full

FILE, TEXT = "/data/cache-only", "not in the store"
MUST_CACHE = "-Dgoosefs.user.file.writetype.default=MUST_CACHE"


def assert_intact(release):
    release.wait_ready()
    assert release.goosefs("fs", "cat", FILE) == TEXT


def assert_refused(release, values, cause):
    with pytest.raises(CommandFailed):
        release.upgrade(values)
    assert cause in release.hook_log("credentials")


def test_emptied_volumes_rejoin_and_never_form_a_new_cluster(rig):
    with Release(rig, {"master": {"replicas": 3}}) as release:
        release.write(FILE, TEXT, MUST_CACHE)

        release.scale_masters(2)
        release.empty_volume(2)
        release.scale_masters(3)
        release.wait_for_voters(3)
        assert [member["id"] for member in release.members()] == [1, 2, 4]
        assert_intact(release)

        # A majority starts on empty volumes while the survivor is down.
        release.scale_masters(0)
        saved = release.directory / "saved"
        rig.run("cp", "-a", release.volume(0), saved)
        for ordinal in (0, 1):
            release.empty_volume(ordinal)
        release.scale_masters(2)
        for ordinal in (0, 1):
            release.wait_for_log(release.master(ordinal), "cannot rejoin yet", "prepare")
            assert [entry.name for entry in release.volume(ordinal).iterdir()] == ["lost+found"]

        # One of the two volumes turns up again.
        release.scale_masters(0)
        rig.run("cp", "-aT", saved, release.volume(0))
        release.scale_masters(3)
        release.wait_for_voters(3)
        assert_intact(release)


def test_a_single_master_survives_mistakes_and_starts_afresh_only_on_request(rig):
    with Release(rig) as release:
        release.write(FILE, TEXT, MUST_CACHE)
        key_secret = f"{release.name}-cluster-key"

        with pytest.raises(CommandFailed, match=f"fullnameOverride={release.name}"):
            release.upgrade({"fullnameOverride": "renamed"})
        assert_refused(release, {"master": {"replicas": 3}}, "cannot change to 3")
        assert_refused(release, {"master": {"restoreFrom": "/mnt/data/old.bak"}}, "needs new volumes")
        release.scale_masters(2)
        release.wait_for_log(release.master(1), "cannot be added by scaling", "prepare")
        release.scale_masters(1)

        release.uninstall()
        copy = release.get("secret", key_secret)
        release.kubectl("delete", "secret", key_secret)
        assert_refused(release, {}, "restore the Secret")
        release.apply(copy)
        release.upgrade()
        assert_intact(release)

        release.scale_masters(0)
        release.empty_volume(0)
        release.scale_masters(1)
        release.wait_for_log(release.master(0), "the cluster was formatted before", "prepare")

        release.uninstall()
        release.kubectl("delete", "secret", key_secret)
        release.delete_claims()
        release.upgrade(wait=False)
        (worker,) = release.pods("worker")
        release.wait_for_log(worker, "belongs to another cluster")
        with pytest.raises(CommandFailed, match="503"):
            release.exec(worker, "wget", "-O-", "http://127.0.0.1:9204/readyz")
        release.exec(worker, "touch", "/var/lib/goosefs/discard-cache")
        release.kubectl("delete", "pod", worker, TIMEOUT)
        release.wait_ready()
        assert "warm read: ok" in release.helm("test", "--logs")
        assert release.goosefs("fs", "ls", "/data") == ""

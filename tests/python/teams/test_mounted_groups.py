"""Programs on a mount keep a team's group, although the host lacks it."""

import pytest

from fuse.conftest import NO_TIMEOUTS, needs_root
from fuse.mount import Mount, why_unavailable
from teams.test_rights import rights

ANN = 47001
AS_ANN = {"user": ANN, "group": ANN, "extra_groups": []}
pytestmark = needs_root


@pytest.fixture
def mount(cluster):
    if reason := why_unavailable():
        pytest.skip(reason)
    cluster.cli("group", "add", "risk", ANN)
    cluster.cli("fs", "grant", f"{ANN}:risk", "/data/risk")
    with Mount(cluster, "/data", f"allow_other,{NO_TIMEOUTS}") as mount:
        yield mount


def test_chmod_keeps_the_setgid_bit_only_for_a_member(cluster, mount):
    mount.sh("chmod g-w risk", **AS_ANN)
    assert rights(cluster, "/data/risk") == f"{ANN}:risk 2750"
    cluster.cli("group", "remove", "risk", ANN)
    mount.sh("chmod g+w risk", **AS_ANN)
    assert rights(cluster, "/data/risk") == f"{ANN}:risk 770"


def test_a_superusers_edit_and_copy_keep_the_group(cluster, mount):
    mount.sh("echo old >risk/f", **AS_ANN)
    mount.sh("sed -i s/old/new/ risk/f; cp -a risk/f risk/copy")
    assert rights(cluster, "/data/risk/f") == rights(cluster, "/data/risk/copy") == f"{ANN}:risk 660"

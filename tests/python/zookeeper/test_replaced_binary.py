"""A master restarts itself even after a package manager has replaced or removed its binary."""

import os
import shutil

import pytest

from zookeeper.test_faults import rejoins


@pytest.mark.parametrize("change", ["replaced", pytest.param("removed", marks=pytest.mark.full)])
def test_a_deposed_master_rejoins(new_group, tmp_path, change):
    masters = new_group()
    original, installed = shutil.which(masters.binary), tmp_path / "goosefs"
    masters.binary = shutil.copy(original, installed)
    masters.start()
    masters.binary = original
    if change == "replaced":
        os.replace(shutil.copy(original, tmp_path / "goosefs.dpkg-new"), installed)
    else:
        installed.unlink()

    former = masters.leader()
    restarts = masters.log(former).count("restarting as a standby")
    masters.pause(former)
    masters.successor(former)
    masters.resume(former)
    rejoins(masters, former, restarts)
    running = os.readlink(f"/proc/{masters.processes[f'master{former}'].pid}/exe")
    assert running == (str(installed) if change == "replaced" else f"{installed} (deleted)")
    installed.unlink(missing_ok=True)

"""The watchdog that ends a test's mount."""

import signal
import subprocess

from fuse.mount import EXPIRED, WITH_WATCHDOG


def test_the_watchdog_outlasts_progress_and_reports_its_kill(tmp_path):
    (tmp_path / "progress").write_text("\n" * 3)
    command = ["bash", "-c", WITH_WATCHDOG, "bash", "600", "sleep", "600"]
    with open(tmp_path / "progress") as progress:
        done = subprocess.run(command, stdin=progress, capture_output=True, text=True, start_new_session=True)
        assert progress.read() == ""
    assert done.returncode == -signal.SIGKILL
    assert EXPIRED in done.stderr

"""Pods without privileges that use GooseFS volumes."""

import sys
import uuid
from typing import Any, Self

from kubernetes.release import TIMEOUT, Release, Values
from kubernetes.rig import NODE, WAIT_SECONDS
from launcher import eventually

UID, FS_GROUP = 1234, 5678
IDLE = "trap exit TERM; sleep 86400 & wait"
# Any error ends the pod. The working directory, the locked log and its uncommitted lines live through all rounds.
VERIFY = """
mkdir "$HOSTNAME"; cd "$HOSTNAME"
head -c 2000000 /dev/urandom >/tmp/first; cp /tmp/first first
exec 3>>log; flock 3
trap 'stop=1' TERM
round=0
while [ -z "${stop:-}" ]; do
  head -c 200000 /dev/urandom >/tmp/data
  cp /tmp/data new; mv new data; cmp /tmp/data data; cmp /tmp/first first
  if flock -n log true; then echo "the lock was lost"; exit 1; fi
  round=$((round + 1)); echo $round >&3; echo $round
  sleep 0.2
done
"""


def inline(release: Release, secret: str, path: str = "/data", read_only: bool = False, **attributes: str) -> Values:
    source = {"driver": release.driver, "readOnly": read_only, "nodePublishSecretRef": {"name": secret}}
    return {"csi": source | {"volumeAttributes": {"path": path, **attributes}}}


class Pod:
    """Runs `script` in the volume, inside a `with` block. `mount` has further fields of the volume's mount."""

    def __init__(self, release: Release, volume: Values, script: str = IDLE, node: str = NODE, **mount: object) -> None:
        self.release, self.name = release, f"app-{uuid.uuid4().hex[:6]}"
        container = {
            "name": "main",
            "image": "localhost/busybox:test",
            "imagePullPolicy": "Never",
            "command": ["sh", "-euc", script],
            "workingDir": "/volume",
            "volumeMounts": [{"name": "volume", "mountPath": "/volume", **mount}],
            "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        }
        self._spec = {
            "restartPolicy": "Never",
            "nodeSelector": {"kubernetes.io/hostname": node},
            "securityContext": {"runAsNonRoot": True, "runAsUser": UID, "runAsGroup": UID, "fsGroup": FS_GROUP},
            "containers": [container],
            "volumes": [{"name": "volume", **volume}],
        }

    def __enter__(self) -> Self:
        self.release.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": self.name}, "spec": self._spec})
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        if failure:
            print(self.release.diagnosis())
        self.release.kubectl("delete", "pod", self.name, "--ignore-not-found", TIMEOUT)

    def describe(self) -> Any:
        return self.release.get("pod", self.name)

    def check_running(self) -> None:
        eventually(lambda: self.describe()["status"]["phase"] != "Pending", WAIT_SECONDS, f"{self.name} to start")
        assert self.describe()["status"]["phase"] == "Running", self.release.kubectl("logs", self.name, "--tail=5")

    def sh(self, script: str) -> str:
        self.check_running()
        return self.release.exec(self.name, "sh", "-euc", script)

    def wait_for_event(self, text: str) -> None:
        eventually(lambda: text in self.release.kubectl("events", f"--for=pod/{self.name}"), WAIT_SECONDS, text)

    def kill(self, process: str = "daemon") -> None:
        """Kills the "daemon" of an inline volume, or its "supervisor" and with it the csi-mounts container."""
        target = f"/var/lib/kubelet/pods/{self.describe()['metadata']['uid']}/volumes/kubernetes.io~csi/volume/mount"
        script = "import os, sys; os.kill(int(os.getxattr(*sys.argv[1:]).split()[0]), 9)"
        self.release.rig.run(sys.executable, "-c", script, target, f"system.goosefs.{process}")


class Workload(Pod):
    """Writes and verifies files in /data as Alice, bypassing the page cache."""

    def __init__(self, release: Release, node: str = NODE) -> None:
        release.token_secret("workload", "alice")
        super().__init__(release, inline(release, "workload", mountOptions="direct_io"), VERIFY, node)

    def __exit__(self, failure: object, *_: object) -> None:
        """Also checks that the store has every line of the log."""
        try:
            rounds = 0 if failure else self.check()
        finally:
            super().__exit__(failure)
        if not failure:
            lines = (self.release.store / self.name / "log").read_text().split()
            assert len(lines) >= rounds and lines == [str(number + 1) for number in range(len(lines))]

    def check(self) -> int:
        """Waits for a whole further round, and returns its number. Fails if the pod has seen any error."""
        wanted = self._rounds() + 2
        eventually(lambda: self._rounds() >= wanted, WAIT_SECONDS, "the workload to continue")
        return wanted

    def _rounds(self) -> int:
        self.check_running()
        return int(self.release.kubectl("logs", self.name, "--tail=1") or 0)

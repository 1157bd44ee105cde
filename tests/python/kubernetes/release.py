"""An installation of the chart in a Kubernetes namespace of its own."""

import json
import shutil
import uuid
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from kubernetes import csi_tools
from kubernetes.rig import CHART, NODE, WAIT_SECONDS, Rig
from launcher import eventually

Values = Mapping[str, Any]
TIMEOUT = f"--timeout={WAIT_SECONDS}s"
SERVER_UID = 10001


def merged(base: Values, changes: Values) -> dict[str, Any]:
    both = {key for key in changes if isinstance(base.get(key), dict) and isinstance(changes[key], dict)}
    return {**base, **changes, **{key: merged(base[key], changes[key]) for key in both}}


class Site:
    """A Kubernetes namespace with volumes for three masters, which stand in for a storage class."""

    def __init__(self, rig: Rig, name: str = "") -> None:
        self.rig = rig
        self.name = self.namespace = name or f"goosefs-{uuid.uuid4().hex[:6]}"
        self.directory = rig.directory / "state/releases" / self.name
        self.master_nodes = [NODE] * 3

    def __enter__(self) -> "Site":
        self.rig.kubectl("create", "namespace", self.namespace)
        self.apply(*map(self._persistent_volume, range(3)))
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        if failure:
            print(self.diagnosis())
        self.helm("uninstall", "--ignore-not-found")
        self.kubectl("delete", "jobs,pods", "--all", "--now", TIMEOUT)
        self.rig.kubectl("delete", "namespace", self.namespace, "--wait=false")
        self.rig.kubectl("delete", "pv", f"--selector=site={self.name}", "--wait=false")
        self.rig.run("rm", "-rf", self.directory, f"/var/lib/goosefs-kubernetes/{self.namespace}")

    def kubectl(self, *arguments: object, stdin: str | None = None, check: bool = True) -> str:
        return self.rig.kubectl("--namespace", self.namespace, *arguments, stdin=stdin, check=check)

    def helm(self, verb: str, *arguments: object, stdin: str | None = None) -> str:
        return self.rig.helm(verb, self.name, "--namespace", self.namespace, TIMEOUT, *arguments, stdin=stdin)

    def uninstall(self) -> None:
        """Returns when the pods have stopped."""
        # With `--wait`, Helm 4.2 sometimes fails at once because an object is still terminating.
        self.helm("uninstall", "--cascade=foreground")
        selector = f"--selector=app.kubernetes.io/instance={self.name}"
        self.kubectl("wait", "--for=delete", "statefulsets,daemonsets,deployments", selector, TIMEOUT)

    def apply(self, *objects: Values) -> None:
        self.kubectl("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))

    def get(self, *arguments: str) -> Any:
        return json.loads(self.kubectl("get", *arguments, "--output=json"))

    def exec(self, pod: str, *command: object, stdin: str | None = None, check: bool = True) -> str:
        flags = ["--stdin"] if stdin else []
        return self.kubectl("exec", *flags, pod, "--", *command, stdin=stdin, check=check)

    def goosefs(self, *arguments: object, stdin: str | None = None) -> str:
        """Runs a command as the superuser."""
        return self.exec(self.master(0), "goosefs", *arguments, stdin=stdin)

    def write(self, path: str, text: str, *flags: str) -> None:
        script = 'cat >/tmp/upload && goosefs fs copyFromLocal /tmp/upload "$@"'
        self.exec(self.master(0), "sh", "-c", script, "sh", path, *flags, stdin=text)

    def master(self, ordinal: int) -> str:
        return f"{self.name}-master-{ordinal}"

    def members(self) -> Any:
        return json.loads(self.goosefs("fsadmin", "journal", "quorum", "info", "--json"))["members"]

    def leader(self) -> str:
        return next(str(member["address"]).split(".")[0] for member in self.members() if member["leads"])

    def pods(self, component: str) -> list[str]:
        """Returns the names of a component's pods, without those that are terminating."""
        pods = self.get("pods", f"--selector=app.kubernetes.io/component={component}")["items"]
        return [pod["metadata"]["name"] for pod in pods if "deletionTimestamp" not in pod["metadata"]]

    def wait_ready(self) -> None:
        self.kubectl("rollout", "status", "statefulsets,daemonsets,deployments", TIMEOUT)

    def wait_for_voters(self, count: int) -> None:
        def are_voters() -> bool:
            return [it["available"] and not it["learner"] for it in self.members()] == [True] * count

        self.wait_ready()
        eventually(are_voters, WAIT_SECONDS, f"{count} voters")

    def scale_masters(self, count: int) -> None:
        """Returns when the surplus masters have stopped."""
        self.kubectl("scale", f"statefulset/{self.name}-master", f"--replicas={count}")
        for ordinal in range(count, 3):
            self.kubectl("wait", "--for=delete", f"pod/{self.master(ordinal)}", TIMEOUT)

    def wait_for_log(self, pod: str, text: str, container: str = "") -> None:
        def is_logged() -> bool:
            return text in self.kubectl("logs", pod, f"--container={container}", check=False)

        eventually(is_logged, WAIT_SECONDS, f"{text!r} in the log of {pod}")

    def hook_log(self, component: str) -> str:
        selector = f"--selector=app.kubernetes.io/component={component}"
        return self.kubectl("logs", selector, "--all-containers", "--tail=-1")

    def permissions(self, path: str) -> list[str]:
        """Returns a directory's mode, owner and group."""
        return self.goosefs("fs", "ls", "-d", path).split()[:3]

    def wait_until_cached(self, path: str) -> None:
        eventually(lambda: "100%" in self.goosefs("fs", "ls", path), WAIT_SECONDS, f"{path} to be cached")

    def secret(self, name: str, data: Mapping[str, str]) -> None:
        self.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data})

    def token_secret(self, name: str, user: str) -> None:
        self.secret(name, {"token": self.goosefs("token", "create", "--user", user).strip()})

    def volume(self, ordinal: int) -> Path:
        """Returns the directory behind a master's volume."""
        return self.directory / f"master-{ordinal}"

    def empty_volume(self, ordinal: int) -> None:
        """Leaves only what a new ext4 file system has."""
        self.volume(ordinal).mkdir(parents=True, exist_ok=True)
        self.rig.run("find", self.volume(ordinal), "-mindepth", "1", "-delete")
        (self.volume(ordinal) / "lost+found").mkdir(mode=0o700)

    def delete_claims(self) -> None:
        """Deletes the masters' claims, and provides empty volumes for new ones."""
        self.kubectl("delete", "pvc", f"--selector=goosefs.io/cluster={self.name}", TIMEOUT)
        self.rig.kubectl("delete", "pv", f"--selector=site={self.name}", TIMEOUT)
        self.apply(*map(self._persistent_volume, range(3)))

    def diagnosis(self) -> str:
        logs = ["logs", f"--selector=app.kubernetes.io/instance={self.name}", "--all-containers", "--prefix"]
        commands = [["get", "pods"], ["events", "--types=Warning"], [*logs, "--tail=25", "--ignore-errors"]]
        return "\n".join(self.kubectl(*command, check=False) for command in commands)

    def _persistent_volume(self, ordinal: int) -> Values:
        self.empty_volume(ordinal)
        node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [self.master_nodes[ordinal]]}
        spec = {
            "capacity": {"storage": "20Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(self.volume(ordinal))},
            "claimRef": {"namespace": self.namespace, "name": f"metadata-{self.master(ordinal)}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [node]}]}},
        }
        metadata = {"name": self.master(ordinal), "labels": {"site": self.name}}
        return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec}


class Release(Site):
    """A secured master and worker, unless `values` differ. Alice owns /data, whose store is the directory `store`."""

    def __init__(self, rig: Rig, values: Values | None = None, csi: bool = False, chart: Path = CHART) -> None:
        super().__init__(rig)
        self.chart = chart
        self.store = self.directory / "store"
        self.driver = f"{self.name}.csi.goosefs.io"
        repository, tag = rig.goosefs_image().split(":")
        defaults = {
            "image": {"repository": repository, "tag": tag, "pullPolicy": "Never"},
            "storeVolumes": {"data": {"hostPath": {"path": str(self.store)}}},
            "namespaces": {"data": {"uri": "/mnt/data", "owner": "alice"}},
            "master": {"replicas": 1, "resources": {"requests": {"cpu": "10m", "memory": "128Mi"}}},
            "worker": {"resources": {"requests": {"cpu": "10m", "memory": "128Mi"}}},
            "csi": {**csi_tools.values(rig), "driverName": self.driver} if csi else {"enabled": False},
        }
        self.values = merged(defaults, values or {})

    def __enter__(self) -> "Release":
        super().__enter__()
        try:
            self.prepare()
            self.upgrade()
        except BaseException as failure:
            self.__exit__(failure)
            raise
        return self

    def prepare(self) -> None:
        """Creates the things that must exist before the installation."""
        self.store.mkdir()
        shutil.chown(self.store, SERVER_UID, SERVER_UID)

    def upgrade(self, values: Values | None = None, wait: bool = True) -> None:
        """Installs or upgrades the chart. If that succeeds, `values` also apply to later upgrades."""
        wanted = merged(self.values, values or {})
        self.helm("upgrade", self.chart, "--install", "--values=-", *["--wait"] * wait, stdin=json.dumps(wanted))
        self.values = wanted
        if wait:
            self.wait_ready()

    def rollback(self) -> None:
        """Returns to the previous revision and its values."""
        self.helm("rollback", "--wait")
        self.values = json.loads(self.rig.helm("get", "values", self.name, "-n", self.namespace, "--output=json"))
        self.wait_ready()

"""Measures the time from `helm install` to a cached read, and warm reads in a pod against a mount on its node."""

import os
import statistics
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from bench import harness
from bench.harness import Figure, Run
from kubernetes.csi_workload import Pod, inline
from kubernetes.release import Release
from kubernetes.rig import started

INSTALL_SECONDS_MAX = 45
HOST_SHARE_MIN = 0.9
FILE_MIB = 1024
PASSES = 8


def install(run: Run) -> Iterator[Figure]:
    """The images are on the node already. Each round installs three masters, a worker and the CSI driver, with TLS."""
    rig, seconds = run.cleanup.enter_context(started()), []
    for _ in range(run.rounds):
        release = Release(rig, {"master": {"replicas": 3}}, csi=True)
        start = time.perf_counter()
        with release:
            (release.store / "file").write_text("data")
            release.token_secret("alice", "alice")
            with Pod(release, inline(release, "alice", mountOptions="direct_io")) as pod:
                assert pod.sh("cat file") == "data"
                release.wait_until_cached("/data/file")
                assert pod.sh("cat file") == "data"
                seconds.append(time.perf_counter() - start)
    yield Figure(
        "`helm install` to the first cached read in a pod",
        f"{statistics.median(seconds):.0f} s ({min(seconds):.0f} to {max(seconds):.0f})",
        f"≤ {INSTALL_SECONDS_MAX} s",
        statistics.median(seconds) <= INSTALL_SECONDS_MAX,
    )


def warm_read(run: Run) -> Iterator[Figure]:
    """Both mounts read the same worker by short circuit. With `direct_io`, every read reaches the mount's daemon."""
    rig, mib = run.cleanup.enter_context(started()), run.scaled(FILE_MIB)
    release = run.cleanup.enter_context(Release(rig, csi=True))
    with open(release.store / "file", "wb") as file:
        file.writelines(os.urandom(1 << 20) for _ in range(mib))
    release.token_secret("alice", "alice")
    pod = run.cleanup.enter_context(Pod(release, inline(release, "alice", mountOptions="direct_io")))
    mount_point = mount_on_node(run, release)

    def on_node(script: str) -> str:
        return rig.run("env", f"--chdir={mount_point}", rig.directory / "tools/debian/bin/busybox", "sh", "-ec", script)

    def mib_per_second(shell: Callable[[str], str]) -> float:
        clock = "cut -d' ' -f1 /proc/uptime"
        script = f"{clock}; for _ in $(seq {PASSES}); do dd if=file of=/dev/null bs=1M; done; {clock}"
        start, end = map(float, shell(script).split())
        return mib * PASSES / (end - start)

    shells: list[Callable[[str], str]] = [pod.sh, on_node]
    for shell in shells:
        shell("cat file >/dev/null")
    release.wait_until_cached("/data/file")
    pairs = [[mib_per_second(shell) for shell in shells] for _ in range(run.rounds)]
    in_pod, on_host = (statistics.median(rates) for rates in zip(*pairs, strict=True))
    yield Figure(
        f"warm read of {mib:,} MiB with `direct_io`: a pod against a mount on its node",
        f"{in_pod:,.0f} MiB/s against {on_host:,.0f} MiB/s: {in_pod / on_host:.0%}",
        f"≥ {HOST_SHARE_MIN:.0%}",
        in_pod >= HOST_SHARE_MIN * on_host,
    )


def not_run(run: Run) -> Iterator[Figure]:
    yield Figure("Kubernetes", "not run: it needs root, Debian and micromamba")


def mount_on_node(run: Run, release: Release) -> Path:
    """Mounts /data as Alice, outside any container."""
    rig, ca, token, mount_point = release.rig, run.directory / "ca.crt", run.directory / "token", run.directory / "data"
    ca.write_text(release.get("configmap", f"{release.name}-ca")["data"]["ca.crt"])
    token.write_text(release.goosefs("token", "create", "--user", "alice"))
    mount_point.mkdir()
    # The worker advertises its socket under the path that pods see.
    rig.run("mkdir", "-p", "/run/goosefs")
    rig.run("ln", "-sfT", f"/run/goosefs-sockets/{release.namespace}/{release.name}", "/run/goosefs/sockets")
    settings = [
        f"-Dgoosefs.master.hostname={release.get('pod', release.master(0))['status']['podIP']}",
        f"-Dgoosefs.security.tls.ca.file={ca}",
        f"-Dgoosefs.security.token.file={token}",
    ]
    rig.run(os.environ["GOOSEFS_BIN"], "fuse", "mount", "-o", "direct_io", mount_point, "/data", *settings)
    run.cleanup.callback(rig.run, "umount", mount_point)
    return mount_point


if __name__ == "__main__":
    rows = {"install": install, "warm-read": warm_read}
    harness.main(rows if os.environ.get("GOOSEFS_TEST_RIG") else dict.fromkeys(rows, not_run))

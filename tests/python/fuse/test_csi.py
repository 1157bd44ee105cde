"""The CSI driver without Kubernetes. The tests in ../kubernetes run it under a real kubelet."""

import contextlib
import errno
import getpass
import json
import os
import shutil
import subprocess
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from signal import SIGCONT, SIGKILL, SIGSTOP, SIGTERM

import pytest

from conftest import START_SECONDS, eventually, free_ports, get
from fuse import csi_node
from fuse.conftest import UPDATE, consistently, content, fails, needs_root
from fuse.csi_node import Node, refused
from security.clusters import SecuredCluster
from security.credentials import Site

pytestmark = needs_root


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with contextlib.closing(SecuredCluster(tmp_path_factory.mktemp("csi"))) as cluster:
        yield cluster.start()


@pytest.fixture
def node(secured):
    """The driver's own site file has the superuser's certificate, which no volume may use."""
    with contextlib.closing(Node(secured.binary, secured.admin.site.path, volumes_max=4)) as node:
        node.start("plugin", "mounts")
        yield node
        assert "panicked" not in node.log()


@pytest.fixture
def user():
    return f"user-{uuid.uuid4().hex[:8]}"


@pytest.fixture
def volume(secured, user):
    """The arguments that publish the home of `user`."""
    return {"secret": {"token": secured.token(user).read_text()}, "path": secured.home(user)}


@pytest.fixture
def pod(node, volume, start_process):
    """A process without privileges in the volume "v"."""
    process = start_process(node.publish("v", **volume))
    process.become(45678, 45678)
    return process


def daemon(pod):
    return int(pod.getxattr(".", "system.goosefs.daemon").split()[0])


def certificate_secret(file):
    chain, marker, key = file.read_text().partition("-----BEGIN PRIVATE KEY")
    return {"tls.crt": chain, "tls.key": marker + key}


def test_calls_are_idempotent_and_delete_no_data(secured, node, volume, pod, user):
    pod.mkdir("d", 0o700)
    pod.write_file("d/f", b"data")
    node.publish("v", **volume)
    with refused(csi_node.ALREADY_EXISTS, "recreate the pod"):
        node.publish("v", **volume | {"path": "/"})
    assert (pod.read_file("d/f"), len(node.mount_points())) == (b"data", 1)
    pid = daemon(pod)
    for _ in range(2):
        node.unpublish("v")
    eventually(lambda: not os.path.exists(f"/proc/{pid}"))
    assert not (node.home / "v").exists() and os.listdir(node.state) == []
    assert json.loads(secured.cli("fs", "stat", "--json", f"/{user}/d/f"))["owner"] == user
    assert volume["secret"]["token"].strip() not in node.log()
    with refused(csi_node.INTERNAL, "not empty"):
        (node.home / "v/local").mkdir(parents=True)
        node.unpublish("v")


def test_a_refused_volume_names_the_cause_and_leaves_nothing(secured, node, volume):
    """Compare juicefs-csi-driver issue 241, where a failed mount leaked its daemon."""
    secured.cli("fs", "mkdir", "/private/inner")
    secured.cli("fs", "chmod", "700", "/private")
    invalid = {
        "is not allowed": {"mountOptions": "ro,goosefs.security.login.username=admin"},
        '"suid" is not allowed': {"mountOptions": "suid"},
        "needs a numeric id": {"mountOptions": "uid=-1"},
        '"gid" needs a number': {"group": "1,suid"},
        '"user" is not supported': {"user": "admin"},
        "gfs://": {"path": f"gfs://{secured.address}/"},
        "..": {"path": f"{volume['path']}/../private"},
        "nodePublishSecretRef": {"secret": {}},
        "access mode": {"mode": 0},
        "only letters": {"secret": {"user": "${goosefs.home}"}},
    }
    denied = {
        "credential is missing": {"secret": {"user": "admin"}},
        "token": {"secret": {"token": "wrong"}},
        "certificate": {"secret": {"tls.crt": "a", "tls.key": "b"}},
        "volumeMode Filesystem": {"is_block": True},
        "may not execute": {"path": "/private/inner"},
    }
    missing = {"does not exist": {"path": "/missing"}}
    by_code = {csi_node.INVALID_ARGUMENT: invalid, csi_node.FAILED_PRECONDITION: denied, csi_node.NOT_FOUND: missing}
    for code, cases in by_code.items():
        for text, change in cases.items():
            with refused(code, text):
                node.publish("v", **volume | change)
            assert (node.mount_points(), os.listdir(node.state), (node.home / "v").exists()) == ([], [], False)


def test_a_read_only_volume_stays_so_and_root_has_only_its_users_access(secured, node, volume, start_process):
    secured.cli("fs", "touch", f"{volume['path']}/theirs")
    secured.cli("fs", "chmod", "600", f"{volume['path']}/theirs")
    root = start_process(node.publish("v", mode=csi_node.READ_ONLY_MANY, group="77", mountOptions="rw", **volume))
    assert root.stat("theirs").st_gid == 77
    with fails(errno.EROFS):
        root.mkdir("d")
    with fails(errno.EACCES):
        root.read_file("theirs")


def test_a_closed_directory_cannot_be_opened(secured, volume, pod):
    """BusyBox's `ls`, `cp -r` and `tar` would take it for an empty one."""
    secured.cli("fs", "mkdir", f"{volume['path']}/theirs")
    secured.cli("fs", "chmod", "700", f"{volume['path']}/theirs")
    with fails(errno.EACCES):
        os.close(os.open(pod.mount.path / "theirs", os.O_RDONLY | os.O_DIRECTORY))


def test_a_chown_by_an_init_container_succeeds_and_gives_nothing_away(secured, node, volume, start_process):
    mount = node.publish("v", **volume)
    start_process(mount).write_file("f", b"data")
    before = secured.cli("fs", "ls", volume["path"])
    subprocess.run(["chown", "-R", "1001:1001", mount.path], check=True)
    assert secured.cli("fs", "ls", volume["path"]).split()[:3] == before.split()[:3]
    assert start_process(mount).stat("f").st_uid == 0


def in_container(mount, *command):
    """Runs a command as user 45678 in a bind mount without any restrictive flag, as container runtimes make them."""
    script = 'mount --bind "$0" "$0"; mount -o remount,bind,rw,suid,dev,exec "$0"; cd "$0"; exec "$@"'
    user = ["setpriv", "--reuid=45678", "--regid=45678", "--clear-groups"]
    words = ["unshare", "--mount", "sh", "-ec", script, mount.path, *user, *command]
    return subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=120).stdout


def test_a_setuid_program_does_not_make_a_pod_root(secured, node, volume, pod):
    script = f"cp {shutil.which('id')} id; chmod 6755 id; ./id -u; ./id -g"
    assert in_container(pod.mount, "sh", "-ec", script) == "45678\n45678\n"
    secured.cli("fs", "chmod", "6755", f"{volume['path']}/id")
    assert in_container(node.publish("other", **volume), "sh", "-ec", "ls; ./id -u") == "id\n45678\n"
    pod.mkdir("d")
    pod.chmod("d", 0o1770)
    assert pod.stat("d").st_mode & 0o7777 == 0o1770


def test_noexec_and_ro_hold_in_a_container(node, volume, pod):
    pod.write_file("script", b"#!/bin/sh\necho ran\n")
    pod.chmod("script", 0o755)
    assert in_container(pod.mount, "./script") == "ran\n"
    restricted = node.publish("restricted", mountOptions="noexec,ro,nocto", **volume)
    assert "echo ran" in in_container(restricted, "cat", "script")
    assert "Read-only" in in_container(restricted, "touch", "new")
    assert "Permission denied" in in_container(restricted, "./script")


def test_a_running_pod_keeps_its_options_when_the_volume_is_edited(node, volume, pod, start_process):
    node.stop("plugin", SIGTERM)
    node.start("plugin")
    for change in ({"mountOptions": "uid=7"}, {"mountOptions": "misspelled"}, {"mode": csi_node.READ_ONLY_MANY}):
        node.publish("v", **volume | change)
        pod.write_file("f", b"data")
        assert pod.stat("f").st_uid == 0
    with refused(csi_node.ALREADY_EXISTS, "readOnly"):
        node.publish("v", is_read_only=True, **volume)
    assert start_process(node.publish("new", volume_id="v", mountOptions="uid=7", **volume)).stat("f").st_uid == 7


def test_every_pod_that_the_scheduler_admits_gets_its_volume(secured, volume):
    def inline(pod):
        return volume | {"csi.storage.k8s.io/ephemeral": "true", "csi.storage.k8s.io/pod.name": pod}

    with contextlib.closing(Node(secured.binary, secured.admin.site.path, volumes_max=1)) as node:
        node.start("plugin", "mounts")
        for pod in ("a", "b"):
            node.publish(f"{pod}-inline", **inline(pod))
            node.publish(f"{pod}-claim", volume_id="claim", **volume)
        assert len(node.mount_points()) == 4
        with refused(csi_node.RESOURCE_EXHAUSTED, "this node"):
            node.publish("second-claim", **volume)
        with refused(csi_node.RESOURCE_EXHAUSTED, "this pod"):
            node.publish("second-inline", **inline("a"))


def test_the_plugin_is_ready_only_with_a_mounts_process(secured):
    ports = dict(zip(("plugin", "mounts", "controller"), free_ports(3), strict=True))
    with contextlib.closing(Node(secured.binary, secured.admin.site.path)) as node:
        for role, port in ports.items():
            node.flags[role].append(f"--health=127.0.0.1:{port}")
        node.start("plugin")
        eventually(lambda: get(ports["plugin"], "/healthz") == "")
        assert not node.is_ready() and get(ports["plugin"], "/readyz") is None
        node.start("mounts", "controller")
        eventually(lambda: all(get(port, "/readyz") == "" for port in ports.values()), START_SECONDS)
        assert node.is_ready()
        node.stop("mounts", SIGKILL)
        assert not node.is_ready()


def test_statistics_match_df_and_do_not_wait_for_an_absent_daemon(node, pod):
    def matches_df():
        status = pod.statvfs(".")
        return 0 < node.usage("v")["bytes"] == (status.f_blocks - status.f_bfree) * status.f_frsize

    pod.write_file("f", content(100_000))
    eventually(matches_df)
    with refused(csi_node.NOT_FOUND, "not published"):
        node.usage("v", "another-volume")
    node.stop("mounts", SIGTERM)
    with refused(csi_node.FAILED_PRECONDITION, "no daemon"):
        node.usage("v")


def test_a_volume_of_an_unsecured_cluster_acts_as_the_secrets_user(shared, user, tmp_path, start_process):
    shared.cli("fs", "mkdir", f"/{user}")
    shared.cli("fs", "chown", user, f"/{user}")
    site = Site(tmp_path / "site.properties", {"goosefs.master.rpc.addresses": shared.address})
    with contextlib.closing(Node(shared.binary, site.path)) as node:
        node.start("plugin", "mounts")
        start_process(node.publish("v", {"user": user}, path=f"/{user}")).write_file("f", b"data")
    assert json.loads(shared.cli("fs", "stat", "--json", f"/{user}/f"))["owner"] == user


def test_a_rotated_secret_reaches_the_running_volume(secured, node, user, start_process):
    path, certificate = secured.home(user), secured.authority.issue(user)
    pod = start_process(node.publish("v", certificate_secret(certificate), path=path))
    secured.cli("cert", "revoke", certificate)
    eventually(lambda: not pod.access(".", os.W_OK))
    node.publish("v", certificate_secret(secured.authority.issue(user)), path=path)
    eventually(lambda: pod.access(".", os.W_OK))
    pod.write_file("f", b"data")


def test_open_files_and_locks_survive_every_restart(secured, node, volume, pod, start_process):
    def restart(role, signal):
        node.stop(role, signal)
        node.start(role)

    def upgrade():
        old = node.processes["mounts"]
        node.start("mounts")
        old.terminate()
        restart("plugin", SIGTERM)
        assert old.wait(START_SECONDS) == 0

    steps = [(restart, role, signal) for signal in (SIGTERM, SIGKILL) for role in ("plugin", "mounts")]
    fd, counter = pod.create("open", UPDATE), start_process(pod.mount)
    pod.lock(fd, "flock")
    pod.write_file("count", b"0")
    for number, (step, *arguments) in enumerate([*steps, (upgrade,), (lambda: os.kill(daemon(pod), SIGKILL),)]):
        pod.write_all(fd, content(1000, number))
        counter.start("increment", "count", "flock", 10)
        step(*arguments)
        counter.result()
        node.publish("v", **volume)
        assert not counter.is_free("open", "flock")
    pod.close(fd)
    assert pod.read_file("open") == b"".join(content(1000, number) for number in range(6))
    assert int(secured.cli("fs", "cat", f"{volume['path']}/count")) == 60


def waits_for_a_page(pid):
    """Returns whether a thread of the process sleeps uninterruptibly."""
    return "D" in subprocess.check_output(["ps", "-L", "-o", "state=", "-p", str(pid)], text=True)


def test_a_stopping_supervisor_lets_one_daemon_finish_a_slow_read(cluster, bucket, proxy, tmp_path, start_process):
    """Each new daemon drops the pages of files that are open for writing, so one of its threads waits for the read."""
    bucket.put_many({"f": b"data"})
    cluster.cli("fs", "ls", "/data")
    site = Site(tmp_path / "site.properties", {"goosefs.master.rpc.addresses": cluster.address})
    with contextlib.closing(Node(cluster.binary, site.path)) as node:
        node.start("plugin", "mounts")
        reader = start_process(node.publish("v", {"user": getpass.getuser()}, path="/data"))
        observer = start_process(reader.mount)
        # The open would otherwise cache the file.
        with proxy.refuse("GetObject"):
            fd = reader.create("f", UPDATE)
        with proxy.hold("GetObject") as fetch:
            reader.start("read_all", fd)
            fetch.wait()
            first = daemon(observer)
            os.kill(first, SIGKILL)
            eventually(lambda: daemon(observer) != first)
            # A daemon that is stopped before that thread waits can simply exit.
            eventually(lambda: waits_for_a_page(daemon(observer)), what="a thread that waits for the read")
            waiting = Path(f"/proc/{daemon(observer)}")
            supervisor = node.processes["mounts"]
            supervisor.terminate()

            def restarts():
                return node.log().count("starting another")

            # Recent kernels let that thread be killed. The supervisor may then leave at any time, and calls would wait.
            eventually(lambda: restarts() >= 2 or supervisor.poll() is not None, START_SECONDS, "a handover")
            consistently(lambda: restarts() <= 2 or not waiting.exists(), 2)
        assert supervisor.wait(START_SECONDS) == 0
        node.start("mounts")
        assert reader.result() == b"data"


def test_data_survives_that_the_killed_supervisor_had_not_passed_on(secured, node, volume, pod):
    pod.listdir(".")
    node.processes["mounts"].send_signal(SIGSTOP)
    fd = pod.create("f", UPDATE, b"uncommitted")
    node.stop("mounts", SIGKILL)
    node.start("mounts")
    pod.close(fd)
    assert secured.cli("fs", "cat", f"{volume['path']}/f") == "uncommitted"


@pytest.mark.parametrize(("first", "second"), [("plugin", "mounts"), ("mounts", "plugin")])
def test_the_last_holder_of_a_mount_waits_for_the_other(node, pod, first, second):
    fd = pod.create("f", UPDATE, b"data")
    node.stop(first, SIGTERM)
    node.processes[second].terminate()
    consistently(lambda: node.processes[second].poll() is None)
    node.start(first)
    assert node.processes[second].wait(START_SECONDS) == 0
    node.start(second)
    pod.close(fd)
    assert pod.read_file("f") == b"data"


def test_a_lost_mount_fails_and_can_be_published_again_or_removed(node, volume, pod, start_process):
    """Compare Fluid issue 3444, where a dead mount kept its pod from being deleted."""
    pod.write_file("f", b"data")
    node.publish("other", **volume)
    for role in ("plugin", "mounts"):
        node.stop(role, SIGKILL)
    node.start("plugin", "mounts")
    with fails(errno.ENOTCONN):
        pod.write_file("g", b"must not reach the local disk")
    node.unpublish("other")
    assert start_process(node.publish("v", **volume)).listdir(".") == ["f"]
    assert len(node.mount_points()) == len(os.listdir(node.state)) == 1


def test_concurrent_calls_wait_for_a_slow_daemon_and_unpublishing_needs_none(node, volume):
    """Compare juicefs-csi-driver issue 276 and pull request 1234, where concurrent and repeated calls collided."""
    node.processes["mounts"].send_signal(SIGSTOP)
    with ThreadPoolExecutor(4) as pool:
        calls = pool.map(lambda name: node.publish(name, **volume), "abcd")
        eventually(lambda: len(node.mount_points()) == 4)
        with refused(csi_node.ABORTED, "in progress"):
            node.publish("a", **volume)
        with refused(csi_node.RESOURCE_EXHAUSTED, "maxVolumesPerNode"):
            node.publish("e", **volume)
        node.processes["mounts"].send_signal(SIGCONT)
        list(calls)
        node.stop("mounts", SIGKILL)
        list(pool.map(node.unpublish, "abcd"))
    assert node.mount_points() == os.listdir(node.state) == []

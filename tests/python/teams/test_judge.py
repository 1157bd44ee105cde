"""Applies random changes of rights through a mount and the S3 gateway, and to a local file system as the judge."""

import dataclasses
import errno
import os
import random
import re
import subprocess
from pathlib import Path

import pytest

from conftest import eventually, free_ports, get, rounds
from freshness.support import metric
from fuse.conftest import NO_TIMEOUTS, fuse_device, needs_root, start_mount, start_process  # noqa: F401
from fuse.process import Process
from fuse.tools import program
from s3.gateway import Endpoint, local_port

pytestmark = needs_root

# The groups of each user's processes, primary first. None of the ids has a name on the host.
GROUPS = {45001: [46001], 45002: [46002, 46001], 45003: [46003]}
GIDS = [46001, 46002, 46003]
# Processes on the mount lack this group, so only the cluster knows its members.
CLUSTER_GID = 46004
CLUSTER_MEMBERS = [45002, 45003]
DEPTH_MAX = 3
# Besides the users: a stranger, and a stand-in for root that has no privileges.
PROBED_UIDS = [*GROUPS, 45008, 45009]
PROBED_GIDS = [0, *GIDS, CLUSTER_GID, 46009]
SMALL_CACHE_BYTES = 512 << 10
EXPIRY = {"goosefs.master.metadata.walk.interval": "50ms", "goosefs.master.metadata.expiry.unused.time": "1s"}


@dataclasses.dataclass
class User:
    local: Process
    mounted: Process
    gateway: Endpoint
    # A process in the user's own mount, where the kernel checks nothing and the master decides.
    direct: Process | None = None


class Judge:
    def __init__(self, cluster, bucket, mount, own_mounts, local, users, is_evicting):
        self.cluster = cluster
        self.bucket = bucket
        self.mount = mount
        self.own_mounts = own_mounts
        self.local = local
        self.users = users
        self.random = random.Random()
        self.is_evicting = is_evicting
        self.names = 0
        self.outcomes = set()

    def run(self, seed, cycles, steps):
        self.random.seed(seed)
        self.apply(0, "mkdir", "d", 0o777)
        self.apply(0, "chmod", "d", 0o777)
        for uid in GROUPS:
            self.apply(uid, "mkdir", f"d/d{uid}", 0o777)
            self.apply(uid, "make_file", f"d/d{uid}/f", 0o600)
        changes = [self.chmod, self.chown, self.setfacl, self.create, self.rename, self.write, self.put, self.remove]
        losses = [self.drop_entry, self.drop_tree, self.delete_outside, self.expire]
        for _ in range(cycles):
            for forget in self.random.sample(losses, len(losses)):
                for change in self.random.choices(changes, [3, 2, 6, 4, 3, 1, 1, 1], k=steps):
                    self.compare(change())
                for change in [self.s3_copy, self.s3_move, self.s3_delete, self.s3_refill]:
                    self.compare(change())
                if self.is_evicting:
                    metrics = get(self.cluster.ports["worker_web"], "/metrics")
                    assert re.search(r'left_blocks_total.*reason="room"} [1-9]', metrics), "the cache must evict"
                print(forget.__name__)
                self.compare(forget())
        self.compare("d")
        assert self.outcomes > {"ok"}, "some calls must succeed, and some must be refused"

    def paths(self, top="d"):
        top = self.local / top
        return sorted(str(path.relative_to(self.local)) for path in [top, *top.rglob("*")] if path.exists())

    def pick(self, kinds="df"):
        """Returns a directory (d) or a file (f) below the top one."""
        found = [path for path in self.paths()[1:] if Path(path).name[0] in kinds]
        return self.random.choice(found) if found else self.put()

    def new_path(self, kind):
        parents = [path for path in self.paths() if (self.local / path).is_dir() and path.count("/") < DEPTH_MAX - 1]
        self.names += 1
        return f"{self.random.choice(parents)}/{kind}{self.names}"

    def actor(self, path):
        return self.random.choice([0, *GROUPS, *[(self.local / path).stat().st_uid] * 4])

    def bits(self):
        return self.random.choice([7, 7, 5, 0, self.random.randrange(8), self.random.randrange(8)])

    def apply(self, uid, *call):
        user = self.users[uid]
        expected = user.local.outcome(*call)
        print(uid, *call, "->", expected)
        assert user.mounted.outcome(*call) == expected
        self.outcomes.add(expected)

    def apply_s3(self, uid, call, method, key, **options):
        """Makes a local call and the equivalent S3 request. Returns whether they succeeded."""
        expected = self.users[uid].local.outcome(*call)
        print(uid, method, *call, "->", expected)
        response = self.users[uid].gateway.request(method, f"/data/{key}", **options)
        assert response.code == (None if expected == "ok" else "AccessDenied"), response.body
        return expected == "ok"

    def force_eviction(self):
        """Writes a new file that takes half of the cache."""
        self.names += 1
        response = self.users[0].gateway.request("PUT", f"/data/ballast{self.names}", bytes(SMALL_CACHE_BYTES // 2))
        assert response.status == 200, response.body

    def compare(self, top):
        # The gateway starts last after a restart.
        local_port(self.cluster)
        if self.is_evicting:
            self.force_eviction()
        for mount in [self.mount, *self.own_mounts]:
            mount.note_progress()
        paths = self.paths(top)
        if not paths:
            assert not (self.mount / top).exists()
            return
        for uid in GROUPS:
            user = self.users[uid]
            for process in (user.local, user.mounted, user.direct):
                process.start("survey", paths)
            expected = user.local.result()
            assert user.direct.result() == expected, f"the master's decisions for {uid}"
            assert user.mounted.result() == expected, f"the mount's decisions for {uid}"
        command = ["getfacl", "-n", *paths]
        assert self.mount.sh('"$@"', *command) == subprocess.check_output(command, cwd=self.local, text=True)

    # Each change, and each way to forget, returns the top of the tree that it may have affected.

    def chmod(self):
        path = self.pick()
        special = self.random.randrange(4) if (self.local / path).is_dir() else 0
        self.apply(self.actor(path), "chmod", path, special << 9 | self.bits() << 6 | self.bits() << 3 | self.bits())
        return path

    def chown(self):
        path = self.pick()
        uid = self.random.choice([0, self.actor(path)])
        self.apply(uid, "chown", path, self.random.choice([-1, -1, *GROUPS]), self.random.choice([-1, *GIDS]))
        return path

    def setfacl(self):
        path = self.pick()
        scope = self.random.choice(["", "d:"]) if (self.local / path).is_dir() else ""
        named = [f"u:{uid}" for uid in GROUPS] + [f"g:{gid}" for gid in [*GIDS, CLUSTER_GID, CLUSTER_GID]]
        tags = self.random.sample([*named, "u:", "g:", "m:", "o:"], self.random.randint(1, 4))
        spec = ",".join(f"{scope}{tag}:{self.bits()}" for tag in tags)
        forms = [["-m", spec], ["-n", "-m", spec], ["-x", scope + self.random.choice(named)], ["-b"], ["-k"]]
        [arguments] = self.random.choices(forms, [10, 2, 2, 1, 1])
        # The owner or root. For other users, setfacl succeeds if the ACL that they see needs no change.
        self.apply(self.random.choice([0, (self.local / path).stat().st_uid]), "setfacl", *arguments, path)
        return path

    def create(self):
        kind = self.random.choice("dff")
        path = self.new_path(kind)
        uid = self.actor(os.path.dirname(path))
        self.apply(uid, "umask", self.random.choice([0o002, 0o022, 0o077]))
        self.apply(uid, "mkdir" if kind == "d" else "make_file", path, self.random.choice([0o777, 0o777, 0o750, 0o666]))
        return path

    def rename(self):
        source = self.pick()
        kind = Path(source).name[0]
        target = self.pick(kind) if self.random.randrange(4) == 0 else self.new_path(kind)
        self.apply(self.actor(source), "rename", source, target)
        return target

    def write(self):
        path = self.pick("f")
        self.apply(self.actor(path), "add_data", path, self.random.choice([os.O_APPEND, os.O_TRUNC]))
        assert (self.mount / path).read_bytes() == (self.local / path).read_bytes()
        return path

    def remove(self):
        path = self.pick()
        self.apply(self.random.choice([*GROUPS]), "rmdir" if (self.local / path).is_dir() else "unlink", path)
        return path

    def put(self):
        """Another program adds an object, which is like a new file of the directory's owner and group."""
        path = self.new_path("f")
        print("put", path)
        self.bucket.put(path, b"data")
        self.cluster.cli("fs", "ls", "-f", f"/data/{os.path.dirname(path)}")
        self.make_loaded_file(path)
        return path

    def make_loaded_file(self, path):
        self.apply(0, "umask", 0o022)
        self.users[0].local.make_file(path, 0o666)
        directory = (self.local / path).parent.stat()
        os.chown(self.local / path, directory.st_uid, directory.st_gid)

    def is_private(self, path):
        """Returns whether the file is owner-only, or a new object beside it would have a further reader."""
        if (self.local / path).stat().st_mode & 0o077 == 0:
            return True
        sibling = f"{path}-sibling"
        self.make_loaded_file(sibling)
        owner = (self.local / sibling).stat().st_uid or PROBED_UIDS[-1]
        usual = self.users[0].local.readers(sibling, PROBED_UIDS, PROBED_GIDS)
        (self.local / sibling).unlink()
        own = self.users[0].local.readers(path, PROBED_UIDS, PROBED_GIDS)
        return any(uid != owner and [uid, gid] not in own for uid, gid in usual)

    def excludes_a_reader(self, target, source):
        """Returns whether the default ACL above `target` excludes a reader of `source`, other than their owners."""
        if "system.posix_acl_default" not in os.listxattr((self.local / target).parent):
            return False
        sibling = f"{target}-sibling"
        self.make_loaded_file(sibling)
        os.chown(self.local / sibling, (self.local / target).stat().st_uid, -1)
        usual = self.users[0].local.readers(sibling, PROBED_UIDS, PROBED_GIDS)
        (self.local / sibling).unlink()
        owner = (self.local / source).stat().st_uid or PROBED_UIDS[-1]
        own = self.users[0].local.readers(source, PROBED_UIDS, PROBED_GIDS)
        return any(uid != owner and [uid, gid] not in usual for uid, gid in own)

    def s3_copy(self, moves=False):
        source = self.pick("f")
        target = self.new_path("f")
        uid = self.actor(source)
        is_private = self.is_private(source)
        self.apply(uid, "umask", 0o022)
        call = ["copy_file", source, target, 0o600 if is_private else 0o666]
        if self.apply_s3(uid, call, "PUT", target, headers={"x-amz-copy-source": f"data/{source}"}):
            assert self.bucket.get(target) == (self.local / target).read_bytes()
            if is_private and not self.excludes_a_reader(target, source):
                self.users[uid].local.outcome("copy_rights", source, target)
            elif is_private and uid == 0:
                os.chown(self.local / target, (self.local / source).stat().st_uid, -1)
            if moves:
                self.apply_s3(uid, ["unlink", source], "DELETE", source)
                self.compare(source)
        return target

    def s3_move(self):
        return self.s3_copy(moves=True)

    def s3_delete(self):
        path = self.pick("f")
        self.apply_s3(self.actor(path), ["unlink", path], "DELETE", path)
        return os.path.dirname(path)

    def s3_refill(self):
        """A job deletes all keys of a directory that has rights of its own, and writes there again."""
        leaves = [it for it in self.paths() if (self.local / it).is_dir() and not any((self.local / it).glob("d*"))]
        path = self.random.choice(leaves)
        root = self.users[0].gateway
        # No directory inherits the sticky bit.
        self.apply(0, "chmod", path, (self.local / path).stat().st_mode & 0o7777 | 0o1000)
        for file in self.paths(path)[1:]:
            self.apply_s3(0, ["unlink", file], "DELETE", file)
        assert root.request("DELETE", f"/data/{path}/").status == 204
        assert self.bucket.keys(f"{path}/") == []
        writers = [uid for uid, user in self.users.items() if user.local.access(path, os.W_OK | os.X_OK)]
        uid = self.random.choice(writers)
        self.apply(uid, "umask", 0o022)
        for is_marker in self.random.sample([True, False], 2):
            if is_marker:
                assert root.request("PUT", f"/data/{path}/").status == 200
            else:
                self.apply_s3(uid, ["make_file", f"{path}/f", 0o666], "PUT", f"{path}/f", body=b"data")
        return path

    def drop_entry(self):
        path = self.pick()
        self.cluster.cli("fs", "rm", "-R", "--goosefsOnly", f"/data/{path}")
        return path

    def drop_tree(self):
        self.cluster.cli("fs", "rm", "-R", "--goosefsOnly", "/data/d")
        self.cluster.restart()
        return "d"

    def delete_outside(self):
        path = self.pick()
        objects = {key: self.bucket.get(key) for key in self.bucket.keys(path) if f"{key}/".startswith(f"{path}/")}
        listing = ["fs", "ls", "-R", "-f", f"/data/{os.path.dirname(path)}"]
        for key in objects:
            self.bucket.delete(key)
        # The files must go. A private directory may stay.
        assert {f"/data/{key}" for key in objects}.isdisjoint(self.cluster.cli(*listing).split())
        for key, data in objects.items():
            self.bucket.put(key, data)
        assert f"/data/{path}" in self.cluster.cli(*listing).split()
        return path

    def expire(self):
        # Only loaded entries expire.
        self.put()
        settings = self.cluster.overrides
        self.cluster.overrides = settings | EXPIRY
        self.cluster.restart()
        eventually(lambda: metric(self.cluster, "MetadataExpired") > 0, 60, "metadata to expire")
        self.cluster.overrides = settings
        self.cluster.restart()
        return "d"


@pytest.fixture
def local(tmp_path):
    program("setfacl")
    directory = tmp_path / "local"
    directory.mkdir()
    directory.chmod(0o755)
    with pytest.raises(OSError) as raised:
        os.getxattr(directory, "system.posix_acl_default")
    if raised.value.errno == errno.EOPNOTSUPP:
        pytest.skip("the temporary directory does not support ACLs")
    return directory


@pytest.fixture
def judge(local, cache, start_cluster, bucket, start_mount, start_process):  # noqa: F811
    settings = {"goosefs.proxy.web.port": free_ports(1)[0]}
    if cache == "evicting":
        settings["goosefs.worker.tieredstore.level0.dirs.quota"] = SMALL_CACHE_BYTES
    cluster = start_cluster(settings)

    def connect(user):
        return Endpoint.create_key(cluster.cli, local_port(cluster), user)

    def start(directory, uid=0, gids=(0,)):
        process = start_process()
        process.load(str(Path(__file__).with_name("judge_calls.py")))
        process.chdir(str(directory))
        process.umask(0o022)
        process.become(uid, gids[0], gids)
        return process

    mount = start_mount(cluster, options=f"allow_other,{NO_TIMEOUTS}")
    users = {0: User(start(local), start(mount.path), connect("root"))}
    own_mounts = []
    for uid, gids in GROUPS.items():
        all_gids = [*gids, CLUSTER_GID] if uid in CLUSTER_MEMBERS else gids
        for gid in all_gids:
            cluster.cli("group", "add", gid, uid)
        own = start_mount(cluster, options=f"goosefs.security.login.username={uid},{NO_TIMEOUTS}")
        own_mounts.append(own)
        users[uid] = User(start(local, uid, all_gids), start(mount.path, uid, gids), connect(uid), start(own.path))
    return Judge(cluster, bucket, mount, own_mounts, local, users, is_evicting=cache == "evicting")


@pytest.mark.parametrize("cache", ["default", pytest.param("evicting", marks=pytest.mark.full)])
def test_rights_match_a_local_file_system_whatever_the_cache_forgets(judge):
    judge.run(seed=0, cycles=1, steps=8)


@pytest.mark.full
@pytest.mark.parametrize(
    ("seed", "cache"), [(seed, "evicting" if seed % 2 else "default") for seed in range(1, 1 + min(rounds(4), 20))]
)
def test_rights_match_a_local_file_system_in_longer_runs(judge, seed):
    judge.run(seed, cycles=2, steps=25)


@pytest.mark.parametrize("cache", ["default"])
def test_a_cluster_group_grants_what_two_local_groups_grant_only_in_parts(judge):
    judge.apply(0, "make_file", "f", 0o600)
    judge.apply(0, "setfacl", "-m", f"g:46001:w,g:46002:r,g:{CLUSTER_GID}:rw", "f")
    judge.compare("f")

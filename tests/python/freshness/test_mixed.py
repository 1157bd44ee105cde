"""Random operations through the gateway, a mount and the native client, beside direct calls on one MinIO bucket."""

import os
import random
import time

import pytest

from freshness.support import keys, read
from s3.gateway import restart

KEYS = [f"{directory}/{name}" for directory in ["a", "a.b", "a/c"] for name in ["x", "y"]]
FRESHNESS_SECONDS = 1
STEPS = 150
ROUNDS = int(os.environ.get("GOOSEFS_TEST_ROUNDS", 2))


class Lake:
    """Each operation returns whether it took effect. One that names a stale or missing file may be refused."""

    def __init__(self, cluster, bucket, s3, mount, directory):
        self.cluster, self.bucket, self.s3, self.mount, self.directory = cluster, bucket, s3, mount, directory

    def write(self, path, key, content):
        if path == "direct":
            return self.bucket.put(key, content)
        if path == "gateway":
            return self.s3.put_object(Bucket="data", Key=key, Body=content)
        if path == "mount":
            return (self.mount / key).write_bytes(content)
        (self.directory / "upload").write_bytes(content)
        return self.command("copyFromLocal", self.directory / "upload", f"/data/{key}")

    def read(self, path, key):
        if path == "native":
            done = self.cluster.run("fs", "cat", f"/data/{key}")
            assert done.returncode == 0 or "not exist" in done.stderr, done.stderr
            return done.stdout.encode() if done.returncode == 0 else None
        try:
            return read(self.s3, key) if path == "gateway" else (self.mount / key).read_bytes()
        except (self.s3.exceptions.NoSuchKey, FileNotFoundError):
            return None

    def delete(self, path, key):
        if path == "direct":
            return self.bucket.delete(key) or True
        if path == "gateway":
            return self.s3.delete_object(Bucket="data", Key=key)
        return (self.mount / key).unlink() or True if path == "mount" else self.command("rm", f"/data/{key}")

    def copy(self, path, source, target):
        if path == "native":
            return self.command("cp", f"/data/{source}", f"/data/{target}")
        return self.s3.copy_object(Bucket="data", Key=target, CopySource=f"data/{source}")

    def move(self, path, source, target):
        if path == "native":
            return self.command("mv", f"/data/{source}", f"/data/{target}")
        if path == "mount":
            return (self.mount / source).rename(self.mount / target)
        return self.copy(path, source, target) and self.delete(path, source)

    def append(self, key, content):
        with open(self.mount / key, "ab") as file:
            return file.write(content)

    def command(self, *arguments):
        return self.cluster.run("fs", *arguments).returncode == 0


def attempt(lake, operation, *arguments):
    try:
        return bool(operation(*arguments))
    except (lake.s3.exceptions.NoSuchKey, OSError):
        return False


@pytest.mark.full
@pytest.mark.minio
@pytest.mark.parametrize("seed", range(ROUNDS))
def test_no_version_is_lost_and_no_read_is_too_old(start_cluster, bucket, connect, start_mount, tmp_path, seed):
    cluster = start_cluster(flags=["--freshness", f"{FRESHNESS_SECONDS}s"])
    bucket.put_many({f"{os.path.dirname(key)}/keep": b"keep" for key in KEYS})
    lake = Lake(cluster, bucket, connect(cluster).client(), start_mount(cluster), tmp_path)
    rng, objects, effects = random.Random(seed), bucket.contents(), 0
    # The earlier states of each key, with a time by which they had ended.
    past = {key: [] for key in KEYS}
    for step in range(STEPS):
        action = rng.choice(["write"] * 4 + ["read"] * 4 + ["delete", "copy", "move", "append", "list"])
        path = rng.choice(["gateway", "mount", "native"] + ["direct"] * 3 * (action in ["write", "delete"]))
        (key, other), content, expected = rng.sample(KEYS, 2), f"<{step}>".encode(), dict(objects)
        what, began = f"step {step}: {action} {key} ({other}) by {path}", time.monotonic()
        if action == "read":
            allowed = [objects.get(key)] + [state for state, ended in past[key] if ended >= began - FRESHNESS_SECONDS]
            assert lake.read(path, key) in allowed, what
        elif action == "list":
            assert keys(lake.s3) == sorted(objects), what
        elif action == "write" and attempt(lake, lake.write, path, key, content):
            expected[key] = content
        elif action == "append" and attempt(lake, lake.append, key, content):
            expected[key] = objects.get(key, b"") + content
        elif action == "delete" and attempt(lake, lake.delete, path, key):
            expected.pop(key, None)
        elif action in ["copy", "move"] and attempt(lake, getattr(lake, action), path, key, other):
            expected[other] = expected.pop(key) if action == "move" else expected[key]
        assert bucket.contents() == expected, what
        for changed in (key for key in KEYS if expected.get(key) != objects.get(key)):
            past[changed].append((objects.get(changed), time.monotonic()))
        effects += expected != objects
        objects = expected
        if step == STEPS // 2:
            lake.s3 = restart(cluster)
    assert effects > STEPS // 5

"""Reads /data in the same way on each access path. Paths are relative to /data."""

import os

from freshness.support import names, read

# No name or attribute expires by itself during a test.
LONG_TIMEOUTS = "attr_timeout=600,entry_timeout=600"


class MountReader:
    def __init__(self, mount):
        self.mount = mount

    def list(self, directory):
        return sorted(os.listdir(self.mount / directory))

    def exists(self, path):
        return (self.mount / path).exists()

    def read(self, path):
        return (self.mount / path).read_bytes()


class GatewayReader:
    def __init__(self, s3):
        self.s3 = s3

    def list(self, directory):
        page = self.s3.list_objects_v2(Bucket="data", Prefix=f"{directory}/", Delimiter="/")
        return sorted(key.removeprefix(f"{directory}/").rstrip("/") for key in keys_and_prefixes(page))

    def exists(self, path):
        try:
            self.s3.head_object(Bucket="data", Key=path)
        except self.s3.exceptions.ClientError as error:
            if error.response["Error"]["Code"] != "404":
                raise
            return False
        return True

    def read(self, path):
        return read(self.s3, path)


class CommandReader:
    def __init__(self, cluster):
        self.cluster = cluster

    def list(self, directory):
        return sorted(names(self.cluster, f"/data/{directory}"))

    def exists(self, path):
        done = self.cluster.run("fs", "test", "-e", f"/data/{path}")
        assert done.returncode in (0, 1) and not done.stderr, done.stderr
        return done.returncode == 0

    def read(self, path):
        return self.cluster.cli("fs", "cat", f"/data/{path}").encode()


class OfficialReader:
    def __init__(self, cluster):
        self.fs = cluster.client({"goosefs.user.metadata.cache.enabled": "false"})

    def list(self, directory):
        return sorted(status.name for status in self.fs.list_status(f"/data/{directory}"))

    def exists(self, path):
        return self.fs.exists(f"/data/{path}")

    def read(self, path):
        return self.fs.read_file(f"/data/{path}")


def start_readers(cluster, connect, start_mount):
    """Returns the readers by name. Give each its own directory, so that none profits from another's recheck."""
    return {
        "mount": MountReader(start_mount(cluster, LONG_TIMEOUTS)),
        "gateway": GatewayReader(connect(cluster).client()),
        "command": CommandReader(cluster),
        "official": OfficialReader(cluster),
    }


def keys_and_prefixes(page):
    assert not page["IsTruncated"]
    return [it["Key"] for it in page.get("Contents", [])] + [it["Prefix"] for it in page.get("CommonPrefixes", [])]


def contents(reader, directory):
    return {name: reader.read(f"{directory}/{name}") for name in reader.list(directory)}


def put_files(bucket, directory, files):
    for name, content in files.items():
        bucket.put(f"{directory}/{name}", content)

"""The access paths to /data behind one interface.

`read` and `status` return None for a missing file. `list` maps the names in a directory to their status. A change
returns whether it took effect, because one that names a stale or missing file may be refused.
"""

import concurrent.futures
import dataclasses
import functools
import os
import stat
import subprocess

import botocore.exceptions
import goosefs
from py4j.protocol import Py4JJavaError

from freshness.support import documents, read
from package.staging import stage

HEADERS = ["ContentType", "CacheControl", "Metadata"]


@dataclasses.dataclass
class Status:
    """A field is None if the call does not report it. `modified` is in whole seconds."""

    length: int | None = None
    modified: int | None = None
    headers: dict | None = None
    is_directory: bool = False

    @classmethod
    def of_object(cls, response):
        headers = {name: response.get(name) for name in HEADERS}
        return cls(response["ContentLength"], int(response["LastModified"].timestamp()), headers)


def unless(errors, *phrases):
    """Makes a method return None instead of raising `errors`. With `phrases`, the message must contain one."""

    def decorate(method):
        @functools.wraps(method)
        def call(*arguments):
            try:
                return method(*arguments)
            except errors as error:
                if phrases and not any(phrase in str(error) for phrase in phrases):
                    raise
                return None

        return call

    return decorate


class AccessPath:
    # The changes that the client refuses after it was served an outdated version.
    guarded_changes = ()
    # The time that the client's own caches add to the freshness bound.
    cache_seconds = 0

    def __repr__(self):
        return type(self).__name__


class Gateway(AccessPath):
    def __init__(self, s3):
        self.s3 = s3

    @unless(botocore.exceptions.ClientError, "(NoSuchKey)")
    def read(self, key):
        return read(self.s3, key)

    @unless(botocore.exceptions.ClientError, "(404)")
    def status(self, key):
        return Status.of_object(self.s3.head_object(Bucket="data", Key=key))

    def list(self, directory):
        page = self.s3.list_objects_v2(Bucket="data", Prefix=f"{directory}/", Delimiter="/")
        entries = {it["Key"]: Status(it["Size"], int(it["LastModified"].timestamp())) for it in page["Contents"]}
        entries |= {it["Prefix"][:-1]: Status(is_directory=True) for it in page.get("CommonPrefixes", [])}
        return {os.path.basename(key): status for key, status in entries.items()}

    def write(self, key, content):
        return self.s3.put_object(Bucket="data", Key=key, Body=content, ContentType="text/csv", Metadata={"by": "us"})

    @unless(botocore.exceptions.ClientError, "(PreconditionFailed)")
    def delete(self, key):
        return self.s3.delete_object(Bucket="data", Key=key)

    @unless(botocore.exceptions.ClientError, "(NoSuchKey)")
    def copy(self, source, target):
        return self.s3.copy_object(Bucket="data", Key=target, CopySource=f"data/{source}")

    def move(self, source, target):
        return self.copy(source, target) and self.delete(source)


class Mounted(AccessPath):
    """A mount without attribute caches. `reader` says who reads; the test's own thread makes all changes."""

    READERS = ["the same thread", "another thread", "another process"]
    guarded_changes = ("delete", "move", "write")

    def __init__(self, mount):
        self.mount = mount
        self.reader = self.READERS[0]

    def __repr__(self):
        return f"{super().__repr__()} (read by {self.reader})"

    @unless(FileNotFoundError)
    def read(self, key):
        file = self.mount / key
        if self.reader == "another process":
            done = subprocess.run(["cat", file], capture_output=True, env=os.environ | {"LC_ALL": "C"})
            assert done.returncode == 0 or b"No such file" in done.stderr, done.stderr
            return done.stdout if done.returncode == 0 else None
        if self.reader == "another thread":
            with concurrent.futures.ThreadPoolExecutor(1) as pool:
                return pool.submit(file.read_bytes).result()
        return file.read_bytes()

    @unless(FileNotFoundError)
    def status(self, key):
        found = (self.mount / key).stat()
        return Status(found.st_size, int(found.st_mtime), is_directory=stat.S_ISDIR(found.st_mode))

    def list(self, directory):
        return {name: self.status(f"{directory}/{name}") or Status() for name in os.listdir(self.mount / directory)}

    @unless(OSError)
    def write(self, key, content):
        return (self.mount / key).write_bytes(content)

    @unless(OSError)
    def append(self, key, content):
        with open(self.mount / key, "ab") as file:
            return file.write(content)

    @unless(OSError)
    def delete(self, key):
        (self.mount / key).unlink()
        return True

    @unless(OSError)
    def move(self, source, target):
        return (self.mount / source).rename(self.mount / target)


class CachingMount(Mounted):
    """A mount with default options. Its listings report only names, because the kernel caches attributes."""

    # One second each in the daemon and in the kernel.
    cache_seconds = 2

    def list(self, directory):
        return {entry.name: Status(is_directory=entry.is_dir()) for entry in os.scandir(self.mount / directory)}


class Native(AccessPath):
    def __init__(self, cluster):
        self.cluster = cluster

    def read(self, key):
        output = self._query("cat", f"/data/{key}")
        return None if output is None else output.encode()

    def status(self, key):
        return self.list(key).get(os.path.basename(key))

    def list(self, directory):
        entries = documents(self._query("ls", "--json", f"/data/{directory}") or "")
        return {os.path.basename(entry["path"]): self._convert(entry) for entry in entries}

    def write(self, key, content):
        upload = self.cluster.directory / "upload"
        upload.write_bytes(content)
        return self._change("copyFromLocal", upload, f"/data/{key}")

    def delete(self, key):
        return self._change("rm", f"/data/{key}")

    def copy(self, source, target):
        return self._change("cp", f"/data/{source}", f"/data/{target}")

    def move(self, source, target):
        return self._change("mv", f"/data/{source}", f"/data/{target}")

    def _query(self, *arguments):
        done = self.cluster.run("fs", *arguments)
        if "look the file up again" in done.stderr:
            # The read of an uncached file finds that its object is gone. An overwrite must not fail it.
            done = self.cluster.run("fs", *arguments)
            assert done.returncode != 0, "the first read of an existing object failed"
        assert done.returncode == 0 or "not exist" in done.stderr, done.stderr
        return done.stdout if done.returncode == 0 else None

    def _change(self, *arguments):
        return self.cluster.run("fs", *arguments).returncode == 0

    def _convert(self, entry):
        return Status(entry["length"], entry["lastModificationTimeMs"] // 1000, is_directory=entry["folder"])


class Downloads(Native):
    """The command line, which reads with `copyToLocal`."""

    def read(self, key):
        download = self.cluster.directory / "download"
        download.unlink(missing_ok=True)
        return None if self._query("copyToLocal", f"/data/{key}", download) is None else download.read_bytes()


class Package(AccessPath):
    """The fsspec file system of `goosefs_io`."""

    guarded_changes = ("delete", "move", "write")

    def __init__(self, cluster):
        stage()
        from goosefs_io import GooseFileSystem

        self.fs = GooseFileSystem(cluster.address, skip_instance_cache=True)

    @unless(FileNotFoundError)
    def read(self, key):
        return self.fs.cat_file(f"/data/{key}")

    @unless(FileNotFoundError)
    def status(self, key):
        return self._convert(self.fs.info(f"/data/{key}"))

    def list(self, directory):
        return {os.path.basename(it["name"]): self._convert(it) for it in self.fs.ls(f"/data/{directory}", detail=True)}

    @unless(OSError)
    def write(self, key, content):
        self.fs.pipe_file(f"/data/{key}", content)
        return True

    @unless(OSError)
    def append(self, key, content):
        with self.fs.open(f"/data/{key}", "ab") as file:
            return file.write(content)

    @unless(OSError)
    def delete(self, key):
        self.fs.rm_file(f"/data/{key}")
        return True

    @unless(OSError)
    def copy(self, source, target):
        self.fs.cp_file(f"/data/{source}", f"/data/{target}")
        return True

    @unless(OSError)
    def move(self, source, target):
        self.fs.mv(f"/data/{source}", f"/data/{target}")
        return True

    def _convert(self, entry):
        return Status(entry["size"], int(entry["mtime"]), is_directory=entry["type"] == "directory")


class Official(AccessPath):
    REFUSALS = (goosefs.exceptions.NotFound, goosefs.exceptions.AlreadyExists)

    def __init__(self, cluster):
        self.cluster = cluster
        self.connect()

    def connect(self):
        self.fs = self.cluster.client({"goosefs.user.metadata.cache.enabled": "false"})

    @unless(goosefs.exceptions.NotFound)
    def read(self, key):
        try:
            return self.fs.read_file(f"/data/{key}")
        except goosefs.exceptions.GoosefsError:
            # An official client fails once if an uncached object was replaced.
            return self.fs.read_file(f"/data/{key}")

    @unless(goosefs.exceptions.NotFound)
    def status(self, key):
        return self._convert(self.fs.get_status(f"/data/{key}"))

    def list(self, directory):
        return {entry.name: self._convert(entry) for entry in self.fs.list_status(f"/data/{directory}")}

    @unless(REFUSALS)
    def write(self, key, content):
        return self.fs.write_file(f"/data/{key}", content, write_type=goosefs.WriteType.CacheThrough)

    @unless(REFUSALS)
    def delete(self, key):
        self.fs.delete(f"/data/{key}")
        return True

    @unless(REFUSALS)
    def move(self, source, target):
        self.fs.rename(f"/data/{source}", f"/data/{target}")
        return True

    def _convert(self, entry):
        return Status(entry.length, entry.last_modification_time_ms // 1000, is_directory=entry.is_folder())


class Gfs(AccessPath):
    """Hadoop's `FileSystem`, whose rename never replaces a file."""

    guarded_changes = ("delete", "write")

    def __init__(self, job):
        self.job = job

    @unless(Py4JJavaError, "FileNotFoundException")
    def read(self, key):
        try:
            return self.job.read(key)
        except Py4JJavaError as error:
            # A stream knows its length, so it fails once if an uncached object was replaced (READ-8).
            if "VersionMismatchException" not in str(error):
                raise
            return self.job.read(key)

    @unless(Py4JJavaError, "FileNotFoundException")
    def status(self, key):
        return self._convert(self.job.fs.getFileStatus(self.job.path(key)))

    def list(self, directory):
        return {it.getPath().getName(): self._convert(it) for it in self.job.fs.listStatus(self.job.path(directory))}

    @unless(Py4JJavaError)
    def write(self, key, content):
        self.job.write(key, content)
        return True

    @unless(Py4JJavaError)
    def delete(self, key):
        return self.job.fs.delete(self.job.path(key), False)

    @unless(Py4JJavaError)
    def move(self, source, target):
        return self.job.fs.rename(self.job.path(source), self.job.path(target))

    def _convert(self, entry):
        return Status(entry.getLen(), entry.getModificationTime() // 1000, is_directory=entry.isDirectory())

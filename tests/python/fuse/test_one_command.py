"""`goosefs mount` and `goosefs umount`, judged by what the store has counted and holds."""

import concurrent.futures
import contextlib
import errno
import http.client
import json
import os
import re
import shutil
import signal
import ssl
import subprocess
from pathlib import Path

import pytest

from clouds import vendors
from conftest import eventually
from fuse.account import Account
from fuse.conftest import APPEND, MIB, REWRITE, consistently, content, fails, needs_root
from fuse.test_commands import SETUP, WRAPPER
from stores.s3 import ACCESS_KEY, SECRET_KEY, Bucket

README = Path(__file__).parents[3] / "README.md"
DATA = content(2 * MIB)


@pytest.fixture
def user(tmp_path, proxy):
    with contextlib.closing(Account(tmp_path / "my home", proxy.endpoint)) as account:
        yield account
    for log in account.home.glob(".goosefs/**/fuse.log"):
        print(log.read_text()[-4000:])
        assert "panicked" not in log.read_text()


@pytest.fixture
def uri(bucket):
    bucket.put("prefix/d/f", DATA)
    return f"s3://{bucket.name}/prefix"


def cached_bytes(user, path):
    return json.loads(user.cli("fs", "du", "-s", "--json", path))["cachedBytes"]


def is_served_from_cache(path, proxy):
    proxy.clear()
    assert path.read_bytes() == DATA
    return not proxy.requests("GetObject")


def test_the_readmes_example_fetches_once_and_leaves_no_process(user, uri, proxy):
    block = re.search(r"^```sh\n(.*?)^```", README.read_text(), re.MULTILINE | re.DOTALL)[1]
    start, cold, warm, stop = block.replace("s3://bucket/prefix", uri).replace("FILE", "d/f").splitlines()

    def sh(line):
        return subprocess.check_output(["bash", "-ec", line], env=user.environment, text=True, timeout=120)

    mount = user.adopt("lake", sh(start))
    assert re.search(f"endpoint +{proxy.endpoint}", mount.output)
    assert re.search("credentials .*environment", mount.output)
    assert "(up to 10.00GB)" in mount.output
    assert mount.directory("cache").parent == user.home / ".cache/goosefs"
    sh(cold)
    assert proxy.requests("GetObject")
    proxy.clear()
    sh(warm)
    assert not proxy.requests("GetObject")
    assert is_served_from_cache(mount / "d/f", proxy)
    sh(stop)
    assert mount.has_ended()
    assert os.listdir(mount.path) == []


def test_writes_go_through_and_the_next_mount_has_the_cache_with_its_own_options(user, uri, bucket, proxy):
    # These settings are for another cluster.
    user.environment |= {"GOOSEFS_WRITE_TYPE": "MUST_CACHE", "GOOSEFS_SECURITY_TOKEN": "other"}
    mount = user.mount(uri, "--cache-dir", "fast disk", "--cache-size", "100MB")
    assert "(up to 100.00MB)" in mount.output
    assert (mount / "d/f").read_bytes() == DATA
    (mount / "new").write_bytes(b"written")
    assert bucket.get("prefix/new") == b"written"
    user.cli("umount", "mnt")
    bucket.put("prefix/new", b"changed outside")

    flags = ["--cache-dir", "fast disk", "--read-only", "--freshness", "strict"]
    mount = user.mount(uri.replace("s3:", "s3a:") + "/", *flags, at="elsewhere")
    assert is_served_from_cache(mount / "d/f", proxy)
    assert cached_bytes(user, "elsewhere/d") == len(DATA)
    assert (mount / "new").read_bytes() == b"changed outside"
    bucket.put("prefix/new", b"again")
    assert (mount / "new").read_bytes() == b"again"
    with fails(errno.EROFS):
        (mount / "new").unlink()
    user.cli("umount", "elsewhere")
    bucket.put("prefix/new", b"while unmounted")

    mount = user.mount(uri)
    assert (mount / "new").read_bytes() == b"while unmounted"
    (mount / "new").unlink()
    assert bucket.keys("prefix/new") == []


@pytest.mark.minio
def test_the_same_bucket_name_at_another_endpoint_has_its_own_cache(user, uri, bucket, moto_server):
    other = Bucket(moto_server, bucket.name)
    other.put("prefix/d/f", DATA[::-1])
    assert (user.mount(uri, "--freshness", "never") / "d/f").read_bytes() == DATA
    user.cli("umount", "mnt")
    user.environment["AWS_ENDPOINT_URL"] = moto_server.endpoint
    assert (user.mount(uri, "--freshness", "never") / "d/f").read_bytes() == DATA[::-1]


def test_an_idle_mount_restores_its_deleted_cache(user, uri, proxy):
    mount = user.mount(uri, "-o", "direct_io")
    blocks = mount.directory("cache") / "blocks"
    blocks.rename(user.home / "deleted")
    eventually(blocks.exists, what="a new cache")
    eventually(lambda: is_served_from_cache(mount / "d/f", proxy))


def test_deleting_the_cache_loses_nothing_and_caching_resumes(user, uri, bucket, proxy):
    mount = user.mount(uri, "-o", "direct_io")
    (mount / "link").symlink_to("d/f")
    user.cli("fs", "load", "mnt/d")
    with open(mount / "open", "wb", buffering=0) as file:
        file.write(DATA * 3)
        # A pass fails if the worker adds a file meanwhile.
        eventually(lambda: subprocess.run(["rm", "-rf", user.home / ".cache"]).returncode == 0)
        file.write(DATA)
    assert bucket.get("prefix/open") == DATA * 4
    eventually(lambda: is_served_from_cache(mount / "link", proxy) and (mount.directory("cache") / "blocks").exists())
    assert (mount / "open").read_bytes() == DATA * 4
    user.cli("umount", "mnt")
    shutil.rmtree(user.home / ".cache")

    mount = user.mount(uri)
    assert not is_served_from_cache(mount / "link", proxy)
    user.cli("doctor", "mnt")
    site = {"GOOSEFS_CONFIG_FILE": str(mount.directory("state") / "client-site.properties")}
    assert user.run("fsadmin", "worker", "ls", variables=site).stdout.count("127.0.0.1") == 1
    user.cli("umount", "mnt")
    shutil.rmtree(user.home / ".goosefs")

    assert (user.mount(uri) / "d/f").read_bytes() == DATA
    eventually(lambda: not mount.directory("cache").exists(), what="the removal of the orphaned cache")


@pytest.mark.full
def test_files_larger_than_the_cache_are_read_and_written(user, uri, bucket):
    mount = user.mount(uri, "--cache-size", "3MB", "-o", "direct_io")
    (mount / "large").write_bytes(DATA * 5)
    assert (mount / "d/f").read_bytes() == DATA
    assert (mount / "large").read_bytes() == bucket.get("prefix/large") == DATA * 5


def test_the_same_command_recovers_after_kill_9(user, uri, bucket, proxy, start_process):
    mount = user.mount(uri)
    user.cli("fs", "load", "mnt")
    writer = start_process(mount)
    (mount / "log").touch()
    writer.lock(writer.create("log", APPEND, b"line"), "flock")
    writer.create("unfinished", REWRITE, DATA * 4)
    mount.kill()
    eventually(mount.has_ended)

    mount = user.mount(uri)
    assert is_served_from_cache(mount / "d/f", proxy)
    assert start_process(mount).is_free("log", "flock")
    (mount / "unfinished").write_bytes(b"repeated")
    assert bucket.get("prefix/unfinished") == b"repeated"
    # The daemon must not wait for servers that are gone.
    os.kill(mount.pids[0], signal.SIGKILL)
    eventually(mount.has_ended)
    user.cli("umount", "mnt")
    assert os.listdir(mount.path) == []


@pytest.mark.parametrize("flags", [[], pytest.param(["--read-only"], marks=pytest.mark.full)])
def test_a_crash_leaves_no_empty_file_that_hides_an_object(user, uri, bucket, proxy, start_process, flags):
    mount = user.mount(uri, "--freshness", "strict")
    (mount / "d/empty").touch()
    (mount / "d/link").symlink_to("f")
    writer = start_process(mount)
    writer.create("d/abandoned", REWRITE, b"partial")
    writer.create("d/repeated", REWRITE, b"partial")
    mount.kill()
    eventually(mount.has_ended)
    bucket.put("prefix/d/repeated", b"from another host")

    proxy.clear()
    mount = user.mount(uri, *flags)
    assert (mount / "d/repeated").read_bytes() == b"from another host"
    assert sorted(os.listdir(mount / "d")) == ["empty", "f", "link", "repeated"]
    assert not proxy.requests("DeleteObject")


@pytest.mark.full
def test_concurrent_commands_mount_each_directory_once(user, uri):
    with concurrent.futures.ThreadPoolExecutor() as pool:
        first, second, third = pool.map(lambda name: user.run("mount", uri, name), "aab")
    winner, loser = sorted([first, second], key=lambda done: done.returncode)
    mounts = [user.adopt("a", winner.stdout), user.adopt("b", third.stdout)]
    assert loser.returncode == 1
    assert "already mounted" in loser.stderr
    assert mounts[0].directory("cache") != mounts[1].directory("cache")
    for mount in mounts:
        assert (mount / "d/f").read_bytes() == DATA
        subprocess.run(["fusermount3", "-u", mount.path], check=True)
    last = max(mounts, key=lambda mount: mount.directory("state"))
    assert user.mount(uri, at=last.path.name).directory("cache") == last.directory("cache")
    eventually(lambda: all(mount.has_ended() for mount in mounts))


@pytest.mark.full
def test_umount_refuses_a_busy_mount_and_waits_for_the_last_upload(user, uri, bucket, proxy, start_process):
    mount = user.mount(uri)
    name = str(mount / "d/f")
    writer = start_process()
    writer.map_file(name, is_writable=True)
    assert "still in use" in user.refusal("umount", "mnt")
    writer.write_mapping(name, 0, b"late")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        with proxy.hold("PutObject") as upload:
            writer.unmap(name)
            upload.wait()
            unmounting = pool.submit(user.cli, "umount", "mnt")
            eventually(lambda: not os.path.ismount(mount.path))
            consistently(unmounting.running)
        unmounting.result()
    assert mount.has_ended()
    assert bucket.get("prefix/d/f") == b"late" + DATA[4:]


@pytest.mark.full
def test_a_foreground_mount_restarts_its_daemon_and_ends_at_sigterm(user, uri):
    command = ["goosefs", "mount", "--foreground", uri, user.home / "mnt"]
    with subprocess.Popen(command, env=user.environment, stdout=subprocess.PIPE, text=True) as process:
        try:
            mount = user.adopt("mnt", process.stdout.readline())
            user.cli("fuse", "restart", "mnt")
            assert (mount / "d/f").read_bytes() == DATA
        finally:
            process.terminate()
    assert process.returncode == 0
    assert os.listdir(mount.path) == []


def test_the_servers_need_the_users_certificate_and_no_file_or_argument_has_the_key(user, uri):
    mount = user.mount(uri)
    assert (mount / "d/f").read_bytes() == DATA
    state = mount.directory("state")
    assert {path.stat().st_mode & 0o777 for path in (state, mount.directory("cache"))} == {0o700}
    site = state / "client-site.properties"
    master = re.search("rpc.addresses=(.*)", site.read_text())[1]
    assert "TLS" in user.refusal("fs", "ls", f"gfs://{master}/")

    link = user.run("fsadmin", "ui", variables={"GOOSEFS_CONFIG_FILE": str(site)}).stdout
    master_web = re.search(r"https://(127.0.0.1:\d+)", link)[1]
    worker_web = re.search(r"worker started.* web=(127.0.0.1:\d+)", (state / "fuse.log").read_text())[1]
    context = ssl.create_default_context(cafile=state / "ca.pem")
    for address in (master_web, worker_web):
        with contextlib.closing(http.client.HTTPSConnection(address, context=context, timeout=60)) as connection:
            connection.request("GET", "/metrics/json")
            assert connection.getresponse().status in (401, 403)

    visible = [Path(f"/proc/{pid}/cmdline").read_bytes() for pid in mount.pids]
    user.cli("umount", "mnt")
    visible += [path.read_bytes() for path in state.rglob("*") if path.is_file()]
    assert not any(SECRET_KEY.encode() in data for data in [mount.output.encode(), *visible])


@pytest.mark.minio
def test_mistakes_are_named_and_leave_nothing(user, uri):
    (user.home / "file").touch()
    for expected, *arguments in [
        ("name the source first", "mnt", uri),
        ("no-such-bucket", "s3://no-such-bucket", "mnt"),
        ("not a directory", uri, "file"),
        ("overlaps the state", uri, "."),
        ("overlaps the store", f"file://{user.home}/bin", "bin/mnt"),
        ("at least 1MB", uri, "mnt", "--cache-size", "500"),
        ("allow_others", uri, "mnt", "-o", "allow_others"),
        ("--secret-file", uri, "mnt", "--attribute", "s3a.secretKey=x"),
        ("--secret-file", uri, "mnt", "-Ds3a.secretKey=x"),
        ("--attribute", uri, "mnt", "-Dgoosefs.underfs.s3.region=x"),
        ("chooses goosefs.security.tls.mode", uri, "mnt", "-o", "goosefs.security.tls.mode=off"),
    ]:
        assert expected in user.refusal("mount", *arguments)
    assert "Signature" in user.refusal("mount", uri, "mnt", variables={"AWS_SECRET_ACCESS_KEY": "wrong"})
    assert "not a GooseFS mount" in user.refusal("umount", "bin")
    assert sorted(os.listdir(user.home)) == [".goosefs", "bin", "file"]
    assert os.listdir(user.home / ".goosefs/mounts") == [".locks"]
    assert "overlaps the cache" in user.refusal("mount", uri, "mnt", "--cache-dir", "mnt/cache")


def test_a_profiles_rotated_key_is_reread(user):
    def write_key(name):
        (user.home / "keys").write_text(f"[team]\naws_access_key_id={name}\naws_secret_access_key=secret-{name}\n")

    with vendors.S3() as store:
        store.put("before", b"1")
        store.put("after", b"2")
        write_key("user")
        user.environment["AWS_SHARED_CREDENTIALS_FILE"] = "keys"
        mount = user.mount(store.uri, "--profile", "team", "--endpoint-url", store.endpoint, "--region", store.region)
        assert "team" in mount.output
        assert (mount / "before").read_bytes() == b"1"
        write_key("rotated")
        store.expired.add("user")
        assert (mount / "after").read_bytes() == b"2"


@pytest.mark.minio
@pytest.mark.full
def test_a_public_bucket_needs_no_key_even_after_a_mount_with_one(user, uri, bucket, proxy):
    resources = [f"arn:aws:s3:::{bucket.name}{suffix}" for suffix in ("", "/*")]
    rule = {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:ListBucket"], "Resource": resources}
    bucket.client.put_bucket_policy(
        Bucket=bucket.name, Policy=json.dumps({"Version": "2012-10-17", "Statement": [rule]})
    )
    keys = f"s3a.accessKeyId={ACCESS_KEY}\ns3a.secretKey={SECRET_KEY}"
    user.mount(uri, "--endpoint-url", proxy.endpoint, "--secret-file", "-", stdin=keys)
    user.cli("umount", "mnt")
    mount = user.mount(uri, "--no-sign-request")
    assert not is_served_from_cache(mount / "d/f", proxy)
    assert not any("authorization" in request.headers for request in proxy.requests("GetObject"))


@pytest.mark.full
@pytest.mark.parametrize("vendor", [vendors.Cos, vendors.Gcs, vendors.Oss])
def test_other_providers(user, vendor):
    with vendor() as store:
        store.put("f", b"stored")
        keys = "{}=user\n{}=secret-user".format(*store.key_properties)
        mount = user.mount(store.uri, *store.flags(with_key=False), "--secret-file", "-", stdin=keys)
        assert (mount / "f").read_bytes() == b"stored"
        (mount / "new").write_bytes(b"written")
        assert store.requests("PutObject", "new")


def test_cache_commands_take_local_paths_and_store_uris(user, uri, shared, proxy):
    user.environment["GOOSEFS_MASTER_ADDR"] = shared.address
    mount = user.mount(uri)
    (user.home / "link").symlink_to(mount / "d")
    user.cli("fs", "load", mount / "d")
    assert is_served_from_cache(mount / "d/f", proxy)
    eventually(lambda: cached_bytes(user, "mnt") == len(DATA))
    for path in ("link/f", mount / "d/*", f"file://{mount.path}/d", f"{uri}/d"):
        assert cached_bytes(user, path) == len(DATA)
    assert "not mounted" in user.refusal("fs", "du", f"{uri}-2")
    user.cli("fs", "pin", mount / "d/f")
    assert "pinned" in user.refusal("fs", "free", f"{uri}/d/f")
    user.cli("fs", "unpin", "link/f")

    assert "does not exist" in user.refusal("fs", "rm", mount / "d/f")
    shared.cli("fs", "mkdir", str(mount / "d"))
    assert user.cli("fs", "free", mount / "d").startswith(f"{mount.path}/d was")
    assert cached_bytes(user, "mnt/d") == len(DATA)
    user.cli("fs", "free", "mnt/d")
    eventually(lambda: cached_bytes(user, "mnt/d") == 0)


def test_loads_follow_an_outside_writer(user, uri, bucket, proxy):
    bucket.put_many({"prefix/d/deleted": b"old", "prefix/d/replaced": b"old"})
    mount = user.mount(uri, "--freshness", "1h")
    user.cli("fs", "loadMetadata", "-R", "mnt")
    bucket.delete("prefix/d/deleted")
    bucket.put("prefix/d/replaced", DATA)
    loaded = json.loads(user.cli("fs", "load", "--json", "mnt/d"))
    assert (loaded["files"], loaded["bytes"], loaded["failed"]) == (2, 2 * len(DATA), [])
    assert is_served_from_cache(mount / "d/replaced", proxy)

    bucket.put("prefix/d/added", b"new")
    user.cli("fs", "loadMetadata", "-R", "-F", "mnt")
    assert sorted(os.listdir(mount / "d")) == ["added", "f", "replaced"]


def test_a_cluster_is_mounted_and_found_through_its_mount(user, uri, cluster):
    source = f"gfs://{cluster.address}/data/prefix"
    assert "do not apply to a cluster" in user.refusal("mount", source, "mnt", "--cache-size", "1GB")
    mount = user.mount(source)
    mount.kill()
    eventually(mount.has_ended)
    mount = user.mount(source, "--read-only")
    assert user.cli("fs", "load", "mnt/d").startswith("/data/prefix/d loaded")
    assert (mount / "d/f").read_bytes() == DATA
    with fails(errno.EROFS):
        (mount / "d/f").unlink()
    user.environment["GOOSEFS_MASTER_ADDR"] = cluster.address
    eventually(lambda: cached_bytes(user, uri) == len(DATA))
    user.mount(uri, at="private")
    assert f"/data/prefix/d, {user.home}/private/d" in user.refusal("fs", "free", f"{uri}/d")
    user.cli("umount", "mnt")
    assert mount.has_ended()


@needs_root
def test_an_ordinary_user_shares_a_host_without_a_cluster():
    script = """
        ip link set lo up
        private_device 666
        mkdir -m 1777 /run/cache /run/bound
        as_nobody mkdir -p ~/store/d
        as_nobody goosefs mount file://$HOME/store "$M" --cache-dir /run/cache
        HOME=/run/other goosefs mount file://$HOME/store /run/second --cache-dir /run/cache -o allow_other
        as_nobody sh -ec 'echo mine >"$M/d/f"; test -O "$M/d/f"'
        grep mine ~/store/d/f
        as_nobody goosefs fs load "$M/d"
        as_nobody goosefs doctor "$M"
        chmod 755 /run/second
        as_nobody grep mine /run/second/d/f
        refuses 'only the account that mounted' as_nobody goosefs fs load /run/second
        refuses 'only the account that mounted' as_nobody goosefs doctor /run/second
        refuses 'only the account that mounted' as_nobody goosefs --mount /run/second ns ls
        refuses 'only the account that mounted' goosefs fs rm "file://$M/d/f"
        refuses 'Permission denied' as_nobody ls /run/other/.goosefs/mounts/file-*
        mount --bind /run/second/d /run/bound
        goosefs fs du /run/bound/f | grep ' /file/d/f$'
        as_nobody goosefs umount "$M"
        as_nobody goosefs mount file://$HOME/store "$M"
        as_nobody sh -c "$(declare -f field); kill -9 \\$(field supervisorPid) \\$(field pid)"
        as_nobody goosefs mount file://$HOME/store "$M"
        as_nobody grep mine "$M/d/f"
    """
    command = ["unshare", "--mount", "--net", "--pid", "--kill-child", "--mount-proc", "bash", "-euc", SETUP + script]
    environment = {"PATH": os.environ["PATH"]}
    subprocess.run([*command, "bash", os.environ["GOOSEFS_BIN"], WRAPPER], env=environment, check=True, timeout=240)

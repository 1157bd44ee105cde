"""Installs GooseFS in each supported way, without access to the checkout, and uses it as an unprivileged user."""

import configparser
import ensurepip
import itertools
import os
import pathlib
import re
import shutil
import subprocess
import sysconfig
import tarfile
import tempfile
import uuid
import venv
import zipfile

import pytest

from built_packages import CHECKOUT, TARGET, built_packages
from conftest import START_SECONDS, eventually
from kubernetes.test_chart import EVERYTHING, helm
from prerequisites import prepare
from private_root import PrivateRoot
from stores.s3 import ACCESS_KEY, SECRET_KEY, clean_environment

pytestmark = pytest.mark.full

SITE_FILE = "/etc/goosefs/goosefs-site.properties"
NOTICES = "THIRD-PARTY-NOTICES"


@pytest.fixture(scope="session")
def packages(tmp_path_factory):
    return built_packages(tmp_path_factory.mktemp("packages"))


@pytest.fixture
def host(tmp_path_factory):
    if os.path.exists("/etc/goosefs") or os.path.exists("/var/lib/goosefs"):
        pytest.skip("needs a machine on which GooseFS is not installed")
    try:
        host = PrivateRoot(tmp_path_factory.mktemp("host"), hidden=[CHECKOUT, TARGET, "/usr/local/bin"])
    except OSError as error:
        pytest.skip(f"needs root, overlayfs and the ip command: {error}")
    yield host
    host.close()


def test_the_tarball_installs_and_serves_a_file(host, packages):
    install_tarball(host, packages)
    check_contents(host, "/usr/local")
    start_services(host, "/usr/local")
    read_cold_then_warm(host, administrator="goosefs")

    host.run(f"echo '# edited' >>{SITE_FILE}")
    install_tarball(host, packages)
    assert host.run(f"tail -n 1 {SITE_FILE}") == "# edited"


@pytest.mark.skipif(not shutil.which("dpkg-shlibdeps"), reason="needs dpkg-dev")
def test_the_deb_installs_serves_a_file_and_keeps_data_when_purged(host, packages):
    host.copy_in(packages[".deb"], "/tmp/goosefs.deb")
    host.run("dpkg --install /tmp/goosefs.deb")
    status = host.run("dpkg --status goosefs")
    assert "libc6 (>= " in status and "libgcc-s1 (>= " in status
    check_contents(host, "/usr")
    start_services(host, "/usr")
    read_cold_then_warm(host, administrator="goosefs")

    host.run(f"echo '# edited' >>{SITE_FILE}; dpkg --install /tmp/goosefs.deb")
    assert host.run(f"tail -n 1 {SITE_FILE}") == "# edited"
    assert not host.succeeds(f"test -r {SITE_FILE}", "nobody")
    host.run("dpkg --purge goosefs")
    assert not host.succeeds(f"test -e /usr/bin/goosefs || test -e {SITE_FILE}")
    assert host.succeeds("test -s /var/lib/goosefs/secret.key", "goosefs")


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd-analyze")
def test_systemd_accepts_the_units(host, packages):
    install_tarball(host, packages)
    units = "goosefs-master.service goosefs-worker.service goosefs-proxy.service"
    assert "goosefs" not in host.run(f"systemd-analyze verify {units} 2>&1")


def test_every_example_in_the_site_file_is_a_valid_setting(host, packages):
    install_tarball(host, packages)
    host.run(rf"sed -i 's/^#\([a-z]\)/\1/' {SITE_FILE}")
    assert host.run("goosefs getConf goosefs.worker.hostname", "goosefs") == "w1"
    assert host.run("goosefs getConf 2>&1 >/dev/null", "goosefs") == ""


def test_the_chart_archive_renders_like_its_source(packages):
    archived = helm(EVERYTHING, "template", chart=packages[".tgz"])
    assert archived.returncode == 0, archived.stderr
    assert archived.stdout == helm(EVERYTHING, "template").stdout


def test_cargo_install_builds_a_binary_that_serves_a_file(host, repository):
    environment = os.environ | {"ROCKSDB_LIB_DIR": prepare("static-rocksdb"), "ROCKSDB_STATIC": "1"}
    # Cargo would confuse the artifacts of two checkouts in one target directory, so this build gets a copy.
    with tempfile.TemporaryDirectory(dir=TARGET) as build:
        copy_libraries(TARGET / "debug", pathlib.Path(build, "debug"))
        command = ["cargo", "install", "--locked", "--git", repository.as_uri(), "goosefs"]
        command += ["--root", build, "--target-dir", build, "--debug", *fast_build_flags()]
        subprocess.run(command, cwd=repository.parent, env=environment, check=True)
        host.copy_in(f"{build}/bin/goosefs", "/usr/local/bin/goosefs")
    host.spawn("goosefs local --dir /tmp/goosefs", "nobody")
    read_cold_then_warm(host, administrator="nobody")


def test_the_wheel_installs_and_works_after_a_fork(packages, own_local, tmp_path):
    assert "-cp313-abi3-" in packages[".whl"].name
    check_python_package(packages[".whl"], own_local, tmp_path)


def test_an_ordinary_user_installs_the_binarys_wheel_and_mounts_a_bucket(host, packages):
    if not os.environ.get("GOOSEFS_TEST_MINIO") or not host.succeeds("test -c /dev/fuse && python3 -V"):
        pytest.skip("needs MinIO, FUSE and the system's Python")
    assert "-py3-none-manylinux" in packages["bin"].name
    host.copy_in(packages["bin"], f"/tmp/{packages['bin'].name}")
    [pip] = pathlib.Path(pip_wheels()).glob("pip-*.whl")
    host.copy_in(pip, "/tmp/pip.whl")
    host.copy_in(os.environ["GOOSEFS_TEST_MINIO"], "/tmp/minio")
    host.run("useradd --create-home analyst; mknod -m 666 /tmp/fuse c 10 229; mount --bind /tmp/fuse /dev/fuse")
    minio = f"MINIO_ROOT_USER={ACCESS_KEY} MINIO_ROOT_PASSWORD={SECRET_KEY} MINIO_UPDATE=off MINIO_BROWSER=off"
    host.spawn(f"{minio} HOME=/tmp /tmp/minio server --quiet --address 127.0.0.1:9000 /tmp/objects")
    s3 = f"curl -sf --aws-sigv4 aws:amz:us-east-1:s3 -u {ACCESS_KEY}:{SECRET_KEY}"
    s3 += " -H x-amz-content-sha256:UNSIGNED-PAYLOAD http://127.0.0.1:9000/lake"
    eventually(lambda: host.succeeds(f"{s3} -X PUT"), START_SECONDS, "the bucket")
    host.run(f"{s3}/in -X PUT -d stored")

    script = f"""export HOME=/home/analyst AWS_ACCESS_KEY_ID={ACCESS_KEY} AWS_SECRET_ACCESS_KEY={SECRET_KEY}
        cd; python3 -m venv --without-pip env; . env/bin/activate
        python /tmp/pip.whl/pip install --no-index --disable-pip-version-check /tmp/goosefs_bin-*.whl
        goosefs mount s3://lake data --endpoint-url http://127.0.0.1:9000
        cp data/in data/out
        goosefs umount data"""
    host.run(script, "analyst")
    assert host.run(f"{s3}/out") == "stored"
    assert "PATH" not in host.run("readelf --dynamic /home/analyst/env/bin/goosefs")


def pip_wheels():
    """Returns the directory from which `ensurepip` installs."""
    return sysconfig.get_config_var("WHEEL_PKG_DIR") or pathlib.Path(ensurepip.__file__).with_name("_bundled")


def test_every_dependency_has_an_allowed_licence():
    subprocess.run([CHECKOUT / "x", "deny", "check", "licenses"], check=True)


def test_the_tarball_and_its_jar_carry_their_notices(packages, tmp_path):
    subprocess.run(["tar", "-xf", packages[".gz"], "-C", tmp_path, "--strip-components=1"], check=True)
    check_notices((tmp_path / "share/doc/goosefs" / NOTICES).read_text(), "goosefs")
    with zipfile.ZipFile(tmp_path / "share/goosefs/goosefs-hadoop.jar") as jar:
        check_notices(jar.read(f"META-INF/{NOTICES}").decode(), "hadoop")


@pytest.mark.parametrize(("kind", "crate"), [("bin", "goosefs"), (".whl", "python")])
def test_a_wheel_carries_and_declares_its_notices(packages, kind, crate):
    with zipfile.ZipFile(packages[kind]) as wheel:
        [metadata] = [path for path in zipfile.Path(wheel).iterdir() if path.name.endswith(".dist-info")]
        check_notices((metadata / "licenses" / NOTICES).read_text(), crate)
        assert f"\nLicense-File: {NOTICES}\n" in (metadata / "METADATA").read_text()
        assert f"/licenses/{NOTICES},sha256=" in (metadata / "RECORD").read_text()


def test_the_image_carries_the_notices_of_the_binary_and_the_system_files(tmp_path):
    subprocess.run([CHECKOUT / "x", "image", "--no-clients", "--rootfs", tmp_path / "root"], check=True)
    notices = (tmp_path / "root/usr/share/doc/goosefs" / NOTICES).read_text()
    check_notices(notices, "goosefs")
    for text in ["Erik Andersen", "GNU C Library", "GNU LESSER GENERAL PUBLIC LICENSE", "Mozilla Public License"]:
        assert text in notices
    assert "Written offer of source code: BusyBox" in notices


def check_notices(notices, crate):
    """Checks that every library which cargo links into the program of `crate` has an entry and a licence text."""
    command = ["cargo", "tree", "--locked", "--package", crate, "--edges=normal,no-proc-macro", "--prefix=none"]
    tree = subprocess.check_output([*command, "--color=never"], cwd=CHECKOUT, text=True)
    # Cargo prints our own crates with a path.
    linked = {" ".join(library) for library in re.findall(r"^(\S+) v(\S+)$", tree, re.MULTILINE)}
    listed = dict(re.findall(r"^(.+)\n    Licence: (.+)$", notices, re.MULTILINE))
    assert linked and linked <= listed.keys()
    assert {listed[library] for library in linked - libraries_with_a_grant(notices)} <= {"0BSD", "CC0-1.0"}
    assert "The Rust Standard Library is dual-licensed" in notices
    assert "GCC RUNTIME LIBRARY EXCEPTION" in notices
    if crate == "goosefs":
        for library in ["The LevelDB Authors", "LZ4 Library", "For Zstandard software", "xxHash", "Daan Leijen"]:
            assert library in notices
        assert "2011-present, Facebook" in notices
    else:
        assert "rocksdb" not in notices


def libraries_with_a_grant(notices):
    """Returns the libraries that have a text which grants rights. A file that only names a licence does not count."""
    grant = re.compile(r"permission\s+(is|to)|redistribution\s+and\s+use|hereby\s+grants|may\s+use,\s+modify", re.I)
    parts = notices.split("=" * 100 + "\n")[1:]
    libraries = set()
    for names, text in itertools.pairwise(parts):
        if grant.search(text):
            libraries.update(re.findall(r"^(\S+ \S+): ", names, re.MULTILINE))
    return libraries


def test_every_command_has_a_man_page(packages):
    reference = (CHECKOUT / "docs/reference/cli.md").read_text()
    commands = [name.replace(" ", "-") for name in re.findall(r"^## (goosefs .*)$", reference, re.MULTILINE)]
    with tarfile.open(packages[".gz"]) as tarball:
        pages = {pathlib.Path(name).name.removesuffix(".1.gz") for name in tarball.getnames() if "/man/man1/" in name}
    assert commands and {"goosefs", "goosefs-fs", *commands} <= pages
    assert not pages & {"goosefs-docs", "goosefs-help", "goosefs-kubernetes"}
    with zipfile.ZipFile(packages["bin"]) as wheel:
        names = [name for name in wheel.namelist() if ".data/data/share/man/man1/goosefs" in name]
    assert {pathlib.Path(name).stem for name in names} == pages


@pytest.mark.skipif(not shutil.which("man"), reason="needs man")
def test_man_shows_an_installed_page(host, packages):
    install_tarball(host, packages)
    page = host.run("man goosefs mount", "nobody")
    for text in ["Mount a bucket or a cluster", "--endpoint-url", "goosefs mount s3://"]:
        assert text in page


@pytest.mark.skipif(not shutil.which("man"), reason="needs man")
def test_a_man_page_keeps_the_layout_of_examples_and_tables(host, packages):
    install_tarball(host, packages)
    page = host.run("MANWIDTH=80 man goosefs-fuse-mount", "nobody")
    lines = [line.strip() for line in page.splitlines()]
    assert "goosefs fuse mount [OPTIONS] <MOUNTPOINT> [PATH]" in lines
    assert "ro                        read-only" in lines
    assert "goosefs fuse mount -o ro,allow_other /mnt/train gfs://m1:9200/data/train" in lines


def test_pip_builds_the_python_package_from_git_without_rocksdb(repository, own_local, tmp_path, monkeypatch):
    prepare("wheel")
    with tempfile.TemporaryDirectory(dir=TARGET) as build:
        copy_libraries(TARGET / "wheel/debug", pathlib.Path(build, "debug"))
        monkeypatch.setenv("CARGO_TARGET_DIR", build)
        monkeypatch.setenv("MATURIN_PEP517_ARGS", "--profile dev")
        check_python_package(f"git+{repository.as_uri()}", own_local, tmp_path)
        assert not list(pathlib.Path(build).glob("debug/build/*rocksdb*"))


def check_python_package(requirement, cluster, directory):
    venv.create(directory / "venv", symlinks=True, with_pip=True)
    python = directory / "venv/bin/python"
    flags = ["--disable-pip-version-check", "--no-cache-dir", "-c", CHECKOUT / "tests/python/requirements/fsspec.txt"]
    subprocess.run([python, "-m", "pip", "install", *flags, requirement], cwd=directory, check=True)
    installed = {path.name for path in directory.glob("venv/lib/*/site-packages/goosefs_io/*")}
    assert {"py.typed", "_native.pyi"} <= installed
    shutil.copy(CHECKOUT / "tests/python/package/programs/forks.py", directory)
    program = f"import forks; forks.print_owners('gfs://{cluster.address}/installed')"
    subprocess.run([python, "-c", program], cwd=directory, env=clean_environment(), check=True, timeout=120)
    assert cluster.cli("fs", "cat", "/installed/child") == "parent"


def install_tarball(host, packages):
    host.copy_in(packages[".gz"], "/tmp/goosefs.tar.gz")
    host.run("tar -xf /tmp/goosefs.tar.gz -C /usr/local --strip-components=1 --no-overwrite-dir")
    host.run("/usr/local/share/goosefs/setup-host")


def check_contents(host, prefix):
    assert "mount_point" in host.run("goosefs-fuse stat")
    sections = host.run(f"readelf --sections --wide {prefix}/bin/goosefs")
    assert ".text" in sections and ".symtab" not in sections and ".debug_info" not in sections
    libraries = host.run(f"ldd {prefix}/bin/goosefs")
    assert "libc.so" in libraries and "rocksdb" not in libraries
    assert not host.succeeds(f"test -r {SITE_FILE}", "nobody"), "the site file may hold credentials"
    assert host.succeeds(f"grep -q libgoosefs_hadoop.so {prefix}/share/goosefs/goosefs-hadoop.jar", "nobody")
    assert host.succeeds(f"grep -q _native.abi3.so {prefix}/share/goosefs/goosefs_io-*.whl", "nobody")
    assert host.succeeds(f"grep -q librocksdb-sys {prefix}/share/doc/goosefs/{NOTICES}", "nobody")
    assert ".TH goosefs-fs-ls 1" in host.run(f"zcat {prefix}/share/man/man1/goosefs-fs-ls.1.gz", "nobody")
    for name in ["alerts.yml", "dashboard.json"]:
        assert "Master_IsLeader" in host.run(f"cat {prefix}/share/goosefs/monitoring/{name}", "nobody")
    complete = f"""source {prefix}/share/bash-completion/completions/goosefs
        COMP_WORDS=(goosefs fs copyF); COMP_CWORD=2; _goosefs goosefs copyF fs; echo "${{COMPREPLY[@]}}" """
    assert host.run(complete, "nobody") == "copyFromLocal"
    for script in ["zsh/*/_goosefs", "fish/vendor_completions.d/goosefs.fish"]:
        assert "copyFromLocal" in host.run(f"cat {prefix}/share/{script}", "nobody")


def start_services(host, prefix):
    """Formats with the packaged site file, then runs each unit's command with its user, directory and environment."""
    host.run("goosefs format", "goosefs")
    for role in ["master", "worker"]:
        unit = configparser.ConfigParser()
        unit.read_string(host.run(f"cat {prefix}/lib/systemd/system/goosefs-{role}.service"))
        service = unit["Service"]
        assert host.run("id -u", service["User"]) != "0"
        host.spawn("cd {WorkingDirectory}; {Environment} {ExecStart}".format_map(service), service["User"])


def read_cold_then_warm(host, administrator):
    def is_ready():
        return host.succeeds("goosefs fsadmin report | grep 'Live Workers: 1'", administrator)

    def is_cached(percent):
        return f" {percent}% " in host.run("goosefs fs ls /data/file", "nobody")

    digest = host.run("umask 022; mkdir /tmp/store; head -c 3000000 /dev/urandom | tee /tmp/store/file | sha256sum")
    eventually(is_ready, START_SECONDS, "the worker to register")
    host.run("goosefs ns create data /tmp/store --readonly", administrator)
    assert is_cached(0)
    assert host.run("goosefs fs cat /data/file | sha256sum", "nobody") == digest
    eventually(lambda: is_cached(100), what="the file to be cached")
    # Now only the cache has the content.
    host.run("rm /tmp/store/file")
    assert host.run("goosefs fs cat /data/file | sha256sum", "nobody") == digest


@pytest.fixture
def repository(tmp_path):
    """A git repository with the working tree as its only commit. Cargo's clones of it are removed afterwards."""
    path = tmp_path / f"goosefs-{uuid.uuid4().hex}"
    subprocess.run(["git", "init", "--quiet", "--bare", path], check=True)
    git = ["git", f"--git-dir={path}", "--work-tree=.", "-c", "user.name=test", "-c", "user.email=test@example.com"]
    for arguments in ["add", "--all"], ["commit", "--quiet", "--no-gpg-sign", "--message=Snapshot"]:
        subprocess.run(git + arguments, cwd=CHECKOUT, check=True)
    yield path
    for clone in pathlib.Path(os.environ.get("CARGO_HOME", "~/.cargo")).expanduser().glob(f"git/*/{path.name}-*"):
        shutil.rmtree(clone)


def copy_libraries(source, destination):
    subprocess.run([CHECKOUT / "tools/copy-libraries", source, destination], check=True)


def fast_build_flags():
    """Turns optimisation off for the crates that must be recompiled, and leaves the others reusable.

    A crate must be recompiled if it, or one of its dependencies, has additional features or another RocksDB in the
    test build.
    """

    def crates(*arguments):
        command = ["cargo", "tree", "--locked", "--color=never", "--prefix=none", "--format={p} {f}", *arguments]
        lines = subprocess.check_output(command, cwd=CHECKOUT, text=True).splitlines()
        return {line.removesuffix(" (*)") for line in lines if line}

    def specs(lines):
        return sorted({line.replace(" v", "@", 1).split()[0] for line in lines})

    shipped = ["--package=goosefs", "--edges=normal,no-proc-macro"]
    changed = specs(crates(*shipped) - crates("--workspace", "--edges=normal,dev,no-proc-macro"))
    dependents = crates(*shipped, *(f"--invert={spec}" for spec in [*changed, "librocksdb-sys"]))
    # Cargo prints our own crates with a path.
    recompiled = specs(dependents | {line for line in crates(*shipped) if " (/" in line})
    locked = (CHECKOUT / "Cargo.lock").read_text()
    settings = ["incremental=false"]
    for spec in recompiled:
        # Cargo rejects two spellings of one package, and the manifest's overrides have no versions.
        name = spec.partition("@")[0]
        is_unique = locked.count(f'name = "{name}"') == 1
        settings.append(f'package."{name if is_unique else spec}".opt-level=0')
    return [f"--config=profile.dev.{setting}" for setting in settings]

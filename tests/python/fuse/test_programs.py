"""Real programs. A second mount checks their results, because it shares no cache with the first."""

import collections
import grp
import os
import re
import subprocess
import tempfile

import pytest

from fuse import tools
from fuse.conftest import NOBODY, content, needs_root
from prerequisites import prepare

# pjdfstest cases that must fail, by reason. docs/reference/test-coverage.md publishes the counts.
UNSUPPORTED = {
    "special files": r"::(fifo|block|char|socket)$|^(mkfifo|mknod)::|^open::(fifo_|socket_)",
    "hard links": r"^link::|^rename::(to_multiply_linked|preserve_metadata)::|^unlink::\w+_ctime_\w+::",
    "ctime": r"^ftruncate::unchanged_ctime_failed$",
    "link counts": r"^rename::updates_link_parent$",
}


@pytest.fixture
def short_store():
    """A directory whose name is shorter than a mount point's, so that it can hold every path of the mount."""
    with tempfile.TemporaryDirectory() as directory:
        os.chmod(directory, 0o755)
        yield directory


@pytest.fixture
def tree(tmp_path):
    for number, name in enumerate(["empty", "a b/é%+#?.txt", "a b/deep/read-only", "large"]):
        path = tmp_path / "tree" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content(number**12, number))
        path.chmod(0o444 if "read-only" in name else 0o750)
        os.utime(path, (1e9, 1e9 + number))
    (tmp_path / "tree/link").symlink_to("large")
    return tmp_path / "tree"


def test_coreutils(mount, bucket, tree):
    script = """
        cp -a "$1" copy; mv copy moved; diff -r "$1" moved; ls -lR; du -s; df .; rm -rf moved
        seq 3 >numbers; sort -r -o numbers numbers; sed -i s/2/two/ numbers; sync numbers .
        install /bin/echo echo; ./echo executed >>numbers; rm echo
    """
    mount.sh(script, tree)
    assert (bucket.keys(), bucket.get("numbers")) == (["numbers"], b"3\ntwo\n1\nexecuted\n")
    space = os.statvfs(mount.path)
    assert space.f_blocks >= space.f_bavail > 0 and space.f_namemax == 255


def test_tar(start_scratch, tree):
    start_scratch().sh('tar -czf tree.tgz -C "$1" .; mkdir out; tar -xpf tree.tgz -C out', tree)
    start_scratch().sh('tar --compare -f tree.tgz -C out; diff -r "$1" out', tree)


def test_rsync(start_scratch, tree):
    tools.program("rsync")
    script = """
        rsync -a "$1/" out
        echo more >>"$1/large"; rm "$1/empty"
        rsync -a --delete --inplace --no-whole-file "$1/" out
    """
    start_scratch().sh(script, tree)
    assert start_scratch().sh('rsync -a --delete --checksum --dry-run --itemize-changes "$1/" out', tree) == ""


def test_git(start_scratch):
    # The superuser would hide a failure to write git's read-only objects.
    options, user = ("allow_other", NOBODY) if os.geteuid() == 0 else ("", {})
    mount = start_scratch(options)
    mount.path.chmod(0o777)
    script = """
        git() { command git -c user.name=test -c user.email=test@localhost "$@"; }
        git init --template= -b main repo; cd repo
        seq 1000 >f; ln -s f link; git add .; git commit -m first
        git checkout -b topic; echo more >>f; git commit -am second
        git checkout main; git merge topic; git gc; git clone --template= . ../clone
    """
    mount.sh(script, **user)
    check = "cd clone; git fsck --strict; git status --short; git log --format=%s; tail -1 link"
    assert start_scratch(options).sh(check, **user) == "second\nfirst\nmore\n"


@pytest.mark.full
def test_fsx(start_scratch, tmp_path):
    fsx, config = tools.crate("fsx"), tmp_path / "fsx.toml"
    config.write_text("[weights]\nclose_open = 2\ninvalidate = 1\nfsync = 1\nsendfile = 1\nposix_fadvise = 5\n")
    assert "A-OK" in start_scratch().sh('"$@"', fsx, "-N2000", "-S1", "-f", config, "-P", tmp_path, "file")


@pytest.mark.full
@pytest.mark.parametrize(
    "job", ["write --bs=1m", "randwrite --bs=16k --direct=1", "randwrite --bs=64k --ioengine=mmap"]
)
def test_fio(start_scratch, job):
    command = f"{prepare('fio')} --name=job --size=16m --numjobs=2 --verify=crc32c --randseed=1 --rw={job}"
    start_scratch().sh(f"{command} --end_fsync=1")
    start_scratch().sh(f"{command} --verify_only")


@pytest.mark.full
def test_pytorch_trains_and_resumes_from_a_checkpoint(cluster, bucket, start_mount):
    python = tools.pytorch()
    samples = {f"samples/{number}": content(4096, number) for number in range(128)}
    bucket.put_many(samples)
    first, second = (start_mount(cluster).sh('"$@"', python, tools.HERE / "train.py").split() for _ in range(2))
    assert first[1:3] == second[1:3] == [str(sum(map(sum, samples.values())))] * 2
    assert first[0] != first[3] == second[0]
    assert bucket.keys("model") == ["model.pt"]


@needs_root
@pytest.mark.full
def test_pjdfstest(shared, start_mount, short_store, tmp_path):
    pjdfstest, config = tools.crate("pjdfstest"), tmp_path / "pjdfstest.toml"
    config.write_text(f"""
        features = {{ posix_fallocate = {{}}, rename_ctime = {{}}, utime_now = {{}}, utimensat = {{}} }}
        settings = {{ naptime = 0.01, allow_remount = false, expected_failures = [] }}
        dummy_auth.entries = [["nobody", "{grp.getgrgid(65534).gr_name}"], ["daemon", "daemon"]]
    """)
    shared.cli("ns", "create", "pjdfstest", short_store)
    mount = start_mount(shared, "/pjdfstest", "allow_other")
    command = [pjdfstest, "-c", config, "-s", tmp_path, "-p", mount.path]
    output = ""
    # An inherited RUST_BACKTRACE would print a backtrace for each expected failure.
    with subprocess.Popen(command, cwd=mount.path, env={}, stdout=subprocess.PIPE, text=True) as suite:
        for line in suite.stdout:
            output += line
            mount.note_progress()
    print(output)
    counts = collections.Counter()
    for name, result in re.findall(r"^(\S+) +(ok|skipped|FAILED)$", output, re.MULTILINE):
        reasons = (reason for reason, pattern in UNSUPPORTED.items() if re.search(pattern, name))
        counts[next(reasons, name) if result == "FAILED" else result] += 1
    assert counts == {"ok": 201, "skipped": 14, "special files": 175, "hard links": 6, "ctime": 1, "link counts": 1}

"""Full disks and unwritable logs, judged by the bucket. Each disk is a tmpfs in the namespace of a script."""

import errno
import os
import subprocess
import threading

import pytest

from conftest import free_ports
from fuse.conftest import MIB, content, fails, needs_root
from fuse.test_commands import SETUP, WRAPPER
from stores import copy_quirks
from stores.s3 import ACCESS_KEY, SECRET_KEY

pytestmark = needs_root

FUNCTIONS = """
small_home() { mount -t tmpfs -o "size=$1" tmpfs $HOME; }
fill_home() { if cat /dev/zero >$HOME/filler; then return 1; fi; }
fill_log() { if yes '' >>"$1"; then return 1; fi; }
fails() { if output=$("${@:2}" 2>&1); then return 1; fi; grep -F -- "$1" <<<"$output"; }
await() { for _ in $(seq 1200); do if "$@"; then return; fi; sleep 0.05; done; return 1; }
trap 'grep -h . $HOME/.goosefs/mounts/*/fuse.log | tail -n 30' EXIT
"""


@pytest.fixture
def run(bucket, proxy, tmp_path):
    """Runs a script, in which $URI is the bucket and $T a directory outside the small disks."""

    def run(script):
        command = ["unshare", "--mount", "--pid", "--kill-child", "--mount-proc", "bash", "-euc"]
        environment = {
            "PATH": os.environ["PATH"],
            "URI": f"s3://{bucket.name}",
            "T": str(tmp_path),
            "AWS_ENDPOINT_URL": proxy.endpoint,
            "AWS_ACCESS_KEY_ID": ACCESS_KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        arguments = [SETUP + FUNCTIONS + script, "bash", os.environ["GOOSEFS_BIN"], WRAPPER]
        subprocess.run([*command, *arguments], env=environment, check=True, timeout=240)

    return run


def test_a_mount_whose_log_is_full_stores_every_file(run, bucket, tmp_path):
    large = content(6 * MIB)
    (tmp_path / "large").write_bytes(large)
    bucket.put("large", b"old")
    run("""
        small_home 32m
        goosefs mount $URI "$M" --cache-dir $T/cache
        fill_home
        fill_log $HOME/.goosefs/mounts/*/fuse.log
        # The daemon logs that the spool is full, and the supervisor that the daemon has died.
        cp $T/large "$M"
        kill -9 $(field pid)
        for n in $(seq 60); do echo $n >$T/small; cp $T/small "$M/$n"; done
        goosefs umount "$M"
        test -z "$(ls -A "$M")"
    """)
    assert bucket.contents() == {"large": large} | {str(n): b"%d\n" % n for n in range(1, 61)}


@pytest.mark.full
def test_the_cache_and_the_spool_leave_space_on_a_small_home(run, bucket, tmp_path):
    data = content(30 * MIB)
    (tmp_path / "f").write_bytes(data)
    bucket.put("old", b"old")
    run("""
        small_home 40m
        goosefs mount $URI "$M"
        cp $T/f "$M/old"
        cp $T/f "$M/new"
        fails 'No space left' dd if=/dev/zero of="$M/old" bs=1 count=1 conv=notrunc
        goosefs umount "$M"
        test "$(grep -c 'os error 28' $HOME/.goosefs/mounts/*/fuse.log)" = 0
    """)
    assert bucket.contents() == {"old": data, "new": data}


@pytest.mark.parametrize(
    ("disk", "files", "file_mib", "part_seconds", "memory"),
    [("64m", 3, 26, 2, "64MB"), pytest.param("200m", 16, 40, 30, "512MB", marks=pytest.mark.full)],
)
def test_concurrent_copies_to_a_slow_store_do_not_fill_a_small_disk(
    run, bucket, proxy, tmp_path, disk, files, file_mib, part_seconds, memory
):
    def answer_late(request, forward):
        if request.operation == "UploadPart":
            threading.Event().wait(part_seconds)
        return forward()

    data = content(file_mib * MIB)
    (tmp_path / "f").write_bytes(data)
    copy_quirks.intercept(proxy, answer_late)
    run(f"""
        small_home {disk}
        goosefs mount $URI "$M" -Dgoosefs.worker.process.memory.budget={memory}
        seq {files} | xargs -P {files} -I N cp $T/f "$M/N"
        goosefs umount "$M"
        test "$(grep -c 'os error 28' $HOME/.goosefs/mounts/*/fuse.log)" = 0
    """)
    assert bucket.contents() == {str(n): data for n in range(1, files + 1)}


def test_a_part_that_fits_neither_the_memory_nor_the_disk_names_the_local_directory(run, bucket, tmp_path):
    (tmp_path / "f").write_bytes(content(9 * MIB))
    run("""
        small_home 32m
        goosefs mount $URI "$M" --cache-dir $T/cache -Dgoosefs.worker.process.memory.budget=16MB
        fill_home
        truncate -s -1M $HOME/filler
        fails "local disk is full: the memory for uploads is used up, and buffering in $HOME/.goosefs/mounts/" \
            goosefs --mount "$M" fs copyFromLocal $T/f /${URI#s3://}/f
    """)
    assert bucket.keys() == []


def test_a_mount_that_a_full_disk_ends_leaves_errors_until_the_next_one_serves(run, bucket, tmp_path):
    run("""
        small_home 32m
        start() { goosefs mount $URI "$M" --cache-dir $T/cache -Dgoosefs.master.journal.log.size.bytes.max=256KB; }
        start
        supervisor=$(field supervisorPid)
        fill_home
        target=$(printf 'x%.0s' $(seq 4000))
        for n in $(seq 100); do
            echo $n | tee "$M/$n" || break
            echo $n >>$T/acknowledged
            for link in $(seq 8); do ln -s $target "$M/$n.$link" || break 2; done
        done
        has_ended() { ! grep -q 'State:.[^Z]' /proc/$supervisor/status; }
        await has_ended
        fails 'not connected' cp $T/acknowledged "$M/late"
        fill_log $HOME/filler
        fails 'No space left' start
        fails 'not connected' cp $T/acknowledged "$M/late"
        rm $HOME/filler
        start
        echo again | tee "$M/again"
        goosefs umount "$M"
        test -z "$(ls -A "$M")"
    """)
    acknowledged = {name: f"{name}\n".encode() for name in [*(tmp_path / "acknowledged").read_text().split(), "again"]}
    assert len(acknowledged) > 1
    assert acknowledged.items() <= bucket.contents().items()


@pytest.mark.full
def test_a_rewrite_that_cannot_continue_keeps_the_old_object(cluster, bucket, start_mount):
    bucket.put("f", b"old")
    mount = start_mount(cluster, options="goosefs.fuse.spool.quota=1MB")
    # These files take all streams.
    others = [os.open(mount / f"other{n}", os.O_WRONLY | os.O_CREAT) for n in range(40)]
    with fails(errno.ENOSPC):
        for other in others:
            os.write(other, bytes(MIB + 8192))
    with fails(errno.ENOSPC), open(mount / "f", "wb", buffering=0) as file:
        file.write(b"the first part")
        file.write(bytes(MIB))
        file.write(bytes(MIB))
    for other in others:
        os.close(other)
    assert (mount / "f").read_bytes() == bucket.get("f") == b"old"


@pytest.mark.parametrize("output", ["/dev/full", pytest.param("a closed pipe", marks=pytest.mark.full)])
@pytest.mark.parametrize("roles", ["local", pytest.param("master worker proxy", marks=pytest.mark.full)])
def test_servers_work_although_no_output_can_be_written(run, bucket, roles, output):
    keys = ["master.rpc", "master.web", "master.internal.rpc", "worker.rpc", "worker.web", "proxy.web"]
    ports = dict(zip(keys, free_ports(len(keys)), strict=True))
    settings = {f"goosefs.{key}.port": port for key, port in ports.items()}
    settings |= {f"goosefs.{key}.hostname": "127.0.0.1" for key in ("master", "worker")}
    listeners = ["master", "master.web", "worker", "worker.web", "proxy.web"]
    settings |= {f"goosefs.{key}.bind.host": "127.0.0.1" for key in listeners}
    settings |= {
        "goosefs.work.dir": "/run/state",
        "goosefs.master.mount.table.root.ufs": "$URI",
        "goosefs.master.journal.log.size.bytes.max": "8MB",
        "goosefs.worker.tieredstore.level0.dirs.path": "/run/state/cache",
        "goosefs.worker.data.server.domain.socket.address": "/run/socket",
    }
    site = " ".join(f"{key}={value}" for key, value in settings.items())
    run(f"""
        export GOOSEFS_CONFIG_FILE=/run/site
        printf '%s\\n' {site} >/run/site
        goosefs formatMaster
        small_home 4k
        fill_home
        {"exec 3>/dev/full" if output == "/dev/full" else "exec 3> >(:); wait $!"}
        pids=
        for role in {roles}; do
            goosefs $role $(test $role != local || echo --dir /run/state) -Dgoosefs.logs.dir=$HOME >&3 2>&3 &
            pids="$! $pids"
        done
        is_ready() {{ kill -0 $pids || exit; curl -fs http://127.0.0.1:$1/readyz; }}
        await is_ready {ports["worker.web"]}
        await is_ready {ports["proxy.web"]}
        echo stored >$T/f
        goosefs fs copyFromLocal $T/f /f -Dgoosefs.user.file.writetype.default=CACHE_THROUGH
        goosefs fuse mount "$M" -Dgoosefs.logs.dir=$HOME >&3 2>&3
        cp "$M/f" "$M/g"
        goosefs umount "$M" >&3 2>&3
        for pid in $pids; do kill $pid; wait $pid; done
    """)
    assert bucket.contents() == {"f": b"stored\n", "g": b"stored\n"}


def test_a_command_fails_if_its_output_is_lost_but_not_if_its_reader_has_left(run):
    run("""
        refuses 'cannot write to standard output' sh -c 'goosefs version >/dev/full'
        exec 3> >(:); wait $!
        goosefs version >&3
    """)


def test_the_cache_leaves_space_for_the_journal_while_evicted_blocks_are_still_open(run, bucket, tmp_path):
    data = content(4 * MIB)
    bucket.put_many({str(n): data for n in range(16)})
    (tmp_path / "f").write_bytes(data)
    run("""
        small_home 64m
        goosefs mount $URI "$M" -o direct_io
        for n in $(seq 0 15); do
            cmp $T/f "$M/$n"
            # Like a client with a descriptor of the block, this keeps its space in use after its eviction.
            for block in $(find $HOME/.cache -name '*.data'); do exec {fd}<$block || :; done
            (($(stat -f -c '%a * %S' $HOME) >= 7 << 20))
        done
    """)

"""Mounting and unmounting. Scripts run in their own mount and process namespaces, so no daemon outlives them."""

import subprocess
from pathlib import Path

import pytest

from conftest import free_ports
from fuse.conftest import needs_root

WRAPPER = Path(__file__).parents[3] / "packaging/goosefs-fuse"
SETUP = """
mount -t tmpfs -o mode=755 tmpfs /run
mkdir -m 777 /run/bin /run/home '/run/my mnt'
touch /run/bin/goosefs
mount --bind "$(command -v "$1")" /run/bin/goosefs
install "$2" /run/bin
cd /run
export PATH=/run/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/run/home GOOSEFS_CONFIG_FILE=/dev/null M='/run/my mnt'
refuses() { if "${@:2}" 2>$HOME/error; then return 1; fi; cat $HOME/error >&2; grep -qF -- "$1" $HOME/error; }
field() { goosefs fuse stat --json | grep 'my mnt' | grep -Po "\\"$1\\":\\K[0-9]+"; }
private_device() { mknod -m "$1" /run/fuse c 10 229; mount --bind /run/fuse /dev/fuse; }
as_nobody() { setpriv --reuid 65534 --regid 65534 --clear-groups "$@"; }
# A development build loads RocksDB from the build cache, which may be in a home directory that others cannot enter.
library=$(ldd /run/bin/goosefs | grep -o '/.*/librocksdb.so' | head -n 1) || :
if [ -n "$library" ] && ! as_nobody test -r "$library"; then
  mkdir /run/lib && mount --bind "${library%/*}" /run/lib
  mount -t tmpfs -o mode=755 tmpfs "/$(echo "$library" | cut -d/ -f2)"
  mkdir -p "${library%/*}" && mount --bind /run/lib "${library%/*}"
fi
set -x
"""
pytestmark = needs_root


@pytest.fixture
def run(shared):
    def run(script):
        command = ["unshare", "--mount", "--pid", "--kill-child", "--mount-proc", "bash", "-euc", SETUP + script]
        environment = {"PATH": shared.environment["PATH"], "GOOSEFS_MASTER_ADDR": shared.address}
        subprocess.run([*command, "bash", shared.binary, WRAPPER], env=environment, check=True, timeout=120)

    return run


def test_the_daemon_detaches_and_umount_waits_for_open_files(run):
    run("""
        output=$(goosefs-fuse mount -o kernel_cache,max_read=131072,max_readahead=0,entry_timeout=60 'my mnt/' 2>&1)
        test -z "$output"
        echo hello >"$M/detached"
        session_of() { cut -d' ' -f6 /proc/$(field $1)/stat; }
        test "$(session_of supervisorPid)" = "$(field supervisorPid)"
        killed=$(field pid)
        test "$(session_of pid)" = $killed
        kill -9 $killed
        grep hello "$M/detached"
        test "$(session_of pid)" = "$(field supervisorPid)"
        goosefs fuse restart "$M"
        test "$(field pid)" != $killed
        refuses 'already mounted' goosefs fuse mount "$M"
        exec 3<"$M/detached"
        refuses 'still in use' goosefs fuse umount "$M" -Dgoosefs.fuse.umount.timeout=200ms
        goosefs-fuse unmount -s "$M" 3<&- &
        grep hello <&3
        exec 3<&-
        wait $!
        grep unmounted ~/.goosefs/logs/fuse.log
        refuses 'not a GooseFS mount point' goosefs fuse umount /run
        refuses 'not a GooseFS mount point' goosefs fuse restart /run
    """)


@pytest.mark.full
def test_umount_gives_up_on_a_mount_that_is_still_bound(run):
    run("""
        goosefs fuse mount "$M"
        mkdir /run/bound
        mount --bind "$M" /run/bound
        refuses 'still run' goosefs umount "$M" -Dgoosefs.fuse.umount.timeout=200ms
        ls /run/bound
    """)


def test_errors_name_the_remedy(run):
    run(f"""
        refuses goosefs.master.rpc.addresses goosefs fuse mount "$M" gfs://127.0.0.1:{free_ports(1)[0]}/
        refuses 'choose an existing directory' goosefs fuse mount /run/missing
        refuses /missing goosefs fuse mount "$M" /missing
        refuses 'add ro' goosefs fuse mount -o passthrough "$M"
        refuses 'at least 128' goosefs fuse mount -o goosefs.fuse.memory.budget=1MB "$M"
        refuses goosefs.fuse.spool.quota goosefs fuse mount -o goosefs.fuse.spool.quota=much "$M"
        refuses goosefs.fuse.session.timeout goosefs fuse mount -o goosefs.fuse.session.timeout=1s "$M"
        refuses uid goosefs fuse mount -o uid=-5 "$M"
        refuses goosefs.fuse.spool.dir goosefs fuse mount -o goosefs.fuse.spool.dir=/dev/null/spool "$M"
        refuses 'inside the mount point' goosefs fuse mount -o "goosefs.fuse.spool.dir=$M/spool" "$M"
        goosefs fuse mount "$M"
        kill -9 $(field supervisorPid) $(field pid)
        until goosefs fuse stat | grep 'my mnt.*stale'; do :; done
        refuses 'stale mount point' goosefs fuse mount "$M"
        goosefs fuse umount "$M/"
        goosefs fuse mount "$M"
        goosefs fuse umount --force "$M" <"$M"
        private_device 600
        refuses 'mode 0666' as_nobody goosefs fuse mount --foreground "$M"
        mount -t tmpfs tmpfs /dev
        mknod /dev/null c 1 3
        refuses 'modprobe fuse' goosefs fuse mount "$M"
    """)


def test_an_unprivileged_user_mounts_through_fusermount(run):
    run("""
        private_device 666
        as_nobody goosefs fuse mount "$M"
        as_nobody sh -ec 'umask 222; echo mine >"$M/mine"; test ! -w "$M/mine"; goosefs fuse stat | grep running'
        refuses 'Permission denied' as_nobody sh -c 'echo more >>"$M/mine"'
        head -c 200000 /dev/urandom | as_nobody tee "$M/unpacked" >/run/home/unpacked
        as_nobody goosefs fuse restart "$M"
        refuses 'still in use' as_nobody sh -c 'cd "$M"; goosefs fuse umount . -Dgoosefs.fuse.umount.timeout=1'
        as_nobody goosefs fuse umount "$M"
        as_nobody goosefs fuse mount -o ro,passthrough "$M"
        as_nobody grep mine "$M/mine"
        as_nobody cmp "$M/unpacked" /run/home/unpacked
        grep 'passthrough is unavailable' ~/.goosefs/logs/fuse.log
    """)


def test_fstab(run):
    run(r"""
        mount --rbind /run/bin /usr/local/bin
        goosefs fs mkdir /fstab/inside
        echo "gfs://$GOOSEFS_MASTER_ADDR/fstab /run/my\040mnt fuse.goosefs-fuse ro,allow_other,_netdev,nofail" >fstab
        mount --fstab fstab --all
        mount --fstab fstab --all
        test "$(as_nobody ls "$M")" = inside
        findmnt -no OPTIONS "$M" | grep ro,nosuid,nodev
        refuses Read-only touch "$M/new"
        umount "$M"
    """)

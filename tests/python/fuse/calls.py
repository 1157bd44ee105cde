"""The program behind `Process`. It needs only the standard library, so that it starts quickly in any interpreter."""

import contextlib
import ctypes
import errno
import fcntl
import mmap
import os
import pickle
import runpy
import signal
import sqlite3
import struct
import traceback
from pathlib import Path

LIBC = ctypes.CDLL(None, use_errno=True)
MS_SYNC = 4
PR_SET_SECCOMP = 22
PR_SET_NO_NEW_PRIVS = 38
SECCOMP_MODE_FILTER = 2
# struct flock: type, whence, start, length and pid.
FLOCK = struct.Struct("hhqqi4x")
FLOCK_MODES = {"shared": fcntl.LOCK_SH, "exclusive": fcntl.LOCK_EX, "free": fcntl.LOCK_UN}
FCNTL_MODES = {"shared": fcntl.F_RDLCK, "exclusive": fcntl.F_WRLCK, "free": fcntl.F_UNLCK}
# The commands without and with waiting.
FCNTL_COMMANDS = {"posix": (fcntl.F_SETLK, fcntl.F_SETLKW), "ofd": (fcntl.F_OFD_SETLK, fcntl.F_OFD_SETLKW)}

mappings = {}
listings = {}


def load(path):
    """Makes the functions of another file callable."""
    globals().update({name: value for name, value in runpy.run_path(path).items() if not name.startswith("_")})


def libc(name, *arguments):
    """Calls the C library directly, because Python's wrappers retry after EINTR."""
    if getattr(LIBC, name)(*arguments) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def become(uid, gid, groups=()):
    os.setgroups(groups)
    os.setgid(gid)
    os.setuid(uid)


def run_without(number, command, environment):
    """Runs a command while a seccomp filter answers one system call with ENOSYS, and returns its exit status."""
    load_number, jump_if_equal, answer, with_errno, allow = 0x20, 0x15, 0x06, 0x50000, 0x7FFF0000
    steps = [(load_number, 0, 0, 0), (jump_if_equal, 0, 1, number), (answer, 0, 0, with_errno | errno.ENOSYS)]
    steps.append((answer, 0, 0, allow))
    program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    libc("prctl", PR_SET_NO_NEW_PRIVS, *map(ctypes.c_long, [1, 0, 0, 0]))
    libc("prctl", PR_SET_SECCOMP, SECCOMP_MODE_FILTER, struct.pack("HP", len(steps), ctypes.addressof(program)))
    return os.spawnvpe(os.P_WAIT, command[0], command, environment)


def handle(number):
    """Installs a signal handler without SA_RESTART."""
    signal.signal(number, lambda *_: None)


def create(name, flags, data=b""):
    """Opens a file, writes `data` and returns the descriptor."""
    fd = os.open(name, flags, 0o644)
    write_all(fd, data)
    return fd


def write_all(fd, data):
    while data:
        data = data[os.write(fd, data) :]


def read_all(fd):
    """Reads from the start to the end of the file, without moving the offset."""
    data = bytearray()
    while chunk := os.pread(fd, 1 << 20, len(data)):
        data += chunk
    return bytes(data)


def read_without_retry(fd, offset):
    """Reads a few bytes without retrying after EINTR."""
    buffer = ctypes.create_string_buffer(4)
    libc("pread64", fd, buffer, ctypes.c_size_t(len(buffer)), ctypes.c_int64(offset))
    return buffer.raw


def read_file(name):
    return Path(name).read_bytes()


def write_file(name, data, mode="wb"):
    with open(name, mode) as file:
        file.write(data)


def try_link(source, target):
    try:
        os.link(source, target)
    except FileExistsError:
        return False
    return True


def fork_idle_child():
    if child := os.fork():
        return child
    while True:
        signal.pause()


def fallocate(fd, mode, offset, length):
    libc("fallocate64", fd, mode, ctypes.c_int64(offset), ctypes.c_int64(length))


def map_file(name, is_writable=False):
    """Maps a file and closes it. Python's `mmap` would keep a copy of the descriptor."""
    LIBC.mmap.restype = ctypes.c_void_p
    protection = mmap.PROT_READ | (mmap.PROT_WRITE if is_writable else 0)
    with open(name, "r+b" if is_writable else "rb") as file:
        size = os.fstat(file.fileno()).st_size
        address = LIBC.mmap(None, ctypes.c_size_t(size), protection, mmap.MAP_SHARED, file.fileno(), None)
    mappings[name] = address, size


def read_mapping(name):
    return ctypes.string_at(*mappings[name])


def write_mapping(name, offset, data):
    ctypes.memmove(mappings[name][0] + offset, data, len(data))


def count_in_mapping(name, offset, times):
    """Increments a byte, and commits each value."""
    for _ in range(times):
        write_mapping(name, offset, bytes([read_mapping(name)[offset] + 1]))
        sync_mapping(name)


def sync_mapping(name):
    address, size = mappings[name]
    libc("msync", ctypes.c_void_p(address), ctypes.c_size_t(size), MS_SYNC)


def unmap(name):
    address, size = mappings.pop(name)
    libc("munmap", ctypes.c_void_p(address), ctypes.c_size_t(size))


def begin_listing(name):
    """Opens a directory and returns its first name."""
    listings[name] = os.scandir(name)
    return next(listings[name]).name


def finish_listing(name):
    return [entry.name for entry in listings.pop(name)]


def lock(fd, kind, mode="exclusive", start=0, length=0, wait=True):
    """Sets a lock of the kind "flock", "posix" or "ofd"."""
    if kind == "flock":
        libc("flock", fd, FLOCK_MODES[mode] | (0 if wait else fcntl.LOCK_NB))
    else:
        libc("fcntl", fd, FCNTL_COMMANDS[kind][wait], FLOCK.pack(FCNTL_MODES[mode], os.SEEK_SET, start, length, 0))


def try_lock(fd, kind, mode="exclusive", start=0, length=0):
    try:
        lock(fd, kind, mode, start, length, wait=False)
    except OSError as error:
        if error.errno != errno.EAGAIN:
            raise
        return False
    return True


def unlock(fd, kind, start=0, length=0):
    lock(fd, kind, "free", start, length, wait=False)


def is_free(name, kind):
    """Returns whether a new descriptor can lock the file. Like any close, this drops the caller's POSIX locks on it."""
    with open(name, "r+b") as file:
        if is_locked := try_lock(file.fileno(), kind):
            unlock(file.fileno(), kind)
    return is_locked


def cycle_lock_file(name, flags, times):
    """Creates, locks and removes a file, as filelock does. Returns how often it got the lock."""
    count = 0
    for _ in range(times):
        fd = create(name, flags)
        if try_lock(fd, "flock"):
            count += 1
            Path(name).unlink(missing_ok=True)
        os.close(fd)
    return count


def conflict(fd, mode, start, length):
    """Returns the mode, start and length of the lock that F_GETLK reports, or None."""
    query = FLOCK.pack(FCNTL_MODES[mode], os.SEEK_SET, start, length, 0)
    found, _, start, length, _ = FLOCK.unpack(fcntl.fcntl(fd, fcntl.F_GETLK, query))
    return None if found == fcntl.F_UNLCK else ("shared" if found == fcntl.F_RDLCK else "exclusive", start, length)


def increment(name, kind, times):
    """Increments a counter in place, through one descriptor that stays open."""
    with open(name, "r+b") as file:
        fd = file.fileno()
        for _ in range(times):
            lock(fd, kind)
            os.pwrite(fd, b"%d" % (int(read_all(fd)) + 1), 0)
            unlock(fd, kind)


def increment_record(name, offset, times):
    fd = os.open(name, os.O_RDWR)
    for _ in range(times):
        lock(fd, "posix", "exclusive", offset, 8)
        os.pwrite(fd, b"%08d" % (int(os.pread(fd, 8, offset)) + 1), offset)
        unlock(fd, "posix", offset, 8)
    os.close(fd)


def append_lines(name, lines, sync_every=None, mode="ab"):
    """Appends each line with one write. Reopens the file for each, unless `sync_every` is a number of lines."""
    if sync_every is None:
        for line in lines:
            write_file(name, line, mode)
        return
    with open(name, mode, buffering=0) as file:
        for number, line in enumerate(lines, 1):
            assert file.write(line) == len(line)
            if number % sync_every == 0:
                os.fsync(file)


def follow(fd, length):
    """Reads a growing file until it has returned `length` bytes."""
    data = bytearray()
    while len(data) < length:
        data += os.read(fd, 1 << 16)
    return bytes(data)


def sql(name, script, times=1):
    """Runs statements on one connection in rollback-journal mode, and returns the rows of the last one."""
    with contextlib.closing(sqlite3.connect(name, timeout=120, isolation_level=None)) as database:
        database.execute("PRAGMA journal_mode = DELETE")
        for statement in script.split(";") * times:
            rows = database.execute(statement).fetchall()
    return rows


def _serve():
    # Libraries and child processes must not use the pipes.
    requests, replies = open(os.dup(0), "rb"), open(os.dup(1), "wb")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(2, 1)

    def send(value):
        data = pickle.dumps(value, protocol=4)
        replies.write(len(data).to_bytes(8, "little") + data)
        replies.flush()

    while requests.peek(1):
        name, arguments, options = pickle.load(requests)
        send(None)
        try:
            result = (globals().get(name) or getattr(os, name))(*arguments, **options)
        except OSError as error:
            result = OSError(error.errno, f"{name}: {error}")
        except Exception:
            result = AssertionError(traceback.format_exc())
        send(result)


if __name__ == "__main__":
    _serve()

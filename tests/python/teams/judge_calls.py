"""The calls that the judge's users make, each in a `Process`."""

import errno
import os
import shutil
import subprocess
from typing import Any

ACCESS_MASKS = {"r": os.R_OK, "w": os.W_OK, "x": os.X_OK}


def make_file(path: str, mode: int) -> None:
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
        file.write(b"data")


def add_data(path: str, flags: int) -> None:
    with open(os.open(path, os.O_WRONLY | flags), "wb") as file:
        file.write(b"more")


def open_and_close(path: str, flags: int) -> None:
    os.close(os.open(path, flags))


def outcome(name: str, *arguments: Any) -> str:
    """Makes a call of this module or `os`, or runs `setfacl`. Returns its error, or "ok"."""
    if name == "setfacl":
        return subprocess.run([name, *arguments], capture_output=True, text=True).stderr or "ok"
    try:
        (globals().get(name) or getattr(os, name))(*arguments)
    except OSError as error:
        return errno.errorcode[error.errno or 0]
    return "ok"


def survey(paths: list[str]) -> dict[str, list[str]]:
    """Returns the caller's access to each path. The names of files start with "f"."""
    found = {}
    for path in paths:
        found[path] = [letter for letter, mask in ACCESS_MASKS.items() if os.access(path, mask)]
        if os.path.basename(path).startswith("f"):
            found[path] += [outcome("open_and_close", path, flags) for flags in (os.O_RDONLY, os.O_RDWR)]
        elif "x" in found[path]:
            found[path].append(outcome("listdir", path))
    return found


def readers(path: str, uids: list[int], gids: list[int]) -> list[list[int]]:
    """Returns the pairs of a user and a group that a file's own rights let read. The last user stands in for root."""
    status = os.stat(path)
    shutil.copy2(path, "probe")
    os.chown("probe", status.st_uid or uids[-1], status.st_gid)
    os.setgroups([])
    found = []
    for uid in uids:
        for gid in gids:
            os.setegid(gid)
            os.seteuid(uid)
            if outcome("open_and_close", "probe", os.O_RDONLY) == "ok":
                found.append([uid, gid])
            os.seteuid(0)
    os.setegid(0)
    os.unlink("probe")
    return found


def copy_file(source: str, target: str, mode: int) -> None:
    with open(source, "rb") as reader, open(os.open(target, os.O_WRONLY | os.O_CREAT, mode), "wb") as writer:
        writer.write(reader.read())


def copy_rights(source: str, target: str) -> None:
    """Copies the owner if the caller is root, then the group, and then the ACL."""
    status = os.stat(source)
    os.chown(target, status.st_uid if os.geteuid() == 0 else -1, status.st_gid)
    acl = subprocess.check_output(["getfacl", "-n", source])
    subprocess.run(["setfacl", "--set-file=-", target], input=acl, check=True)

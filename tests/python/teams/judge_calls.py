"""The calls that the judge's users make, each in a `Process`."""

import errno
import os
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

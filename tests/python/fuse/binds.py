"""Bind mounts, as container runtimes make them. For `Process.load`, it uses only the standard library."""

import builtins
import contextlib
import ctypes
import io
import os
import urllib.parse
import uuid
from pathlib import Path

_LIBC = ctypes.CDLL(None, use_errno=True)
_MS_BIND = 4096
_MNT_DETACH = 2


def bind(source, target):
    """Creates `target`, and binds a file or directory there."""
    os.mkdir(target) if os.path.isdir(source) else os.mknod(target)
    if _LIBC.mount(bytes(source), bytes(target), None, ctypes.c_ulong(_MS_BIND), None) < 0:
        raise OSError(ctypes.get_errno(), f"cannot bind {source}")
    return target


def unbind_all(directory):
    for name in os.listdir(directory):
        _LIBC.umount2(bytes(directory / name), _MNT_DETACH)


def bound_file(root, binds, name):
    """Returns the bind mount in `binds` of a file below `root`, which the first call makes, or else `name`."""
    if isinstance(name, int) or not (path := Path(os.fsdecode(name)).absolute()).is_relative_to(root):
        return name
    link = binds / urllib.parse.quote(str(path.relative_to(root)), safe="")
    if not link.is_symlink():
        if os.geteuid() != 0 or not path.is_file():
            return name
        # Several processes may bind a file at once. The link names the first bind mount that is complete.
        with contextlib.suppress(FileExistsError):
            link.symlink_to(bind(path, binds / uuid.uuid4().hex))
    return link.readlink()


def open_through_binds(root, binds, patch=setattr):
    """Makes this process open each existing file below `root` through a bind mount that is never renewed."""

    def redirect(original):
        def call(name, *arguments, **options):
            with contextlib.suppress(FileNotFoundError):
                return original(bound_file(root, binds, name), *arguments, **options)
            return original(name, *arguments, **options)

        return call

    for module in (builtins, io, os):
        patch(module, "open", redirect(module.open))

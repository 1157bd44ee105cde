"""A program whose spool is on a small disk of its own."""

import json
import os
import warnings

from goosefs_io import GooseFileSystem

MIB = 1 << 20


def replace(address, directory, path, mebibytes, ending):
    """Replaces a file, and prints the warnings, the write that gave each, and the least free space of the disk."""
    settings = {"goosefs.user.file.spool.dir": directory, "goosefs.user.file.spool.stream.limit": "1MB"}
    file = GooseFileSystem(address, settings).open(path, "wb")
    warned_at = []
    free_bytes = []
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        for number in range(int(mebibytes)):
            file.write(b"n" * MIB)
            warned_at += [number] * (len(caught) - len(warned_at))
            disk = os.statvfs(directory)
            free_bytes.append(disk.f_bavail * disk.f_frsize)
        if ending == "closed":
            file.close()
        del file
    messages = [str(warning.message) for warning in caught]
    print(json.dumps({"warnings": messages, "warned_at": warned_at, "free_bytes": min(free_bytes)}))

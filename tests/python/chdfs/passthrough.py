"""A stand-in for chdfs-fuse: `python passthrough.py SOURCE MOUNT_POINT` shows one directory at another.

Like CHDFS, it has no hard links or rename flags, and sets a file's modification time when the file is closed.
"""

import os
import sys

import mfusepy

FIELDS = ["st_mode", "st_nlink", "st_uid", "st_gid", "st_size", "st_ino"]


class Passthrough(mfusepy.Operations):
    use_ns = True

    def __init__(self, source):
        self.source = source
        self.written = set()

    def getattr(self, path, fh=None):
        status = os.lstat(self.source + path)
        times = {f"st_{kind}time": getattr(status, f"st_{kind}time_ns") for kind in "amc"}
        return {name: getattr(status, name) for name in FIELDS} | times

    def readdir(self, path, fh):
        return [".", "..", *os.listdir(self.source + path)]

    def mkdir(self, path, mode):
        os.mkdir(self.source + path, mode)

    def rmdir(self, path):
        os.rmdir(self.source + path)

    def unlink(self, path):
        os.unlink(self.source + path)

    def rename(self, old, new):
        os.rename(self.source + old, self.source + new)

    def chmod(self, path, mode):
        os.chmod(self.source + path, mode)

    def chown(self, path, uid, gid):
        os.chown(self.source + path, uid, gid)

    def create(self, path, mode, fi=None):
        return os.open(self.source + path, os.O_RDWR | os.O_CREAT | os.O_EXCL, mode)

    def open(self, path, flags):
        return os.open(self.source + path, flags)

    def read(self, path, size, offset, fh):
        return os.pread(fh, size, offset)

    def write(self, path, data, offset, fh):
        self.written.add(fh)
        return os.pwrite(fh, data, offset)

    def flush(self, path, fh):
        if fh in self.written:
            self.written.remove(fh)
            os.utime(fh)

    def release(self, path, fh):
        os.close(fh)


if __name__ == "__main__":
    options = {"foreground": True, "nothreads": True, "attr_timeout": 0, "entry_timeout": 0}
    mfusepy.FUSE(Passthrough(sys.argv[1]), sys.argv[2], **options)

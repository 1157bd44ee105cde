"""The sizes and delays of a run."""

import dataclasses

MIB = 1 << 20


@dataclasses.dataclass(frozen=True)
class Scale:
    # The least size of a file that is uploaded in parts, and of one that is copied in parts.
    large_bytes: int
    renamed_bytes: int
    # The numbers of files in a directory that is listed, and in one that is renamed or deleted.
    listed_files: int
    tree_files: int
    # Multiplies every delay of the store, and the time after which the mount takes a request for late.
    time_factor: float
    mount_flags: tuple[str, ...] = ()


REAL = Scale(large_bytes=60 * MIB, renamed_bytes=140 * MIB, listed_files=1100, tree_files=20, time_factor=1)
# The limits after which the clients give up are not scaled, so that a busy machine fails no operation.
SCALED = Scale(
    large_bytes=9 * MIB,
    renamed_bytes=9 * MIB,
    listed_files=12,
    tree_files=4,
    time_factor=0.2,
    mount_flags=("--attribute=goosefs.underfs.s3.copy.multipart.threshold=8MB",),
)

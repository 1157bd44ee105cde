"""Moves the savings history of a backup to the present. See design/formats/backup.md and design/formats/namespace.md.

A report covers at most the last 366 days, and the servers' clock cannot be set. Only the times in the keys change, so
the master still decodes the values that the earlier release stored.
"""

import struct
from collections.abc import Iterator

MAGIC = b"goosefs-backup-1\n"
STATE_FAMILY = 0
STEP_MS = {b"usage/m": 60_000, b"usage/h": 3_600_000, b"usage/d": 86_400_000}
TIME_BYTES = 8
BLOCK_HEADER = struct.Struct("<II")
RECORD_HEADER = struct.Struct("<BHI")


def crc32c(data: bytes | bytearray) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def payloads(backup: bytearray) -> Iterator[tuple[int, int]]:
    """Yields the start and end offset of each block's payload."""
    assert backup.startswith(MAGIC), "the backup has a new format; update this module"
    offset = backup.index(b"\n", backup.index(b"\ncrc32c ") + 1) + 1
    while length := BLOCK_HEADER.unpack_from(backup, offset)[0]:
        start = offset + BLOCK_HEADER.size
        offset = start + length
        yield start, offset


def bucket_times(backup: bytearray, prefix: bytes) -> Iterator[slice]:
    """Yields the place of the start time in each key with this prefix."""
    for offset, end in payloads(backup):
        while offset < end:
            family, key_length, value_length = RECORD_HEADER.unpack_from(backup, offset)
            key = offset + RECORD_HEADER.size
            if family == STATE_FAMILY and backup.startswith(prefix, key, key + key_length):
                yield slice(key + len(prefix), key + len(prefix) + TIME_BYTES)
            offset = key + key_length + value_length


def with_history_ending_at(original: bytes, now_ms: int) -> bytes:
    """Returns a backup in which the last bucket of each resolution contains `now_ms`."""
    backup = bytearray(original)
    for prefix, step_ms in STEP_MS.items():
        times = [(place, int.from_bytes(backup[place], "big")) for place in bucket_times(backup, prefix)]
        assert times, f"the backup has no record with the prefix {prefix!r}"
        shift = now_ms // step_ms * step_ms - max(time for _, time in times)
        for place, time in times:
            backup[place] = (time + shift).to_bytes(TIME_BYTES, "big")
    for start, end in payloads(backup):
        BLOCK_HEADER.pack_into(backup, start - BLOCK_HEADER.size, end - start, crc32c(backup[start:end]))
    return bytes(backup)

"""Data sets of equally long files, each with its own content."""

import dataclasses
import random

from bench.driver import content

KIB = 1 << 10
MIB = 1 << 20
# Files of up to 128 KiB share a pack on the worker's disk.
PACKED = 64 * KIB
UNPACKED = 256 * KIB
# Files of more than 4 MiB are not warmed, and a mount does not prefetch them.
LARGE = 5 * MIB


@dataclasses.dataclass(frozen=True)
class File:
    key: str
    length: int

    def content(self) -> bytes:
        label = self.key.encode()
        return label + content(sum(label), self.length - len(label))


def total_bytes(files: list[File]) -> int:
    return sum(file.length for file in files)


def shuffled(files: list[File], seed: int = 0) -> list[File]:
    return random.Random(seed).sample(files, len(files))

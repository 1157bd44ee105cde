"""What the sweep does to one operation, and what it observes."""

import dataclasses
import enum

from interruptions.gate import Executed, Point
from interruptions.operations import Operation

# The content that the other program writes.
OUTSIDE = b"<outside>"


def next_content(key: str) -> bytes:
    """Returns the content that the user writes after the interruption."""
    return f"<next {key}>".encode()


class Interruption(enum.Enum):
    CALLER_DIES = enum.auto()
    CONNECTION_BREAKS = enum.auto()
    # The callers survive, and their clients retry.
    SERVERS_DIE = enum.auto()
    # The servers, the mount and the callers die together, so that only the recovery remains.
    HOST_DIES = enum.auto()


class Reaction(enum.Enum):
    # Another program changes one key in the bucket during the interruption.
    DELETE = enum.auto()
    REWRITE = enum.auto()
    # As soon as the caller is gone, its user writes all sources and targets through the mount.
    NEXT_WRITE = enum.auto()


@dataclasses.dataclass(frozen=True)
class Case:
    operation: Operation
    point: Point
    interruption: Interruption
    reaction: Reaction
    # Empty for `NEXT_WRITE`.
    key: str = ""

    def __str__(self) -> str:
        reaction = f"{self.reaction.name} {self.key}"
        return f"{self.operation.name}, {self.point}: {self.interruption.name}, then {reaction}"


@dataclasses.dataclass(frozen=True)
class Outcome:
    case: Case
    directory: str
    # The objects before and after the other program's reaction, and after GooseFS has finished.
    interrupted: dict[str, bytes]
    resumed: dict[str, bytes]
    final: dict[str, bytes]
    # GooseFS's requests before and after the reaction.
    earlier: list[Executed]
    later: list[Executed]
    has_succeeded: bool
    # The keys whose next write has succeeded.
    written: list[str]

    def __str__(self) -> str:
        def describe(requests: list[Executed]) -> str:
            return " ".join(f"{request.step}={request.status}" for request in requests)

        return (
            f"{self.case} (in {self.directory}; the caller {'succeeded' if self.has_succeeded else 'failed'})\n"
            f"    earlier: {describe(self.earlier)}\n"
            f"    later: {describe(self.later)}\n"
            f"    left: {self.final}"
        )

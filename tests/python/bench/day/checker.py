"""Decides whether each result is current, stale or wrong, given the outside writer's changes."""

import dataclasses
import math
from collections.abc import Sequence

from bench.day.data import Data, Digest, late_source
from bench.day.plan import Query


@dataclasses.dataclass
class Version:
    value: object
    # The time at which the write of the next version returned.
    replaced_at: float = math.inf


class Checker:
    """A result is stale if it misses a change that was complete when its job started."""

    def __init__(self, data: Data) -> None:
        self._digests = data.digests
        # The versions of each sample's checksum, and of whether each partition has its late rows.
        self.samples = [[Version(checksum)] for checksum in data.checksums]
        self.has_late_rows = {partition: [Version(False)] for partition in data.late}
        # For each stale result, the age of the oldest change that it misses.
        self.stale_seconds: list[float] = []
        self.wrong: list[str] = []

    def check_sample(self, number: int, checksum: int, started_at: float) -> None:
        self._record(f"sample {number}", _age(self.samples[number], checksum, started_at))

    def check_query(self, query: Query, found: dict[int, Digest], started_at: float) -> None:
        sources = {*query.partitions, *(found.keys() & map(late_source, query.partitions))}
        expected = {source: self._digests[source].select(query.columns) for source in sources}
        ages = [_age(self.has_late_rows[it], late_source(it) in found, started_at) for it in query.partitions]
        self._record(f"query of {query.partitions}", max(ages) if found == expected else math.inf)

    def check_output(self, partition: int, files: Sequence[bytes]) -> None:
        if not files or Digest.of_files(files) != self._digests[partition]:
            self.wrong.append(f"stored partition {partition}")

    def _record(self, what: str, age_seconds: float) -> None:
        if age_seconds == math.inf:
            self.wrong.append(what)
        elif age_seconds > 0:
            self.stale_seconds.append(age_seconds)


def _age(versions: list[Version], value: object, now: float) -> float:
    """Returns the seconds since `value` was replaced: 0 if it is current, and infinity if it was never written."""
    return next((max(0, now - version.replaced_at) for version in versions if version.value == value), math.inf)

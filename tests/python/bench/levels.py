"""Decides whether a resource's use has levelled off."""

import dataclasses
import statistics
from collections.abc import Sequence

TOLERANCE = 0.05


@dataclasses.dataclass(frozen=True)
class Levels:
    """The means of the middle and last thirds of a series. The first third is the warm-up.

    Means are used because eviction, flushes and journal truncation make many series rise and fall.
    """

    middle: float
    last: float

    @classmethod
    def of(cls, samples: Sequence[float]) -> "Levels":
        """Needs at least three samples, taken at equal intervals."""
        third = len(samples) // 3
        return cls(statistics.fmean(samples[-2 * third : -third]), statistics.fmean(samples[-third:]))

    def has_levelled_off(self, noise: float) -> bool:
        """Allows a rise of `TOLERANCE`, or of `noise` in the samples' unit if that is more."""
        return self.last - self.middle <= max(TOLERANCE * self.middle, noise)

"""The orders in which training jobs read a data set. Each function returns the reads of one epoch."""

import functools
import itertools
from collections.abc import Callable
from random import Random

from full_cache.data import File

Order = Callable[[Random, list[File]], list[File]]


def shuffled(rng: Random, files: list[File]) -> list[File]:
    return rng.sample(files, len(files))


def validated(validation_share: float, times: int, rng: Random, files: list[File]) -> list[File]:
    """Sets the first files aside, and reads them in order after each of `times` parts of the epoch."""
    validation = files[: round(validation_share * len(files))]
    training = shuffled(rng, files[len(validation) :])
    return [file for part in range(times) for file in training[part::times] + validation]


def interleaved(files: list[File], others: list[File], period: int) -> list[File]:
    """Inserts the next of `others` after every `period` files, and starts again at their end."""
    upcoming = itertools.cycle(others)
    return [file for start in range(0, len(files), period) for file in [*files[start : start + period], next(upcoming)]]


ORDERS: dict[str, Order] = {
    "shuffled": shuffled,
    "in-order": lambda _, files: files,
    "dropped-batch": lambda rng, files: shuffled(rng, files)[len(files) // 50 :],
    "split": lambda rng, files: shuffled(rng, files[: len(files) * 3 // 5]),
    "validation": functools.partial(validated, 1 / 30, 1),
    "frequent-validation": functools.partial(validated, 1 / 30, 4),
    "large-validation": functools.partial(validated, 1 / 5, 1),
    "with-replacement": lambda rng, files: rng.choices(files, k=len(files)),
    "one-rank-of-two": lambda rng, files: rng.sample(files, len(files) // 2),
    "one-rank-of-eight": lambda rng, files: rng.sample(files, len(files) // 8),
    "two-trainings": lambda rng, files: interleaved(shuffled(rng, files), shuffled(rng, files), 1),
}

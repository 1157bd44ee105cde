"""Belady's bound, against a search of every possible cache content."""

import functools
import itertools
import random

import pytest

from bench.optimum import Access, store_bytes


def exhaustive(trace: list[Access], capacity_bytes: int) -> int:
    @functools.cache
    def cost(position: int, cached: frozenset[object]) -> int:
        if position == len(trace):
            return 0
        access = trace[position]
        needed = {(access.item, offset) for offset in range(access.length)}
        available = cached | needed
        choices = itertools.combinations(available, min(capacity_bytes, len(available)))
        later = min(cost(position + 1, frozenset(kept)) for kept in choices)
        return later if access.is_free else later + len(needed - cached)

    return cost(0, frozenset())


def test_the_bound_equals_the_best_of_all_eviction_choices() -> None:
    lengths = {"a": 1, "b": 1, "c": 2, "d": 3}
    for seed in range(100):
        rng = random.Random(seed)
        trace = [Access(item, lengths[item], is_free=rng.random() < 0.2) for item in rng.choices("abcd", k=12)]
        capacity_bytes = rng.randrange(8)
        assert store_bytes(trace, capacity_bytes) == exhaustive(trace, capacity_bytes), seed


def test_an_item_with_two_lengths_is_rejected() -> None:
    with pytest.raises(ValueError, match="'a' has two lengths: 1 and 2"):
        store_bytes([Access("a", 1), Access("a", 2)], 1)

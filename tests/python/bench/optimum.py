"""The fewest bytes that any cache of a given size must fetch for a trace (Belady, 1966).

The ideal cache knows the future, and evicts the bytes whose next read is furthest away. It may keep a part of an item,
and may serve a read without caching it. The result is therefore a lower bound for items of unequal sizes too.
"""

import dataclasses
import heapq
from collections.abc import Hashable, Sequence


@dataclasses.dataclass(frozen=True, slots=True)
class Access:
    """An access to a whole item. Items do not overlap, and each has one length."""

    item: Hashable
    length: int
    # Whether the cache gets the item at no cost, as in a write or in a warm-up that is not measured.
    is_free: bool = False


def store_bytes(trace: Sequence[Access], capacity_bytes: int) -> int:
    """Returns the bytes that the ideal cache fetches. It starts empty."""
    # Cached bytes by the position of the read that they are kept for.
    cached: dict[int, int] = {}
    # A heap of the negated positions. Past positions stay in it, but sort behind all future ones.
    furthest: list[int] = []
    next_reads = _next_reads(trace)
    used_bytes = 0
    fetched_bytes = 0
    for position, access in enumerate(trace):
        hit_bytes = cached.pop(position, 0)
        used_bytes -= hit_bytes
        if not access.is_free:
            fetched_bytes += access.length - hit_bytes
        if position in next_reads:
            cached[next_reads[position]] = access.length
            heapq.heappush(furthest, -next_reads[position])
            used_bytes += access.length
        while used_bytes > capacity_bytes:
            victim = -furthest[0]
            evicted_bytes = min(cached[victim], used_bytes - capacity_bytes)
            cached[victim] -= evicted_bytes
            used_bytes -= evicted_bytes
            if not cached[victim]:
                heapq.heappop(furthest)
    return fetched_bytes


def _next_reads(trace: Sequence[Access]) -> dict[int, int]:
    """Maps the position of an access to that of its item's next access, unless that one is free."""
    latest: dict[Hashable, int] = {}
    next_reads = {}
    for position, access in enumerate(trace):
        if access.item in latest and not access.is_free:
            previous = latest[access.item]
            if trace[previous].length != access.length:
                raise ValueError(f"{access.item!r} has two lengths: {trace[previous].length} and {access.length}")
            next_reads[previous] = position
        latest[access.item] = position
    return next_reads

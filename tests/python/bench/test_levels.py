"""The soak benchmark's rule for series that have levelled off."""

from collections.abc import Callable

from bench.levels import Levels


def levels_off(use_at_minute: Callable[[float], float]) -> bool:
    return Levels.of([use_at_minute(sample / 6) for sample in range(180)]).has_levelled_off(noise=2)


def eviction_cycles(minute: float) -> float:
    return 70 + 25 * (minute / 1.3 % 1)


def test_a_cache_may_fill_during_the_warm_up() -> None:
    assert levels_off(lambda minute: 50 * min(minute, 10))


def test_steady_and_late_leaks_are_found() -> None:
    assert not levels_off(lambda minute: 100 + minute)
    assert not levels_off(lambda minute: 100 + 3 * max(0, minute - 20))


def test_eviction_cycles_level_off_but_do_not_hide_a_leak() -> None:
    assert levels_off(eviction_cycles)
    assert not levels_off(lambda minute: eviction_cycles(minute) + minute)


def test_a_small_series_may_rise_only_within_the_noise() -> None:
    assert levels_off(lambda minute: 5 + (minute > 20))
    assert not levels_off(lambda minute: 5 + minute / 4)

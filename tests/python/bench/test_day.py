"""The day has the shape that it promises, and its checker tells current, stale and wrong results apart."""

import collections
import dataclasses

from bench.day import trace
from bench.day.checker import Checker, Version
from bench.day.data import Data, late_source
from bench.day.plan import PERIOD_SECONDS, Plan, Query, Training


def test_the_plan_is_repeatable_and_overfills_the_cache_for_five_minutes() -> None:
    plan = Plan()
    assert plan.periods == Plan().periods
    assert len(plan.periods) * PERIOD_SECONDS >= 300
    lengths = {access.item: access.length for access in trace.accesses(plan)}
    assert 3 <= sum(lengths.values()) / plan.cache_bytes < 3.1
    steps = [job for period in plan.periods for job in period if isinstance(job, Training)]
    assert collections.Counter(number for step in steps for number in step.samples) == dict.fromkeys(plan.samples, 3)


def test_results_are_current_stale_or_wrong() -> None:
    data = Data(Plan(shrink=100))
    checker = Checker(data)
    query = Query(0, range(1), ["c1"])
    old = {0: data.digests[0].select(query.columns)}
    new = old | {late_source(0): data.digests[late_source(0)].select(query.columns)}
    checker.has_late_rows[0] = [Version(False, replaced_at=10), Version(True)]
    checker.samples[0] = [Version(1, replaced_at=10), Version(2)]

    checker.check_query(query, old, started_at=9)
    checker.check_query(query, new, started_at=15)
    checker.check_sample(0, 2, started_at=15)
    checker.check_query(query, old, started_at=15)
    checker.check_sample(0, 1, started_at=17)
    assert checker.stale_seconds == [5, 7]
    assert not checker.wrong

    checker.check_query(query, {}, started_at=15)
    checker.check_query(query, new | {0: dataclasses.replace(old[0], columns={"c1": 0})}, started_at=15)
    checker.check_sample(0, 3, started_at=15)
    checker.check_output(2, [])
    # A copy of the input lacks the transformation.
    checker.check_output(2, list(data.batches[2].values()))
    assert len(checker.wrong) == 5

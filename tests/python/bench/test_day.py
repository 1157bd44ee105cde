"""The day has the shape that it promises, and its checker tells current, stale and wrong results apart."""

import collections
import contextlib
import dataclasses
from pathlib import Path

import pytest

from bench.day import __main__ as day
from bench.day import request_log, trace
from bench.day.checker import Checker, Version
from bench.day.data import Data, late_source
from bench.day.figures import TIMED_KINDS, Outcome
from bench.day.jobs import Span
from bench.day.plan import PERIOD_SECONDS, Etl, Plan, Query, Training
from bench.day.store import PRICES, Usage
from bench.day.systems import SYSTEMS, Setup, no_cache
from bench.harness import LoggedRequest, Run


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


def test_systems_alternate_and_the_days_of_one_round_are_compared(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    # The seconds of each kind of job in each round. JuiceFS fails in its second round.
    seconds = {
        "GooseFS": [1, 6, 2],
        "GooseFS-accelerated": [3, 3, 3],
        "GooseFS-manifest": [1, 3, 2],
        "No-cache": [2, 4, 8],
        "JuiceFS": [1, 0, 2],
    }
    order: list[str] = []

    def run_day(_run: Run, name: str, _plan: Plan, data: Data, _members: Path | None, _stem: Path) -> Outcome:
        took = seconds[name][order.count(name)]
        order.append(name)
        assert took, "no mount"
        checker = Checker(data)
        if len(order) == 2:
            checker.check_output(2, [])
        usage = Usage(dict.fromkeys(PRICES, took), 0, 0)
        return Outcome(300, {kind: [took] for kind in TIMED_KINDS}, usage, checker, [], [], [])

    monkeypatch.setattr(day, "run_day", run_day)
    monkeypatch.setattr(day, "isolate_network", lambda _: None)
    monkeypatch.setattr(day, "memory_group", contextlib.nullcontext)
    monkeypatch.setitem(SYSTEMS, "JuiceFS", Setup(no_cache))
    figures = {figure.what: figure for figure in day.compare(list(seconds), Plan(shrink=100), 3, tmp_path)}

    assert order == [*seconds, *reversed(seconds), *seconds]
    assert figures["GooseFS: job time"].measured == "6.0 s (3.0 s to 18.0 s)"
    training = figures["training against no cache"]
    assert training.measured == "0.50× (0.25× to 1.50×)" and training.holds
    against_peer = figures["job time against JuiceFS"]
    assert against_peer.measured == "1.00×" and against_peer.holds
    assert figures["GooseFS-accelerated: job time against no cache"].measured == "0.75× (0.38× to 1.50×)"
    assert figures["GooseFS-manifest: job time against JuiceFS"].holds
    etl = figures["GooseFS-manifest: ETL against GooseFS"]
    assert etl.measured == "1.00× (0.50× to 1.00×)" and not etl.holds
    failed = [what for what, figure in figures.items() if figure.has_failed]
    assert failed == ["JuiceFS", "GooseFS-accelerated: wrong results"]


def test_each_request_is_attributed_to_the_job_that_uses_its_directory(tmp_path: Path) -> None:
    spans = [
        Span(Etl(0, 12), 101.0, 4.0),
        Span(Query(0, range(1, 2), []), 102.0, 2.0),
        Span(Training(0, []), 100.0, 1.0),
    ]
    log = [
        LoggedRequest(102.0, 1.0, "PUT", "/b/table/12/part-0", True, 200, 0),
        LoggedRequest(102.5, 1.0, "POST", "/b?delete", False, 200, 10),
        LoggedRequest(104.0, 0.5, "HEAD", "/b/raw/12", False, 404, 0),
        LoggedRequest(103.0, 0.5, "GET", "/b/?list-type=2&prefix=table%2F1%2F", False, 200, 20),
        LoggedRequest(103.0, 0.5, "GET", "/b/samples/0/1", False, 206, 30),
    ]
    request_log.save(tmp_path / "day", log, spans, started_at=100)
    assert (tmp_path / "day-jobs.csv").read_text().splitlines() == [
        "job,start,seconds,store_seconds,bytes,GET,HEAD,LIST,PUT,POST,DELETE,COPY",
        "Training 1,0.000,1.000,0.000,0,0,0,0,0,0,0,0",
        "Etl 1,1.000,4.000,2.000,10,0,1,0,0,0,1,1",
        "Query 1,2.000,2.000,0.500,20,0,0,1,0,0,0,0",
        "No job: /samples,,,0.500,30,1,0,0,0,0,0,0",
    ]
    assert (tmp_path / "day-requests.csv").read_text().splitlines()[-1] == "4.000,0.500,Etl 1,HEAD,404,0,/b/raw/12"

"""Runs the day on one system after another, in several rounds.

Each day has its own store, Spark session and data loaders.
"""

import contextlib
import functools
import multiprocessing
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from bench import harness
from bench.day import page_cache, request_log
from bench.day.data import Data
from bench.day.figures import Figures, Outcome, Rounds
from bench.day.jobs import Jobs, sleep_until
from bench.day.plan import PAGE_CACHE_BYTES, PERIOD_SECONDS, Plan
from bench.day.store import Usage
from bench.day.systems import MANIFEST, OUR_SETUPS, SYSTEMS, Access
from bench.disk import memory_group
from bench.harness import REPORTS, Figure, Run
from bench.peers import queries
from bench.peers.comparison import isolate_network
from bench.peers.system import CacheConfig
from bench.rounds import in_turn
from spark.gateway import counting
from spark.session import spark_session

LOADERS = 4
# Four task slots let a query run beside an ETL job, and overlap their waits for the store.
SPARK_SETTINGS = {"spark.master": "local[4]"}
DAY_TIMEOUT_SECONDS = 900


def main() -> None:
    options = harness.parse_options(["day"])
    names = harness.selected_systems({name: name for name in SYSTEMS})
    harness.exit_on_signals()
    queries.install()
    harness.report(compare(names, Plan(options.shrink), options.rounds, options.dir), options.output)


def compare(names: list[str], plan: Plan, rounds: int, directory: Path | None) -> Iterator[Figure]:
    """Yields a day's job time before it stops its servers. A day that fails does not stop the others."""
    data = Data(plan)
    figures = Figures(plan)
    outcomes: dict[str, Rounds] = {name: {} for name in names}
    members: Path | None = None
    logs = REPORTS / time.strftime("day-%Y-%m-%dT%H%M%SZ", time.gmtime())

    def measure(number: int, name: str) -> Iterator[Figure]:
        SYSTEMS[name].install()
        with contextlib.ExitStack() as cleanup:
            isolate_network(cleanup)
            log_stem = logs / f"{name}-{number + 1}"
            outcomes[name][number] = run_day(Run(cleanup, directory), name, plan, data, members, log_stem)
            yield figures.of_round(name, number, outcomes[name][number])

    yield from figures.of_plan()
    yield Figure("request logs", str(logs))
    with contextlib.ExitStack() as group:
        try:
            members = group.enter_context(memory_group(page_cache.UNLIMITED_BYTES))
        except OSError as error:
            yield Figure("page cache", f"not limited, so it enlarges every cache: {error}", "limited", holds=False)
        for number in range(rounds):
            yield from harness.each_row(in_turn(names, number), functools.partial(measure, number))
        for name in names:
            yield from figures.of_system(name, outcomes[name].values())
        yield from figures.of_targets(outcomes)


def run_day(run: Run, name: str, plan: Plan, data: Data, members: Path | None, log_stem: Path) -> Outcome:
    # The clients stop after the servers, because a process that hangs in a mount ends only with the mount's daemon.
    clients = run.cleanup.enter_context(contextlib.ExitStack())
    access = SYSTEMS[name].start(run, CacheConfig(plan.cache_bytes), data.initial)
    settings = SPARK_SETTINGS | {f"spark.hadoop.{key}": value for key, value in access.hadoop_settings.items()}
    settings |= SYSTEMS[name].spark_settings
    (run.directory / "spark").mkdir()
    loaders = clients.enter_context(multiprocessing.get_context("spawn").Pool(LOADERS))
    spark = clients.enter_context(spark_session(run.directory / "spark", settings))
    page_cache_bytes: list[int] = []
    if members:
        pids = [*access.servers, spark.sparkContext._gateway.proc.pid]
        pids += [process.pid for process in multiprocessing.active_children()]
        page_cache_bytes = run.cleanup.enter_context(page_cache.limited(members, pids, PAGE_CACHE_BYTES))

    jobs = Jobs(data, access, spark, loaders)
    jobs.run_period(plan.warm_up, time.monotonic())
    jobs.spans.clear()
    page_cache_bytes.clear()
    run.remote.take_traffic()
    run.remote.take_log()
    started_at = time.monotonic()
    with counting(spark._jvm) as read_bytes:
        elapsed_seconds, cache_bytes = harness.timed(lambda: run_periods(name, plan, jobs, access))
    log = run.remote.take_log()
    usage = Usage.of(log, run.remote.take_traffic())
    request_log.save(log_stem, log, jobs.spans, started_at)
    if name in OUR_SETUPS and not read_bytes["cached"] + read_bytes["fetched"]:
        raise AssertionError(f"Spark bypassed GooseFS: {read_bytes}")
    if name == MANIFEST and b"ManifestCommitter" not in run.bucket.get(f"table/{plan.new_partitions[-1]}/_SUCCESS"):
        raise AssertionError("Spark did not use the manifest committer")
    for partition in plan.new_partitions:
        jobs.checker.check_output(partition, list(access.outside.contents(f"table/{partition}/part-").values()))
    return Outcome(elapsed_seconds, jobs.seconds, usage, jobs.checker, jobs.errors, cache_bytes, page_cache_bytes[:])


def run_periods(name: str, plan: Plan, jobs: Jobs, access: Access) -> list[int]:
    """Runs the measured periods, and returns the cache's size before each. A system that falls behind may catch up."""
    cache_bytes = []
    started_at = time.monotonic()
    for number, period in enumerate(plan.periods):
        if time.monotonic() > started_at + DAY_TIMEOUT_SECONDS:
            raise TimeoutError(f"only {number} of {len(plan.periods)} periods ended in {DAY_TIMEOUT_SECONDS} s")
        if access.cache_directory:
            cache_bytes.append(harness.disk_bytes(access.cache_directory))
        jobs.run_period(period, started_at + number * PERIOD_SECONDS)
        print(f"  {name}: period {number + 1} ended after {time.monotonic() - started_at:.0f} s", file=sys.stderr)
    sleep_until(started_at + len(plan.periods) * PERIOD_SECONDS)
    return cache_bytes


if __name__ == "__main__":
    main()

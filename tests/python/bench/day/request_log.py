"""Saves the store's requests during a day, and a summary of them for each job.

A request belongs to the job that was running when it arrived, and that uses its directory. JuiceFS's keys name no
directory of the jobs, so its reads and writes belong to none.
"""

import collections
import csv
import math
from collections.abc import Iterable, Sequence
from pathlib import Path

from bench.day.jobs import Span
from bench.day.plan import Etl, Job, Query, Training
from bench.day.store import OPERATIONS, key_of, operation_of
from bench.harness import LoggedRequest

REQUEST_COLUMNS = ["start", "seconds", "job", "operation", "status", "bytes", "target"]
# `store_seconds` is the time during which at least one of the job's requests was in flight.
JOB_COLUMNS = ["job", "start", "seconds", "store_seconds", "bytes", *OPERATIONS]


def save(stem: Path, log: Iterable[LoggedRequest], spans: Sequence[Span], started_at: float) -> None:
    """Writes STEM-requests.csv and STEM-jobs.csv. Their start times are the seconds since `started_at`."""
    jobs = _by_name(spans)
    by_job: dict[str, list[LoggedRequest]] = {name: [] for name in jobs}
    rows: list[list[object]] = []
    for request in sorted(log, key=lambda request: request.arrived_at):
        name = _job_of(request, jobs)
        by_job.setdefault(name, []).append(request)
        times = [request.arrived_at - started_at, request.seconds]
        rows.append([*times, name, operation_of(request), request.status, request.body_bytes, request.target])
    _write(Path(f"{stem}-requests.csv"), REQUEST_COLUMNS, rows)

    rows = []
    for name, requests in by_job.items():
        span = jobs.get(name)
        counts = collections.Counter(map(operation_of, requests))
        rows.append(
            [
                name,
                span and span.started_at - started_at,
                span and span.seconds,
                _busy_seconds(requests),
                sum(request.body_bytes for request in requests),
                *(counts[operation] for operation in OPERATIONS),
            ]
        )
    _write(Path(f"{stem}-jobs.csv"), JOB_COLUMNS, rows)


def _by_name(spans: Iterable[Span]) -> dict[str, Span]:
    """Numbers the jobs of each kind, so that a job has the same name on every system."""
    numbers: collections.Counter[str] = collections.Counter()
    jobs = {}
    for span in sorted(spans, key=lambda span: span.started_at):
        kind = type(span.job).__name__
        numbers[kind] += 1
        jobs[f"{kind} {numbers[kind]}"] = span
    return jobs


def _job_of(request: LoggedRequest, jobs: dict[str, Span]) -> str:
    key = key_of(request)
    is_delete = operation_of(request) == "DELETE"
    for name, span in jobs.items():
        if not 0 <= request.arrived_at - span.started_at <= span.seconds:
            continue
        # A bulk delete names no key, but only ETL jobs delete.
        if f"{key}/".startswith(_directories(span.job)) or (is_delete and isinstance(span.job, Etl)):
            return name
    return f"No job: /{key.partition('/')[0]}"


def _directories(job: Job) -> tuple[str, ...]:
    match job:
        case Etl():
            return (f"raw/{job.partition}/", f"table/{job.partition}/")
        case Query():
            return tuple(f"table/{partition}/" for partition in job.partitions)
        case Training():
            return ("samples/",)
        case _:
            return ()


def _busy_seconds(requests: Iterable[LoggedRequest]) -> float:
    """Returns the length of the union of requests that are in order of arrival."""
    seconds = 0.0
    busy_until = -math.inf
    for request in requests:
        ends_at = request.arrived_at + request.seconds
        seconds += max(0, ends_at - max(busy_until, request.arrived_at))
        busy_until = max(busy_until, ends_at)
    return seconds


def _write(path: Path, columns: list[str], rows: Iterable[Iterable[object]]) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("w", newline="") as file:
        writer = csv.writer(file)
        writer.writerow(columns)
        writer.writerows([f"{cell:.3f}" if isinstance(cell, float) else cell for cell in row] for row in rows)

"""The samples and columns that the plan reads, in the order of the jobs' starts, as the input of the optimum.

Footers and late rows are left out, which counts slightly against every system.
"""

import collections
import itertools
from collections.abc import Iterable, Iterator

from bench.day.plan import COLUMNS, SAMPLE_BYTES, Delivery, Etl, Job, Plan, Query, Training
from bench.optimum import Access


def accesses(plan: Plan) -> list[Access]:
    """Returns the trace. The ideal cache may keep anything from the warm-up, and the output of ETL jobs."""
    versions: collections.Counter[int] = collections.Counter()

    def columns(table: str, partitions: Iterable[int], names: list[str], is_free: bool) -> list[Access]:
        return [Access(item, plan.column_bytes, is_free) for item in itertools.product([table], partitions, names)]

    def replay(jobs: Iterable[Job], is_free: bool) -> Iterator[Access]:
        for job in jobs:
            match job:
                case Etl():
                    yield from columns("raw", [job.partition], COLUMNS, is_free)
                    yield from columns("table", [job.partition], COLUMNS, is_free=True)
                case Query():
                    yield from columns("table", job.partitions, job.columns, is_free)
                case Training():
                    yield from (Access((number, versions[number]), SAMPLE_BYTES, is_free) for number in job.samples)
                case Delivery():
                    versions.update(job.samples)

    return [*replay(plan.warm_up, is_free=True), *replay(itertools.chain(*plan.periods), is_free=False)]

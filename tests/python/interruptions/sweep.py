"""Records an operation's store requests, and then interrupts it at each of them.

Many cases stand at their points at once, each in a directory of its own, so that they share one restart.
"""

import dataclasses
import itertools
import math
import os
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor

from conftest import eventually
from interruptions.cases import OUTSIDE, Case, Interruption, Outcome, Reaction, next_content
from interruptions.gate import Gate, GatedProxy, Point, Step
from interruptions.operations import INPUTS, NEW, Operation
from interruptions.rig import Caller, Rig, Script
from stores.s3 import Bucket

BATCH_CASES = 40
# A case whose operation has ended without sending the request of its point gets this many attempts in all.
ATTEMPTS = 2
# The cases of a batch wait this long for the slowest. A request that is stopped for 15 s would time out.
ARRIVAL_SECONDS = 10
# The next writes get this long to reach the mount, before the requests of a killed caller continue.
HEAD_START_SECONDS = 2
END_SECONDS = 240
# No event marks the end of a recovery. The leader's longest pause is the 15 s that it leaves a draft to its writer.
QUIET_SECONDS = 17


@dataclasses.dataclass
class Run:
    """One execution of an operation."""

    operation: Operation
    directory: str
    gate: Gate
    caller: Caller


@dataclasses.dataclass
class Interrupted:
    case: Case
    run: Run
    before_reaction: dict[str, bytes]
    after_reaction: dict[str, bytes]
    earlier_requests: int
    # The user's next writes, by key.
    writers: dict[str, Script] = dataclasses.field(default_factory=dict)


class Sweep:
    def __init__(self, rig: Rig, proxy: GatedProxy, bucket: Bucket) -> None:
        self._rig = rig
        self._proxy = proxy
        self._bucket = bucket
        self._directories = (f"case{number}" for number in itertools.count())
        for name, data in INPUTS.items():
            (rig.directory / name).write_bytes(data)

    def plan(self, operations: Sequence[Operation], interruptions: Iterable[Interruption]) -> list[Case]:
        """Returns the cases in which another program changes the bucket."""
        runs = self._record(operations)
        return [
            Case(run.operation, point, interruption, reaction, key)
            for interruption in interruptions
            for run in runs
            for point in points([request.step for request in run.gate.log])
            for key in run.operation.contested
            for reaction in (Reaction.DELETE, Reaction.REWRITE)
        ]

    def plan_next_writes(self, operations: Sequence[Operation], interruption: Interruption) -> list[Case]:
        """Returns the cases in which the user writes next."""
        return [
            Case(run.operation, point, interruption, Reaction.NEXT_WRITE)
            for run in self._record(operations)
            for point in points([request.step for request in run.gate.log])
        ]

    def run(self, cases: Sequence[Case]) -> list[Outcome]:
        """Returns the outcomes of the cases that have reached their points."""
        interrupted: list[Interrupted] = []
        for interruption in Interruption:
            waiting = [case for case in cases if case.interruption == interruption]
            for _ in range(ATTEMPTS):
                # Dealing spreads each operation over the batches. The leader applies only one TTL rule at a time.
                batches = math.ceil(len(waiting) / BATCH_CASES)
                for first in range(batches):
                    interrupted += self._interrupt(waiting[first::batches], interruption)
                reached = {each.case for each in interrupted}
                waiting = [case for case in waiting if case not in reached]
            self._wait_for_callers(interrupted)
        self._wait_until_quiet()
        return in_parallel(self._outcome, interrupted)

    def _record(self, operations: Sequence[Operation]) -> list[Run]:
        """Runs each operation undisturbed, to learn its requests."""
        runs = self._start([(operation, None) for operation in operations])
        eventually(lambda: all(map(self._has_ended, runs)), END_SECONDS, "the end of the undisturbed operations")
        for run in runs:
            self._check_undisturbed(run)
        return runs

    def _interrupt(self, cases: Sequence[Case], interruption: Interruption) -> list[Interrupted]:
        runs = self._start([(case.operation, case.point) for case in cases])
        deadline = time.monotonic() + ARRIVAL_SECONDS
        eventually(
            lambda: time.monotonic() > deadline or all(run.gate.has_stopped or self._has_ended(run) for run in runs)
        )
        stopped = {case: run for case, run in zip(cases, runs, strict=True) if run.gate.has_stopped}
        for run in runs:
            if run.operation.remove_rule:
                self._rig.run_script(run.operation.remove_rule, run.directory)
        if interruption == Interruption.CALLER_DIES:
            for run in stopped.values():
                run.caller.kill()
        elif interruption == Interruption.SERVERS_DIE:
            self._rig.kill_servers()
        elif interruption == Interruption.HOST_DIES:
            self._rig.kill_host()
        interrupted = in_parallel(lambda case: self._react(case, stopped[case]), stopped)
        writing = [each for each in interrupted if each.case.reaction == Reaction.NEXT_WRITE]
        if interruption == Interruption.CALLER_DIES:
            head_start = time.monotonic() + HEAD_START_SECONDS
            eventually(lambda: self._advance_writes(writing) or time.monotonic() > head_start)
        has_crashed = interruption in (Interruption.SERVERS_DIE, Interruption.HOST_DIES)
        self._proxy.crashes += has_crashed
        for run in runs:
            run.gate.open(cuts_connection=interruption != Interruption.CALLER_DIES)
        if has_crashed:
            self._rig.restart()
        # The next batch must not interrupt these writes.
        self._rig.mount.note_progress()
        eventually(lambda: self._advance_writes(writing), END_SECONDS, "the end of the next writes")
        return interrupted

    def _advance_writes(self, writing: list[Interrupted]) -> bool:
        """Starts the writes of the cases whose callers have ended, and returns whether all writes have ended."""
        for each in writing:
            if each.run.caller.has_ended() and not each.writers:
                for key in each.case.operation.contested:
                    # A redirection commits twice, and ignores a failed `close`, so it is the easiest write to lose.
                    script = f"mkdir -p $M/{os.path.dirname(key)}; printf '{next_content(key).decode()}' >$M/{key}"
                    each.writers[key] = self._rig.start_script(script, each.run.directory)
        return all(each.writers and all(map(Script.has_ended, each.writers.values())) for each in writing)

    def _start(self, plans: Sequence[tuple[Operation, Point | None]]) -> list[Run]:
        self._rig.mount.note_progress()
        operations = {next(self._directories): operation for operation, _ in plans}
        objects = {}
        for directory, operation in operations.items():
            objects[f"{directory}/bystander"] = b"<bystander>"
            for key in operation.objects:
                objects[f"{directory}/{key}"] = b"" if key.endswith("/") else operation.old_content(key)
        self._bucket.put_many(objects)

        def prepare(directory: str) -> Callable[[], Caller]:
            # With the same knowledge of the directory, each run sends the same requests.
            for _ in os.walk(self._rig.mount / directory):
                pass
            return operations[directory].prepare(self._rig, directory)

        runs = []
        for directory, start, (operation, point) in zip(
            operations, in_parallel(prepare, operations), plans, strict=True
        ):
            gate = self._proxy.add_gate(directory, point)
            runs.append(Run(operation, directory, gate, start()))
        return runs

    def _has_ended(self, run: Run) -> bool:
        has_deleted = any(request.step.operation.startswith("Delete") for request in run.gate.log)
        # An expiry begins after its caller has ended.
        return run.caller.has_ended() and (has_deleted or not run.operation.remove_rule)

    def _check_undisturbed(self, run: Run) -> None:
        """Keeps an operation that no longer does anything from passing all its cases."""
        operation = run.operation
        objects = self._objects(run.directory)
        assert run.caller.has_succeeded(), f"{operation.name} failed in {run.directory}"
        assert any(not request.step.is_read for request in run.gate.log), f"{operation.name} changed nothing"
        assert not objects.keys() & operation.deletes, f"{operation.name} left {sorted(objects)}"
        assert not operation.writes or NEW in objects[operation.writes], f"{operation.name} wrote nothing"

    def _react(self, case: Case, run: Run) -> Interrupted:
        before = self._objects(run.directory)
        after = {key: data for key, data in before.items() if key != case.key}
        if case.reaction == Reaction.DELETE:
            self._bucket.delete(f"{run.directory}/{case.key}")
        elif case.reaction == Reaction.REWRITE:
            self._bucket.put(f"{run.directory}/{case.key}", OUTSIDE)
            after[case.key] = OUTSIDE
        return Interrupted(case, run, before, after, len(run.gate.log))

    def _wait_for_callers(self, interrupted: list[Interrupted]) -> None:
        self._rig.mount.note_progress()
        eventually(lambda: all(each.run.caller.has_ended() for each in interrupted), END_SECONDS, "the callers' end")

    def _wait_until_quiet(self) -> None:
        last_request = time.monotonic()

        def is_quiet() -> bool:
            nonlocal last_request
            if self._proxy.requests(key="case*"):
                self._proxy.clear()
                last_request = time.monotonic()
            return time.monotonic() - last_request > QUIET_SECONDS

        self._rig.mount.note_progress()
        eventually(is_quiet, END_SECONDS, "the end of the recovery")

    def _outcome(self, interrupted: Interrupted) -> Outcome:
        run = interrupted.run
        return Outcome(
            interrupted.case,
            run.directory,
            interrupted=interrupted.before_reaction,
            resumed=interrupted.after_reaction,
            final=self._objects(run.directory),
            earlier=run.gate.log[: interrupted.earlier_requests],
            later=run.gate.log[interrupted.earlier_requests :],
            has_succeeded=run.caller.has_succeeded(),
            written=[key for key, writer in interrupted.writers.items() if writer.has_succeeded()],
        )

    def _objects(self, directory: str) -> dict[str, bytes]:
        """Returns the directory's objects, without their padding."""
        objects = self._bucket.contents(f"{directory}/")
        return {key.removeprefix(f"{directory}/"): data.replace(b"\0", b"") for key, data in objects.items()}


def points(steps: list[Step]) -> list[Point]:
    """Returns the points of an operation. For the store, a point before a read equals the one after it."""
    after = [Point(step, is_executed=True) for step in sorted(steps)]
    return after + [Point(step, is_executed=False) for step in sorted(steps) if not step.is_read]


def in_parallel[Item, Result](function: Callable[[Item], Result], items: Iterable[Item]) -> list[Result]:
    with ThreadPoolExecutor(8) as pool:
        return list(pool.map(function, items))

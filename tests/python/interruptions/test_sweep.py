"""Interrupts every operation that changes a store, lets someone react, and looks for lost content."""

import random

import pytest

from conftest import rounds
from fuse.conftest import needs_root
from interruptions.cases import Interruption, Reaction
from interruptions.judge import losses
from interruptions.operations import OPERATIONS

# The judge knows the races of MinIO, and only root can abort the connection of a killed mount.
pytestmark = [pytest.mark.minio, needs_root]

SEED = 1
SAMPLED_CASES = 60
# Some requests depend on timing or are sent only once by a server, so not every recorded point comes again.
REACHED_SHARE = 0.75
# A write fails if the operation removes its directory meanwhile.
WRITTEN_SHARE = 0.5


def check(cases, outcomes):
    faults = [f"{sorted(lost)} lost by {outcome}" for outcome in outcomes if (lost := losses(outcome))]
    assert not faults, "\n".join(faults)
    assert len(outcomes) >= REACHED_SHARE * len(cases)


def check_next_writes(sweep, operations, interruption):
    cases = sweep.plan_next_writes(operations, interruption)
    outcomes = sweep.run(cases)
    check(cases, outcomes)
    attempted = sum(len(outcome.case.operation.contested) for outcome in outcomes)
    assert sum(len(outcome.written) for outcome in outcomes) >= WRITTEN_SHARE * attempted


def test_a_sample_of_interruptions_loses_nothing(start_sweep):
    sweep = start_sweep()
    cases = sweep.plan(OPERATIONS, Interruption)
    cases = random.Random(SEED).sample(cases, min(rounds(SAMPLED_CASES), len(cases)))
    check(cases, sweep.run(cases))


@pytest.mark.full
@pytest.mark.parametrize("interruption", Interruption, ids=lambda interruption: interruption.name.lower())
def test_no_interruption_loses_content(start_sweep, interruption):
    sweep = start_sweep()
    cases = sweep.plan(OPERATIONS, [interruption])
    outcomes = sweep.run(cases)
    check(cases, outcomes)
    assert {outcome.case.operation for outcome in outcomes} == set(OPERATIONS)


@pytest.mark.full
@pytest.mark.parametrize("interruption", Interruption, ids=lambda interruption: interruption.name.lower())
def test_no_interruption_loses_content_where_conditions_replace_lookups(start_sweep, interruption):
    sweep = start_sweep(is_enforcing=True)
    operations = [each for each in OPERATIONS if each.name.startswith(("mount: rename", "mount: delete"))]
    cases = sweep.plan(operations, [interruption])
    check(cases, sweep.run(cases))


@pytest.mark.full
@pytest.mark.parametrize("interruption", Interruption, ids=lambda interruption: interruption.name.lower())
@pytest.mark.parametrize("path", ["command", "mount", "gateway"])
def test_no_interruption_costs_the_next_write(start_sweep, path, interruption):
    check_next_writes(start_sweep(), [each for each in OPERATIONS if each.name.startswith(path)], interruption)


def test_the_sweep_finds_that_release_0_6_loses_a_write_to_the_target_of_a_rename(start_sweep, sixth_binary):
    sweep = start_sweep(sixth_binary)
    renames = [operation for operation in OPERATIONS if operation.name == "mount: rename onto a file"]
    outcomes = sweep.run(sweep.plan_next_writes(renames, Interruption.CALLER_DIES))
    assert any(b"<next g>" in losses(outcome) for outcome in outcomes)


def test_the_sweep_finds_that_release_0_5_deletes_sources_whose_copies_were_removed(start_sweep, fifth_binary):
    sweep = start_sweep(fifth_binary)
    renames = [operation for operation in OPERATIONS if operation.name == "mount: rename a tree"]
    interruptions = {Interruption.CALLER_DIES, Interruption.HOST_DIES}
    cases = [case for case in sweep.plan(renames, interruptions) if case.reaction == Reaction.DELETE]
    faulty = [outcome for outcome in sweep.run(cases) if losses(outcome)]
    assert {outcome.case.interruption for outcome in faulty} == interruptions
    assert all(outcome.case.key == "dst/a" and losses(outcome) == {b"<old src/a>"} for outcome in faulty)

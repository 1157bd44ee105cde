"""Decides from the bucket whether GooseFS has destroyed content that nobody asked it to."""

import re

from interruptions.cases import OUTSIDE, Interruption, Outcome, Reaction, next_content
from interruptions.gate import Step
from interruptions.operations import NEW, TREE

DELETES = ("DeleteObject", "DeleteObjects")


def losses(outcome: Outcome) -> set[bytes]:
    """Returns the labels of the contents that are gone without a request or a stated race."""
    if outcome.case.reaction == Reaction.NEXT_WRITE:
        return losses_after_next_write(outcome)
    operation = outcome.case.operation
    # What the other program has destroyed is not GooseFS's loss.
    owed = labels(outcome.resumed) - {NEW}
    for key in operation.objects:
        if may_remove(outcome, key):
            owed -= labels({key: operation.old_content(key)})
    if may_remove_rewrite(outcome):
        owed.discard(OUTSIDE)
    if owes_new_content(outcome):
        owed.add(NEW)
    lost = owed - labels(outcome.final)
    return {label for label in lost if not is_stated_race(outcome, label)}


def losses_after_next_write(outcome: Outcome) -> set[bytes]:
    """No race excuses a write through GooseFS. It must be at its own key, and the other files must be somewhere."""
    operation = outcome.case.operation
    kept = set(operation.objects) - {*operation.contested, *operation.deletes}
    owed = labels({key: operation.old_content(key) for key in kept if not key.endswith("/")}) | {b"<bystander>"}
    lost_writes = {next_content(key) for key in outcome.written if outcome.final.get(key) != next_content(key)}
    return lost_writes | (owed - labels(outcome.final))


def labels(objects: dict[str, bytes]) -> set[bytes]:
    return {label for data in objects.values() for label in re.findall(rb"<[^>]+>", data)}


def may_remove(outcome: Outcome, key: str) -> bool:
    operation = outcome.case.operation
    return key in operation.deletes or (key == operation.replaces and key in outcome.final)


def may_remove_rewrite(outcome: Outcome) -> bool:
    """A call that is still running may take effect after the rewrite. A recovery may not (TREE-6), nor may a TTL."""
    case = outcome.case
    is_running = case.interruption != Interruption.HOST_DIES and not case.operation.remove_rule
    return is_running and may_remove(outcome, case.key)


def owes_new_content(outcome: Outcome) -> bool:
    case = outcome.case
    if not case.operation.writes or not (outcome.has_succeeded or case.operation.is_acknowledged):
        return False
    # A rewrite may count as the later write, and it parks a persist (WRITE-9).
    was_written = NEW in labels(outcome.interrupted)
    return case.reaction == Reaction.DELETE and not was_written


def is_stated_race(outcome: Outcome, label: bytes) -> bool:
    """Returns whether a row of "Remaining races" in SEMANTICS.md covers the loss.

    In each, the other program acts between GooseFS's last check of a key and a request that MinIO cannot make
    conditional. A check that a dead server has made does not count.
    """
    case = outcome.case
    operation = case.operation
    holders = {key for key, data in outcome.resumed.items() if label in data}
    removal = next((each for each in outcome.later if not each.step.is_read and holders & set(each.step.keys)), None)
    if removal is None:
        return False
    before_removal = outcome.later[: outcome.later.index(removal)]
    if any(shows(each.step, case.key) for each in before_removal):
        return False
    requests = [each.step for each in outcome.earlier + before_removal if each.crashes == removal.crashes]

    # "Another program writes a rename's target key during a copy step".
    if removal.step.operation == "CopyObject":
        return label == OUTSIDE and any(shows(step, case.key) for step in requests)
    if removal.step.operation not in DELETES:
        return False

    # A delete must directly follow the check of its object, and in a rename also that of the copy.
    for step in reversed(requests):
        is_only_copy = step.operation == "CopyObject" and step.keys == (case.key,) and operation.objects != TREE
        if shows(step, case.key) or is_only_copy:
            return True
        if not step.is_read and (step.operation not in DELETES or case.key in step.keys):
            return False
    return False


def shows(step: Step, key: str) -> bool:
    """Returns whether the request finds out the key's version."""
    if step.operation == "ListObjects":
        return key.startswith(step.keys[0])
    return step.operation == "HeadObject" and step.keys == (key,)

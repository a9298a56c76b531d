"""Tests of what an owner is told before a revocation."""

from dataclasses import replace

import pytest

from peer.operations.descriptions.revocation_effects import TrainedTask, describe_effects
from protocol.conformance.fixtures import Kit

OPEN = Kit(1_800_000_000, b"effects").task
BOUNDED = tuple(replace(column, low=0.0, high=1.0) for column in OPEN.columns)
SECURE = replace(
    OPEN,
    columns=BOUNDED,
    target=replace(OPEN.target, low=0.0, high=1.0),
    privacy="sums",
    thresholds=replace(OPEN.thresholds, min_peers=3, min_rows=20, colluders=1),
)
IMMEDIATE = replace(SECURE, updates="immediate", needs=("ledger",))


def describe(task, contributors):
    return " ".join(describe_effects([TrainedTask(bytes(32), task, contributors)], {"d"}, "shed"))


@pytest.mark.parametrize(
    ("task", "contributors", "outcome", "delays_new_tasks"),
    [
        (SECURE, "abcd", "until 3 devices each have 20 new rows", True),
        (SECURE, "abd", "another one has to join", True),
        (IMMEDIATE, "abcd", "leave the model", False),
        (IMMEDIATE, "abd", "until 3 devices take part again", False),
        (OPEN, "ad", "leave the model", False),
    ],
)
def test_outcome_follows_the_update_policy(task, contributors, outcome, delays_new_tasks):
    text = describe(task, contributors)
    assert outcome in text
    assert ("30 days" in text) == ("--at-once" in text) == delays_new_tasks


def test_task_without_the_device_is_not_mentioned():
    assert describe(SECURE, "abc") == ""

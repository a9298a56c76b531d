"""Tests for the conditions under which a session of secure aggregation starts."""

from __future__ import annotations

from protocol.membership.identity import PeerId
from protocol.messages import Entry
from protocol.secagg.cohort import Cohort, ParticipantState
from protocol.secagg.cohort_formation import is_permitted

A, B, C, D, E = (PeerId(bytes([k]) * 32) for k in range(1, 6))
TASK = bytes(32)
PERMIT = b"p" * 32
PARTICIPANT = ParticipantState((A, B, C), 3, highest=100, known=0, permit=PERMIT)


def may_start(permits):
    members = tuple(permits)
    entries = {
        peer: Entry(task=TASK, number=1, starter=A, members=members, key=peer, permit=permit)
        for peer, permit in permits.items()
    }
    return is_permitted(members, entries, PARTICIPANT)


def test_every_member_needs_the_same_permit():
    assert may_start({A: PERMIT, B: PERMIT, C: PERMIT})
    assert not may_start({A: PERMIT, B: PERMIT, C: None})
    assert not may_start({A: PERMIT, B: PERMIT, C: b"q" * 32})


def test_only_the_planned_members_may_take_part():
    assert not may_start(dict.fromkeys((A, B, C, D), PERMIT))
    assert not may_start(dict.fromkeys((A, B, D), PERMIT))


def test_cohorts_are_ordered_like_epochs():
    assert Cohort(2, A, (A, B, C)) > Cohort(1, C, (A, B, C)) > Cohort(1, B, (A, B, C))
    assert Cohort(1, A, (A, B, C)).digest(TASK) != Cohort(1, A, (A, B, D)).digest(TASK)

"""Tests of the warnings about an overdue renewal and a single inviter."""

import pytest

from peer.daemon.membership_warnings import DAY_S, find_membership_warnings


def list_kinds(days_left=60, inviters=("pi", "nas"), closed_at=None, restored_at=None, **changes):
    membership = {
        "is_founder": False,
        "inviters": list(inviters),
        "awaiting_recovery": [],
        "pending_revocations": [],
        "withheld": [],
    }
    membership["invites_closed_at"] = closed_at
    membership["restored_at"] = restored_at
    status = {
        "is_revoked": False,
        "may_invite": False,
        "known_peers": 2,
        "members": [],
        "membership": membership,
    }
    status["certificate_until"] = days_left * DAY_S
    return [warning.kind for warning in find_membership_warnings(status | changes, 0)]


@pytest.mark.parametrize(
    ("days_left", "kinds"), [(30.1, []), (29.9, ["expiring"]), (0.1, ["expiring"])]
)
def test_expiry_is_announced_30_days_ahead(days_left, kinds):
    assert list_kinds(days_left) == kinds


def test_connected_inviter_ends_the_expiry_warning():
    assert list_kinds(25, members=[{"may_invite": True, "lacks": []}]) == []


def test_closed_invites_are_reported_for_a_week():
    assert list_kinds(closed_at=-6 * DAY_S) == ["invites-closed"]
    assert list_kinds(closed_at=-8 * DAY_S) == []


def test_restore_is_reported_for_a_day():
    assert list_kinds(restored_at=-0.9 * DAY_S) == ["restored"]
    assert list_kinds(restored_at=-1.1 * DAY_S) == []


def test_single_inviter_matters_only_with_other_members():
    assert list_kinds(inviters=["pi"]) == list_kinds(inviters=[]) == ["single-inviter"]
    assert list_kinds(inviters=["pi"], known_peers=0) == []

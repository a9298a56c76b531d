"""A guest gets no certificate until the owner has confirmed its verification words."""

import pytest

from peer.core.overlay.membership import Membership
from peer.core.persisted_records import Saved
from protocol.membership.joining import GUEST_WAIT_S
from tests.fuzz.membership import FOUNDER, MEMBER, NOW, STRANGER, TOKEN, request_admission


@pytest.fixture
def membership():
    membership = Membership(FOUNDER, "inviter", Saved())
    membership.open_invite(TOKEN, NOW + 60, may_invite=False, is_compared=True)
    assert request_admission(membership, MEMBER, TOKEN, NOW) is None
    return membership


def test_guest_has_no_certificate_and_has_used_up_the_invite(membership):
    assert request_admission(membership, MEMBER, TOKEN, NOW + 1) is None
    assert request_admission(membership, STRANGER, TOKEN, NOW + 1) is None
    assert list(membership.guests) == [MEMBER.peer]
    assert MEMBER.peer not in membership.certificates


def test_confirmation_admits_only_that_key_and_only_once(membership):
    membership.confirm_member(MEMBER.peer)
    later = NOW + 3600
    assert request_admission(membership, STRANGER, TOKEN, later) is None
    assert request_admission(membership, MEMBER, TOKEN, later) is not None
    assert MEMBER.peer in membership.certificates
    assert request_admission(membership, MEMBER, TOKEN, later) is None


def test_guest_that_was_turned_away_cannot_ask_again(membership):
    membership.turn_away(MEMBER.peer, NOW + 1)
    assert request_admission(membership, MEMBER, TOKEN, NOW + 2) is None
    assert not membership.guests


@pytest.mark.parametrize(
    ("waited_s", "is_waiting"), [(GUEST_WAIT_S - 1, True), (GUEST_WAIT_S + 1, False)]
)
def test_guest_waits_for_one_day(membership, waited_s, is_waiting):
    membership.expire_invites(NOW + waited_s)
    assert bool(membership.guests) == is_waiting

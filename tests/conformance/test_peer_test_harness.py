"""The kit's check that a connection is alive."""

from unittest.mock import Mock

import pytest

from protocol.conformance.peer_test_harness import Wire
from protocol.conformance.verdicts import Failed
from protocol.messages import Done, Pong, Propose

PROPOSAL = Mock(Propose)


def make_wire(*inbox):
    return Wire(Mock(), lambda: 0.0, 1.0, list(inbox))


@pytest.mark.parametrize("inbox", [(PROPOSAL, Pong()), (Pong(), PROPOSAL)])
def test_proposal_is_kept_whether_it_precedes_or_follows_the_pong(inbox):
    wire = make_wire(*inbox)
    wire.expect_alive()
    assert wire.inbox == [PROPOSAL]


@pytest.mark.parametrize("inbox", [(PROPOSAL, PROPOSAL), (Done(bytes(16)),)])
def test_other_messages_before_the_pong_fail(inbox):
    with pytest.raises(Failed):
        make_wire(*inbox, Pong()).expect_alive()

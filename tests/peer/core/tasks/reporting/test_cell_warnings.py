"""Tests of the doubts about a file's lines."""

import zlib
from unittest.mock import Mock

from peer.core.tasks.owner_decision import OwnerDecision
from peer.core.tasks.reporting.cell_warnings import list_file_messages
from peer.learning.suspect_cells import DAMAGED_LINES
from peer.status.task_messages import Doubt
from peer.tabular.io.delimited.non_data_row_filter import DAMAGED
from peer.text.user_messages import UserMessage

RELEASED_NOTE = "1 damaged line skipped (with too few or too many cells, or NUL bytes), starting at line 21 of a.csv."


def test_dismissal_that_an_earlier_release_stored_still_applies():
    note = UserMessage(DAMAGED.format(count=1, s="", line=21, file="a.csv"), cause=DAMAGED_LINES)
    participation = Mock(decision=OwnerDecision.ACCEPTED)
    participation.rows.opened.notes = [note]
    [message] = list_file_messages(participation)
    assert message.doubt == Doubt("lines", zlib.crc32(RELEASED_NOTE.encode()), 0)

"""Tests for the record of the sessions to which a device has contributed."""

import numpy as np

from peer.core.secagg.contribution_history import ContributionHistory
from protocol.exchange import Epoch
from protocol.secagg.cohort import Cohort

TASK = bytes(32)
PEERS = tuple(bytes([k]) * 32 for k in range(1, 4))


def marks(*rows):
    return {"marks": np.array(rows, dtype=float)}


def test_last_session_holds_the_rows_until_they_change():
    history = ContributionHistory(TASK, [])
    history.update_statistics(marks(1, 2, 3))
    assert (history.epoch, history.number) == (None, 0)
    history.record_contribution(Cohort(4, PEERS[0], PEERS))
    assert (history.epoch, history.number) == (Epoch(4, PEERS[0]), 4)
    history.update_statistics(marks(1, 2))
    assert (history.epoch, history.number) == (None, 4)


def test_history_survives_a_restart():
    history = ContributionHistory(TASK, [])
    history.update_statistics(marks(1, 2, 3))
    restarted = ContributionHistory(TASK, [history.record_contribution(Cohort(4, PEERS[0], PEERS))])
    restarted.update_statistics(marks(1, 2, 3))
    assert (restarted.epoch, restarted.number) == (Epoch(4, PEERS[0]), 4)

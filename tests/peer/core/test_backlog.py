"""A node schedules its work once for a backlog of reads, and no backlog can postpone that work for
long.
"""

import pytest

from peer.core import events as ev
from peer.core.node import MAX_DEFERRAL_S, MAX_DEFERRED_READS
from protocol.frames import message_frame
from protocol.messages import Refuse
from tests.peer.core.test_node import Group


class Backlog:
    """A connected node that receives harmless messages, with a count of the times that it has
    scheduled work.
    """

    def __init__(self, monkeypatch):
        group = Group(2)
        group.run(3.0)
        self.node = group.hosts[0].node
        self.now = group.hosts[0].now()
        self.link = self.node._links.get_established()[0].id
        self.passes = 0
        advance = self.node._advance

        def count_pass(now):
            self.passes += 1
            return advance(now)

        monkeypatch.setattr(self.node, "_advance", count_pass)

    def read(self, *, has_backlog=True):
        data = message_frame(Refuse(xid=bytes(16), reason="busy", retry_ms=100))
        self.node.handle(ev.Received(self.link, data), self.now, has_backlog=has_backlog)


@pytest.fixture
def backlog(monkeypatch):
    return Backlog(monkeypatch)


def test_work_is_scheduled_after_the_last_read(backlog):
    backlog.read()
    backlog.read()
    assert backlog.passes == 0
    backlog.read(has_backlog=False)
    assert backlog.passes == 1


def test_endless_backlog_does_not_starve_work(backlog):
    for _ in range(MAX_DEFERRED_READS + 1):
        backlog.read()
    assert backlog.passes == 1


def test_timer_ends_a_deferral_and_is_not_postponed(backlog):
    backlog.read()
    deadline = backlog.node.next_deadline()
    assert deadline <= backlog.now + MAX_DEFERRAL_S
    backlog.now += MAX_DEFERRAL_S / 2
    backlog.read()
    assert backlog.node.next_deadline() == deadline
    backlog.node.handle(ev.Tick(), deadline, has_backlog=True)
    assert backlog.passes == 1


def test_command_sees_the_work_of_earlier_reads(backlog, monkeypatch):
    passes_at_command = []
    monkeypatch.setattr(
        backlog.node._parts.commands,
        "pause",
        lambda now: passes_at_command.append(backlog.passes) or [],
    )
    backlog.read()
    backlog.node.handle(ev.PauseSharing(), backlog.now, has_backlog=True)
    assert passes_at_command == [1]

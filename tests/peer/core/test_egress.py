"""Tests that grants are enforced and that the audit log matches the traffic sent."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from itertools import pairwise
from typing import Any

import numpy as np

from peer.consent.grants import DeviceConditions, Grant, PublishTarget
from peer.core import events as ev
from peer.core.node import utc_minute
from peer.learning.local_statistics import compute_statistics
from protocol.exchange import Subject
from protocol.frames import XID_BYTES, FrameReader
from protocol.membership.identity import raw_public_key
from protocol.messages import CHUNK_TYPE
from protocol.tensors import digest, encode
from tests.peer.core.test_node import Group, get_partition


def count_sent_bytes(group: Group, since: int = 0) -> Counter[tuple[int, int]]:
    """Count the state and result bytes sent, keyed by (sender, recipient)."""
    found: Counter[tuple[int, int]] = Counter()
    for source, target, data in group.sent[since:]:
        for frame in FrameReader().receive(data):
            if frame.type == CHUNK_TYPE:
                found[source, target] += len(frame.payload) - XID_BYTES
    return found


def test_audit_log_accounts_for_every_payload_byte() -> None:
    group = Group(4, boot=3)
    group.run(30.0)
    group.start(group.hosts[3])  # A new peer fetches results.
    group.run(30.0)
    number = {host.peer: host.number for host in group.hosts}
    logged: Counter[tuple[int, int]] = Counter()
    for host in group.hosts:
        for line in host.disk.sent:
            if line.to is not None:
                logged[host.number, number[line.to]] += line.size
    assert logged == count_sent_bytes(group)
    assert {line.is_result for host in group.hosts for line in host.disk.sent} == {True, False}
    assert {(line.task, line.name) for host in group.hosts for line in host.disk.sent} == {
        (group.task, group.simulation.task.name)
    }


def test_paused_peer_sends_no_data_and_others_continue() -> None:
    group = Group(3)
    group.run(30.0)
    paused, others = group.hosts[0], group.hosts[1:]
    assert [event["kind"] for event in group.tell(paused, ev.PauseSharing())] == ["sharing.paused"]
    before = len(group.sent)
    group.run(60.0, until=lambda: group.agree(others))
    assert group.agree(others)
    assert not group.agree([paused])  # It keeps its previous model.
    assert not [pair for pair in count_sent_bytes(group, before) if pair[0] == paused.number]

    paused.power_off(is_silent=False)
    group.run(5.0)
    paused.boot()
    for other in others:
        paused.feed(ev.Candidate(other.address))
    group.run(30.0)
    assert not [pair for pair in count_sent_bytes(group, before) if pair[0] == paused.number]
    assert paused.node is not None
    assert [task["state"] for task in paused.node.status(paused.now())["tasks"]] == ["paused"]
    assert [task["metric"] for task in paused.node.status(paused.now())["tasks"]] == ["accuracy"]

    group.tell(paused, ev.ResumeSharing())
    group.run(120.0, until=lambda: group.agree(group.hosts))
    assert group.agree(group.hosts)


def test_paused_peer_refuses_fetches_and_new_tasks() -> None:
    group = Group(4, boot=3)
    group.run(30.0)
    for host in group.hosts[:3]:
        group.tell(host, ev.PauseSharing())
    before = len(group.sent)
    group.start(group.hosts[3])
    group.run(30.0)
    assert not count_sent_bytes(group, before)
    node: Any = group.hosts[0].node  # A direct request is refused too.
    assert node._exchanges.disclosure.result(Subject(group.task, "statistics")).reason == "policy"
    result = group.tell(group.hosts[0], ev.AddTask(group.card))
    assert [event["kind"] for event in result] == ["command.refused"]


def states_since(group: Group, before: int) -> set[tuple[int, int]]:
    return set(count_sent_bytes(group, before))


def test_only_allowed_peers_receive_state() -> None:
    group = Group(3)
    group.run(20.0)
    narrow, friend, other = group.hosts
    result = group.tell(narrow, ev.SetGrant(group.task, Grant(only=(friend.peer,))))
    assert [event["kind"] for event in result] == ["grant.changed"]
    before = len(group.sent)
    group.change_rows(other, get_partition(1, 4))
    group.run(60.0)
    assert (narrow.number, friend.number) in states_since(group, before)
    assert (narrow.number, other.number) not in states_since(group, before)
    assert group.agree(group.hosts)  # The average spreads through the allowed peer.


def test_unconfirmed_member_receives_no_state() -> None:
    group = Group(2, boot=1)
    host, newcomer = group.hosts
    node: Any = host.node
    node._gate.waiting = {newcomer.peer}
    group.start(newcomer)
    group.run(20.0)
    assert not count_sent_bytes(group)
    node._gate.waiting = ()
    group.run(30.0, until=lambda: group.agree(group.hosts))
    assert group.agree(group.hosts)


def test_peer_pauses_outside_allowed_hours_and_resumes() -> None:
    group = Group(3)
    group.run(20.0)
    host, others = group.hosts[0], group.hosts[1:]
    minute = utc_minute(host.now())
    group.tell(host, ev.SetGrant(group.task, Grant(hours=((minute + 3) % 1440, minute))))
    before = len(group.sent)
    group.run(90.0)
    assert group.agree(others)
    assert not [pair for pair in states_since(group, before) if pair[0] == host.number]
    assert host.node is not None
    [task] = host.node.status(host.now())["tasks"]
    assert (task["state"], task["next"]) == ("paused", "chinwag grants")
    group.run(180.0, until=lambda: group.agree(group.hosts))
    assert group.agree(group.hosts)


def test_peer_pauses_on_battery_if_grant_requires() -> None:
    group = Group(3)
    group.run(20.0)
    host = group.hosts[0]
    host.feed(ev.ConditionsChanged(DeviceConditions(on_battery=False)))
    group.tell(host, ev.SetGrant(group.task, Grant(not_on_battery=True)))
    assert host.node is not None
    assert [task["state"] for task in host.node.status(host.now())["tasks"]] == ["running"]
    host.feed(ev.ConditionsChanged(DeviceConditions(on_battery=True)))
    group.run(1.0)
    assert [task["grant"]["shut"] for task in host.node.tasks()] == [
        "this device runs on its battery"
    ]
    before = len(group.sent)
    group.run(30.0)
    assert not [pair for pair in states_since(group, before) if pair[0] == host.number]
    host.feed(ev.ConditionsChanged(DeviceConditions(on_battery=False)))
    group.run(120.0, until=lambda: group.agree(group.hosts))
    assert group.agree(group.hosts)


def test_grant_rate_limit_is_enforced() -> None:
    group = Group(3)
    group.run(20.0)
    host = group.hosts[0]
    group.tell(host, ev.SetGrant(group.task, Grant(every_s=30.0)))
    count = len(host.disk.sent)
    for k in range(1, 5):
        group.change_rows(group.hosts[1], get_partition(1, 3 + k))
        group.run(30.0)
    times = [line.at for line in host.disk.sent if line.to is not None][count - 1 :]
    assert 2 <= len(times) <= 5
    assert min(after - before for before, after in pairwise(times)) >= 30.0


def test_grant_survives_restart_and_requires_accepted_task() -> None:
    group = Group(2)
    group.run(5.0)
    host = group.hosts[0]
    group.tell(host, ev.SetGrant(group.task, Grant(every_s=30.0)))
    host.power_off(is_silent=False)
    host.boot()
    assert host.node is not None
    assert [task["grant"]["every_s"] for task in host.node.tasks()] == [30.0]
    group.tell(host, ev.LeaveTask(group.task, erase=False))
    assert [event["kind"] for event in group.tell(host, ev.SetGrant(group.task, Grant()))] == [
        "command.refused"
    ]
    assert [task["grant"] for task in host.node.tasks()] == [None]


def test_audit_entries_name_their_grant() -> None:
    group = Group(2)
    group.run(20.0)
    host = group.hosts[0]
    first = host.disk.grants[group.task]
    assert first.read_verified() is not None
    assert {line.grant for line in host.disk.sent if line.to is not None} == {first.name}
    group.tell(host, ev.SetGrant(group.task, Grant(only=(group.hosts[1].peer,))))
    before, second = len(host.disk.sent), host.disk.grants[group.task]
    group.change_rows(group.hosts[1], get_partition(1, 4))
    group.run(60.0)
    assert {line.grant for line in list(host.disk.sent)[before:]} == {second.name} != {first.name}


def test_legacy_unsigned_grants_are_signed_at_startup() -> None:
    group = Group(2)
    group.run(20.0)
    for host, terms in zip(group.hosts, (None, Grant(every_s=5.0)), strict=True):
        host.power_off(is_silent=False)
        host.disk.grants = {} if terms is None else {group.task: terms}  # type: ignore[dict-item]
        group.start(host)
    group.run(30.0)
    for host, terms in zip(group.hosts, (Grant(), Grant(every_s=5.0)), strict=True):
        assert (
            host.disk.grants[group.task].grant(group.task, raw_public_key(host.identity.key))
            == terms
        )


def test_tampered_grant_denies_all_and_suggests_fix() -> None:
    group = Group(2)
    group.run(20.0)
    host = group.hosts[0]
    host.power_off(is_silent=False)
    record = host.disk.grants[group.task]
    host.disk.grants[group.task] = replace(
        record, text=record.text.replace(b'"until": null', b'"until": 9e99')
    )
    before = len(group.sent)
    group.start(host)
    group.run(30.0)
    assert not [pair for pair in count_sent_bytes(group, before) if pair[0] == host.number]
    assert host.node is not None
    [task], [known] = host.node.status(host.now())["tasks"], host.node.tasks()
    assert (task["state"], task["next"]) == ("paused", f"chinwag grant {task['name']} --no-terms")
    assert known["grant"]["is_whole"] is False
    group.tell(host, ev.SetGrant(group.task, Grant()))
    group.run(120.0, until=lambda: group.agree(group.hosts))
    assert group.agree(group.hosts)


def test_only_own_task_cards_are_logged() -> None:
    group = Group(3)
    group.run(10.0)
    cards = [
        (host.number, line.part, line.to, line.size)
        for host in group.hosts
        for line in host.disk.sent
        if line.to is None
    ]
    assert cards == [(0, "card", None, len(group.card))]


def test_audit_log_flags_unmixed_state() -> None:
    group = Group(3)
    group.run(20.0)
    for host in group.hosts:
        node: Any = host.node
        assert host.trainer.rows is not None
        part, rows = (
            node._tasks[group.task].statistics,
            compute_statistics(group.simulation.task, host.trainer.rows),
        )
        own = {
            digest(encode(part.manifest, {**rows, "starter": np.array(began)}, "f64", 0))
            for began in (0.0, 1.0)
        }
        lines = [line for line in host.disk.sent if line.part == "statistics"]
        assert [line.is_own for line in lines] == [line.digest in own for line in lines]
        assert {line.is_own for line in lines} == {True, False}


def test_predictions_are_published_only_with_grant_and_logged() -> None:
    group = Group(2)
    group.run(20.0)
    host = group.hosts[0]
    publish = ev.Publish(group.task, "prediction", {"home/prediction": {"answer": 21.5}})
    node: Any = host.node
    assert node.handle(publish, host.now()) == []
    group.tell(
        host,
        ev.SetGrant(
            group.task, Grant(publish=PublishTarget("mqtt://nas:1883", "home"), every_s=30.0)
        ),
    )
    [result] = node.handle(publish, host.now())
    assert result == ev.PublishToBroker(group.task, "home/prediction", b'{"answer": 21.5}')
    assert node.handle(publish, host.now()) == []  # too soon
    group.run(10.0)
    line = next(line for line in host.disk.sent if line.part == "prediction")
    assert (line.to, line.who, line.size) == (None, "home at mqtt://nas:1883", len(result.message))
    assert line.grant == host.disk.grants[group.task].name
    group.run(30.0)
    group.tell(host, ev.PauseSharing())
    assert node.handle(publish, host.now()) == []
    assert node.handle(ev.Publish(ev.TaskId(bytes(32)), "model", {}), host.now()) == []

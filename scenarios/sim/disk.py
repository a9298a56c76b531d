"""An in-memory replacement for `peer.home.store` with atomic transactions."""

from __future__ import annotations

from collections import deque
from typing import Any, assert_never

import numpy as np

from peer.consent.audit_log import AuditEntry, WitnessReport
from peer.consent.signed_grant import SignedGrant as GrantRecord
from peer.core.custom_models.checkpoints import Checkpoint, StoreCheckpoint, StoreStep
from peer.core.events import Seconds, TaskId
from peer.core.persisted_records import (
    AddScore,
    Apply,
    EraseTask,
    ForgetGuest,
    ForgetRecord,
    HoldState,
    KeepAuthority,
    KeepCertificate,
    KeepGrant,
    KeepGuest,
    KeepHead,
    KeepInvite,
    KeepLeaf,
    KeepName,
    KeepPause,
    KeepRecord,
    KeepResult,
    KeepRevocation,
    KeepSequence,
    KeepShown,
    KeepTask,
    Prepare,
    Saved,
    Settle,
    SpendInvite,
    StoredRecord,
    StoreValue,
)
from protocol.membership.identity import PeerId

MAX_SCORES = 100
"""The number of past scores retained per task. A restarted peer needs only the latest."""

MAX_SENT = 1000
"""The number of audit log entries retained, which bounds memory use in long runs."""


class Disk:
    """The durable state of one simulated peer, which survives crashes and restarts."""

    def __init__(self) -> None:
        self.states: dict[tuple[TaskId, str], HoldState] = {}
        self.results: dict[tuple[TaskId, str], KeepResult] = {}
        self.prepared: dict[bytes, Prepare] = {}
        self.applied: dict[tuple[PeerId, TaskId, str], bytes] = {}
        self.tasks: dict[TaskId, KeepTask] = {}
        self.revocations: list[bytes] = []
        self.records: dict[PeerId, bytes] = {}
        self.certificates: dict[PeerId, bytes] = {}
        self.invites: dict[bytes, KeepInvite] = {}
        self.sequence = 0
        self.scores: dict[TaskId, list[AddScore]] = {}
        self.leaf: KeepLeaf | None = None
        self.authority: KeepAuthority | None = None
        self.paused_since: Seconds | None = None
        self.grants: dict[TaskId, GrantRecord] = {}
        self.guests: dict[PeerId, KeepGuest] = {}
        self.names: dict[PeerId, str] = {}
        self.heads: dict[PeerId, bytes] = {}
        self.shown: dict[TaskId, list[KeepShown]] = {}
        self.witnesses: list[WitnessReport] = []
        self.values: dict[str, dict[str, bytes]] = {}
        self.checkpoints: dict[tuple[bytes, str], Checkpoint] = {}
        self.steps: dict[tuple[bytes, int], bytes] = {}
        self.sent: deque[AuditEntry] = deque(maxlen=MAX_SENT)

    def commit(self, records: tuple[Any, ...]) -> None:
        """Write a batch of state changes to the simulated peer's storage as one atomic
        transaction.
        """
        for record in records:
            self._apply_record(record)

    def _apply_record(self, record: StoredRecord) -> None:
        match record:
            case HoldState():
                self.states[record.task, record.part] = record
            case KeepResult():
                self.results[record.task, record.part] = record
            case Prepare():
                assert record.xid not in self.prepared, "an xid is never used twice"
                self.prepared[record.xid] = record
            case Settle(xid):
                del self.prepared[xid]
            case Apply():
                self.applied[record.partner, record.task, record.part] = record.xid
            case KeepTask():
                self.tasks[record.task] = record
            case EraseTask(task):
                self._erase(task)
            case KeepRevocation(card):
                self.revocations.append(card)
            case KeepRecord(peer, card):
                self.records[peer] = card
            case ForgetRecord(peer):
                self.records.pop(peer, None)
            case KeepCertificate(peer, leaf):
                self.certificates[peer] = leaf
            case KeepInvite():
                self.invites[record.digest] = record
            case SpendInvite(spent):
                del self.invites[spent]
            case KeepSequence(number):
                assert number > self.sequence, "record sequence numbers must increase"
                self.sequence = number
            case AddScore():
                self.scores[record.task] = [*self.scores.get(record.task, [])[-MAX_SCORES:], record]
            case KeepLeaf():
                self.leaf = record
            case KeepAuthority():
                self.authority = record
            case KeepPause(since):
                self.paused_since = since
            case KeepGrant(task, grant):
                self.grants[task] = grant
            case KeepGuest(peer):
                self.guests[peer] = record
            case ForgetGuest(peer):
                self.guests.pop(peer, None)
            case KeepName(peer, str(name)):
                self.names[peer] = name
            case KeepName(peer):
                self.names.pop(peer, None)
            case KeepHead(peer, card):
                self.heads[peer] = card
            case KeepShown():
                self.shown.setdefault(record.task, []).append(record)
            case WitnessReport():
                self.witnesses.append(record)
            case StoreStep():
                self.steps[record.task, record.number] = b"".join(record.pieces)
            case StoreCheckpoint():
                state = np.vstack([record.checkpoint.state, *record.private_rows])
                self.checkpoints[record.task, record.slot] = Checkpoint(
                    record.checkpoint.progress, state
                )
            case StoreValue(namespace, key, value):
                self.values.setdefault(namespace, {}).pop(key, None)
                if value is not None:
                    self.values[namespace][key] = value
            case AuditEntry():
                self.sent.append(record)
            case _:
                assert_never(record)

    def _erase(self, task: TaskId) -> None:
        for key in [k for k in self.states if k[0] == task]:
            del self.states[key]
        for key in [k for k in self.results if k[0] == task]:
            del self.results[key]
        self.prepared = {x: p for x, p in self.prepared.items() if p.task != task}
        self.applied = {k: x for k, x in self.applied.items() if k[1] != task}
        self.scores.pop(task, None)
        self.checkpoints = {
            key: checkpoint for key, checkpoint in self.checkpoints.items() if key[0] != task
        }

    def saved(self) -> Saved:
        """Return a snapshot of the durable state, as a peer loads it at startup."""
        return Saved(
            dict(self.states),
            dict(self.results),
            dict(self.prepared),
            dict(self.applied),
            dict(self.tasks),
            tuple(self.revocations),
            dict(self.records),
            dict(self.certificates),
            dict(self.invites),
            self.sequence,
            {t: tuple(s) for t, s in self.scores.items()},
            self.paused_since,
            dict(self.grants),
            dict(self.guests),
            dict(self.names),
            dict(self.heads),
            {task: tuple(lines) for task, lines in self.shown.items()},
            {namespace: dict(values) for namespace, values in self.values.items() if values},
            {
                task: Checkpoint(c.progress, c.state[:, :0].copy())
                for (task, slot), c in self.checkpoints.items()
                if slot == "latest"
            },
        )

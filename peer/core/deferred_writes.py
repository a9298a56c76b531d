"""The buffer for writes that other peers cause, and that a crash may lose."""

from __future__ import annotations

from collections.abc import Sequence

from protocol.membership.identity import PeerId

from ..consent.audit_log import WitnessReport
from .events import Action, Persist
from .persisted_records import ForgetRecord, KeepCertificate, KeepHead, KeepRecord, StoredRecord


class DeferredWrites:
    """Batches the database writes of other peers' advertisements, certificates and audit log
    checkpoints.

    Losing them in a crash is harmless, whereas flushing each one would let a peer that sends many
    stall this node.
    """

    def __init__(self) -> None:
        self._pending: dict[tuple[type, bytes], StoredRecord] = {}

    def defer(self, *actions: Action) -> list[Action]:
        """Buffer the database writes among `actions` until the next flush, and return the other
        actions.
        """
        records = [
            record for action in actions if isinstance(action, Persist) for record in action.records
        ]
        for record in records:
            assert isinstance(record, KeepRecord | KeepCertificate | KeepHead | WitnessReport)
            self._pending[type(record), record.peer] = record
        return [action for action in actions if not isinstance(action, Persist)]

    def flush(self, forgotten: Sequence[PeerId]) -> tuple[StoredRecord, ...]:
        """Empty the write buffer and return its database writes, plus writes that delete the
        advertisements of the `forgotten` peers.
        """
        for peer in forgotten:
            self._pending.pop((KeepRecord, peer), None)
        records: tuple[StoredRecord, ...] = (*self._pending.values(), *map(ForgetRecord, forgotten))
        self._pending.clear()
        return records

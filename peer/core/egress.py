"""The single egress point for values derived from local data.

Parts expose arrays (`model_state/base.py`), and only this module serializes them for other peers.
It first checks the owner's grant (`peer/consent/grants.py`). Every disclosure gets an audit log
entry (`peer/consent/audit_log.py`) that names the grant.

The gate sees an activity of any kind as a `Consent`. The grant, the pause and the audit log are
applied to that record in one place each, `_build_request` and `_log`, so they cannot differ between
tasks, custom models, vertical tasks and studies.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Container, Iterable, Mapping
from dataclasses import replace
from hashlib import sha256
from typing import Any, Final, NamedTuple

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from protocol.exchange import Offer, Refusal, Subject
from protocol.membership.identity import PeerId, raw_public_key
from protocol.tensors import Arrays, digest, encode

from ..consent.audit_log import CARD, TOKEN_HOLDER, AuditEntry
from ..consent.grants import (
    DenialReason,
    DisclosureRequest,
    Grant,
    compute_retry_delay,
    find_denial_reason,
)
from ..consent.signed_grant import SignedGrant
from .custom_models.checkpoints import StoreStep
from .custom_models.training_run import CustomRun
from .events import Action, Persist, Seconds, TaskId
from .model_state import Part, Snapshot
from .node_config import NodeConfig
from .persisted_records import KeepGrant, Saved
from .privacy_budgets import PrivacyBudgets
from .tasks.owner_decision import OwnerDecision
from .tasks.participation import Participation

NO_TERMS = Grant()

COLUMN_LIST_PERIOD_S: Final = 900
"""The audit log lists a task's unchanged columns once in each period, because a wide table would
multiply the size of its lines. A day begins with such a period in every time zone.
"""


class Consent(NamedTuple):
    """The owner's consent to a task or other activity, with its labels for the audit log. `grant`
    is None without consent. `columns` are the local columns that the activity reads.
    """

    id: bytes
    name: str
    grant: Grant | None
    grant_name: str = ""
    columns: tuple[str, ...] = ()


class _Admission(NamedTuple):
    """The members of an aggregation session that has begun, the interval that holds in it, and the
    name of the grant that allowed it.
    """

    members: Collection[PeerId]
    every_s: float
    grant_name: str


GrantedTask = Participation | CustomRun
"""A task whose grant the gate signs and stores. Studies and vertical tasks store theirs, and
present a `Consent` directly.
"""


class EgressGate:
    """Checks outgoing data against the device owner's consent terms, and records each disclosure
    for the audit log.

    `minute_of` converts a timestamp to minutes since local midnight, `key` is this device's signing
    key, and `name_of` maps a peer id to its display name.
    """

    def __init__(
        self,
        saved: Saved,
        config: NodeConfig,
        key: Ed25519PrivateKey,
        name_of: Callable[[bytes], str],
        waiting: Container[PeerId],
    ) -> None:
        self._key, self._name_of = key, name_of
        self._records = {
            task: stored for task, stored in saved.grants.items() if isinstance(stored, SignedGrant)
        }
        """Signed grant of each task."""
        me = raw_public_key(key)
        self._terms = {
            task: stored.grant(task, me) if isinstance(stored, SignedGrant) else stored
            for task, stored in saved.grants.items()
        }
        """Decoded terms of each task's grant."""
        self._grant_names: dict[tuple[bytes | None, Subject], str] = {}
        """Name of the grant that authorized the latest payload for each recipient and part."""
        self.budgets = PrivacyBudgets(saved)
        self.conditions = config.around
        """Current power and network state."""
        self.paused_since = saved.paused_since
        self.started_at = Seconds(0.0)
        """Start time of this peer. Rate limits count from here if the time of an earlier disclosure
        is unknown.
        """
        self.waiting = waiting
        """Members awaiting the owner's confirmation. No data is sent to them."""
        self.is_held: Callable[[bytes], bool] = lambda task: False
        """Tells whether the release rule holds back an open task. The device still takes part in
        it, which tells the others that its owner has agreed.
        """
        self.find_columns: Callable[[TaskId], tuple[str, ...]] = lambda task: ()
        """Returns the local columns that a task has read."""
        self._minute_of = config.minute_of
        self._last: dict[Subject, float] = {}
        self._admissions: dict[bytes, _Admission] = {}
        """The latest admitted aggregation session of each task."""
        self._lines: list[AuditEntry] = []
        self._listed_columns: dict[bytes, tuple[float, tuple[str, ...]]] = {}
        """The period in which the audit log has last listed each task's columns, and that list."""
        self._exact_datasets: dict[str, str] = {}
        """The labels of datasets that were used without noise since the last write."""

    def start(self, now: Seconds) -> None:
        """Begin to count the rate limits of the grants."""
        self.started_at = now
        # A clock that was once far ahead must not block a task for ever.
        self._last = {subject: min(at, now) for subject, at in self._last.items()}

    def resume_interval(self, subject: Subject, sent_at: float) -> None:
        """Count a rate limit from a disclosure before this peer's start, or in an earlier task."""
        self._last[subject] = sent_at

    def get_last_time(self, subject: Subject) -> float:
        """Return the time from which the rate limit for one kind of a task's data counts."""
        return self._last.get(subject, self.started_at)

    # Grants

    def grant(self, participation: GrantedTask) -> Grant | None:
        """Return the terms under which the owner consented to share data for a task, or None if the
        task is not accepted.
        """
        if participation.decision == OwnerDecision.ACCEPTED:
            return self._terms.get(participation.task_id, NO_TERMS)
        return None

    def is_unrestricted(self, task: TaskId) -> bool:
        """Return True if sharing is not paused and the owner's last terms for a task restrict
        nothing.
        """
        return (
            self.paused_since is None
            and task in self._records
            and self._terms.get(task, NO_TERMS) == NO_TERMS
        )

    def get_restrictions(self, task: TaskId) -> Grant | None:
        """Return the terms that the owner last set for a task, even if it is not accepted now, or
        None if they restrict nothing.
        """
        terms = self._terms.get(task, NO_TERMS)
        return terms if terms != NO_TERMS else None

    def get_terms(self, *tasks: TaskId) -> Grant:
        """Return the terms that the owner last set for the first of these tasks that has a grant.
        Damaged terms count as none, so that the owner can set them again.
        """
        terms = next((self._terms[task] for task in tasks if task in self._terms), NO_TERMS)
        return terms if terms.is_whole else NO_TERMS

    def allow(self, participation: GrantedTask, grant: Grant | None, now: Seconds) -> KeepGrant:
        """Sign and activate the owner's consent terms for a task, and return the record to persist.

        If `grant` is None, the previous valid terms are reused, if there are any.
        """
        task = participation.task_id
        if grant is None:
            grant = self.get_terms(task)
        self._terms[task] = grant
        self._records[task] = self.sign_grant(task, participation.describe(), grant, now)
        return KeepGrant(task, self._records[task])

    def sign_grant(
        self, task: TaskId, shown: dict[str, Any], grant: Grant, now: Seconds
    ) -> SignedGrant:
        """Sign the owner's terms together with the description that the owner was shown."""
        return SignedGrant.signed(task, shown, grant, now, self._key, self._name_of)

    def sign_unsigned_grants(
        self, participations: Iterable[GrantedTask], now: Seconds
    ) -> list[KeepGrant]:
        """Sign stored consent terms that lack a signature by this device's current key, and return
        the records to persist.
        """
        unsigned = [
            (p, grant)
            for p in participations
            if p.task_id not in self._records and (grant := self.grant(p)) is not None
        ]
        return [
            self.allow(participation, grant, now)
            for participation, grant in unsigned
            if grant.is_whole
        ]

    def describe_grant(self, participation: GrantedTask) -> dict[str, Any] | None:
        """Describe the owner's consent to a task as JSON values, or return None if the task is not
        accepted.

        The result has the terms, whether their stored copy is intact, their name in the audit log,
        and the reason why sharing is currently blocked, if it is.
        """
        grant, record = self.grant(participation), self._records.get(participation.task_id)
        if grant is None:
            return None
        shut = participation.denial.value if participation.denial is not None else None
        return grant.to_dict() | {
            "is_whole": grant.is_whole,
            "record": record.name if record is not None else None,
            "shut": shut,
        }

    def find_task_denial(
        self, participation: GrantedTask, now: Seconds, *, begins_noisy_session: bool = False
    ) -> DenialReason | None:
        """Return the reason why all disclosures for this task are denied now, or None if some are
        allowed.
        """
        if (
            self.paused_since is None
            and self._terms.get(participation.task_id, NO_TERMS) == NO_TERMS
        ):
            return None
        request = self._build_request(None, now)._replace(begins_noisy_session=begins_noisy_session)
        return find_denial_reason(self.grant(participation), request)

    def release(
        self, participation: Participation, part: Part, snapshot: Snapshot, to: PeerId, now: Seconds
    ) -> Offer | Refusal:
        """Serialize a task's statistics or weights for a neighbour, or return a refusal if the
        owner's consent terms forbid it.
        """
        subject = Subject(participation.task_id, part.name)
        consent = self.get_consent(participation)
        refusal = self._find_refusal(consent, to, now, self.get_last_time(subject))
        if refusal is not None:
            return refusal
        # The exchange is logged when its payload is sent.
        self._grant_names[to, subject] = consent.grant_name
        self._mark_exact(participation)
        payload = encode(part.manifest, snapshot.arrays, snapshot.encoding, snapshot.seed)
        return Offer(
            snapshot.epoch,
            part.manifest,
            part.schema,
            snapshot.encoding,
            snapshot.weight,
            payload,
            digest(payload),
        )

    def encode_scaling(self, participation: Participation, statistics: Arrays) -> bytes:
        """Serialize the statistics of a feature scaling, whose digest identifies it. Sending them
        needs `release_payload`.
        """
        return encode(
            participation.statistics.manifest, statistics, participation.statistics.encoding, None
        )

    def encode_stored_statistics(
        self, participation: Participation, own: Arrays, last: float | None, now: Seconds
    ) -> bytes | None:
        """Serialize this device's own statistics for a signed card, or return None if the owner's
        terms forbid a new one now.

        `last` is the time at which the previous card was signed.
        """
        since = self.started_at if last is None else last
        if self.find_denial(self.get_consent(participation), None, now, since) is not None:
            return None
        return self.encode_scaling(participation, own)

    def release_stored_statistics(
        self, participation: Participation, to: PeerId, payload: bytes, number: int, now: Seconds
    ) -> bool:
        """Return True, and write an audit entry, if this device's own statistics may be sent to a
        peer that will store and forward them.

        The recipient passes them on, so they are withheld from everyone if the owner limits the
        recipients.
        """
        consent = self.get_consent(participation)
        if (
            consent.grant is None
            or consent.grant.only is not None
            or self.find_denial(consent, to, now) is not None
        ):
            return False
        self._mark_exact(participation)
        entry = self.build_entry(consent, "statistics", to, payload, now)
        self._log(consent, replace(entry, epoch=number, is_own=True))
        return True

    def admit_session(self, task: TaskId, others: Collection[PeerId], every_s: float = 0.0) -> None:
        """Let a session with these members finish, whatever the terms on recipients and intervals
        then are (`secagg/session_terms.py`). An empty collection ends the admission.

        `every_s` is the interval that still applies within the session.
        """
        record = self._records.get(task)
        self._admissions[task] = _Admission(others, every_s, record.name if record else "")

    def apply_admission(self, consent: Consent, to: PeerId) -> Consent:
        """Return the consent that holds within the admitted session, if `to` is a member of it."""
        admission = self._admissions.get(consent.id)
        if consent.grant is None or admission is None or to not in admission.members:
            return consent
        grant = replace(consent.grant, only=None, every_s=admission.every_s)
        # The audit log must not cite a newer grant, which may forbid this recipient.
        return consent._replace(grant=grant, grant_name=admission.grant_name)

    def release_masked_input(
        self,
        participation: Participation,
        part: str,
        number: int,
        to: PeerId,
        masked_input: bytes,
        now: Seconds,
        *,
        is_subtraction: bool = False,
    ) -> Refusal | None:
        """Check a masked secure aggregation input against the owner's consent terms before it is
        sent to the peer `to`.

        Return a refusal if it is forbidden. Otherwise add it to the audit log and return None.
        `is_subtraction` marks the input that removes the device's rows from a carried total. It is
        the only one that may be sent after the owner has left the task.
        """
        subject = Subject(participation.task_id, part)
        consent = self.get_consent(participation)
        if is_subtraction and self.is_unrestricted(participation.task_id):
            consent = consent._replace(grant=NO_TERMS)
        consent = self.apply_admission(consent, to)
        refusal = self._find_refusal(consent, to, now, self.get_last_time(subject))
        if refusal is not None:
            return refusal
        self._mark_exact(participation)
        entry = self.build_entry(consent, part, to, masked_input, now)
        self._log(consent, replace(entry, epoch=number, is_masked=True))
        return None

    def get_consent(self, participation: GrantedTask) -> Consent:
        """Return the owner's data sharing terms for a task, with the task name and consent record
        id to cite in the audit log.
        """
        record = self._records.get(participation.task_id)
        return Consent(
            participation.task_id,
            participation.task.name,
            self.grant(participation),
            record.name if record else "",
            self.find_columns(participation.task_id),
        )

    def find_denial(
        self, consent: Consent, to: PeerId | None, now: Seconds, last: float | None = None
    ) -> DenialReason | None:
        """Return the reason why nothing may be sent to a peer now, or None. `last` is the time of
        the previous disclosure.
        """
        is_held = self.is_held(consent.id)
        is_blocked = is_held or self.paused_since is not None or to in self.waiting
        if not is_blocked and consent.grant == NO_TERMS:
            return None
        request = self._build_request(to, now, last)._replace(is_held=is_held)
        return find_denial_reason(consent.grant, request)

    def _find_refusal(
        self, consent: Consent, to: PeerId, now: Seconds, last: float | None
    ) -> Refusal | None:
        """Return the refusal that tells a peer when to ask again, or None if the disclosure is
        allowed.
        """
        reason = self.find_denial(consent, to, now, last)
        if reason is None:
            return None
        delay_s = compute_retry_delay(consent.grant, self._build_request(to, now, last), reason)
        return Refusal("policy", int(1000 * delay_s))

    def _build_request(
        self, to: PeerId | None, now: Seconds, last: float | None = None
    ) -> DisclosureRequest:
        """Describe a disclosure together with the state of this device, which includes the
        pause.
        """
        is_paused = self.paused_since is not None
        is_unconfirmed = to in self.waiting
        return DisclosureRequest(
            now, self._minute_of(now), to, last, is_paused, is_unconfirmed, self.conditions
        )

    def release_payload(
        self,
        consent: Consent,
        part: str,
        to: PeerId,
        payload: bytes | memoryview,
        now: Seconds,
        *,
        is_masked: bool = False,
        is_continuation: bool = False,
        payload_digest: bytes | None = None,
    ) -> DenialReason | None:
        """Check a payload against the owner's consent terms. Return the reason for a denial, or log
        the payload and return None.

        `is_continuation` marks a later piece of the same disclosure, to which the owner's rate
        limit does not apply. A caller that sends one payload to several peers can pass its
        `payload_digest`, so that it is hashed only once.
        """
        subject = Subject(consent.id, part)
        last = None if is_continuation else self.get_last_time(subject)
        denial = self.find_denial(consent, to, now, last)
        if denial is None:
            entry = self.build_entry(consent, part, to, payload, now, payload_digest)
            self._log(consent, replace(entry, is_masked=is_masked))
        return denial

    def publish(
        self,
        participation: Participation,
        part: str,
        facts: Mapping[str, Mapping[str, Any]],
        now: Seconds,
    ) -> dict[str, bytes] | DenialReason:
        """Encode and log predictions for the MQTT broker, keyed by topic, or return the reason why
        publishing is denied.
        """
        consent = self.get_consent(participation)
        grant = consent.grant
        request = self._build_request(None, now, self._last.get(Subject(consent.id, part)))
        reason = find_denial_reason(grant, request._replace(is_public=True))
        if reason is not None:
            return reason
        assert grant is not None
        assert grant.publish is not None
        messages = {
            topic: json.dumps(values, ensure_ascii=False).encode()
            for topic, values in facts.items()
        }
        payload = b"".join(messages.values())
        destination = f"{grant.publish.topic} at {grant.publish.broker}"
        entry = build_broadcast_entry(consent.id, consent.name, part, payload, now)
        self._log(consent, replace(entry, who=destination, columns=consent.columns))
        return messages

    def release_answer(self, participation: Participation, payload: bytes, now: Seconds) -> bool:
        """Return True, and write an audit entry, if the holder of a prediction token may get an
        answer. The token is the owner's consent, so only a pause forbids that.
        """
        if self.paused_since is not None:
            return False
        task = participation.task_id
        entry = build_broadcast_entry(task, participation.task.name, "token", payload, now)
        self.log_disclosure(replace(entry, to=TOKEN_HOLDER, who="prediction token"))
        return True

    def release_ledger_offer(self, consent: Consent, offer: bytes, now: Seconds) -> bool:
        """Return True, and write an audit entry, if the owner's terms allow telling all members
        whether the local rows have changed.

        `offer` is the encoded announcement. Every member needs it to aggregate, so recipient lists
        and rate limits do not apply.
        """
        if self.find_denial(consent, None, now) is not None:
            return False
        self._log_broadcast(consent, "offer", offer, now)
        return True

    def release_ledger_account(
        self, consent: Consent, account: bytes, now: Seconds, *, has_new_facts: bool
    ) -> bool:
        """Return True if a dataset's aggregation history may be announced to all members, which is
        the case unless sharing is paused.

        Other members need the history to protect their own data, even after this device has left
        the task, so no grant restricts it. An audit entry is written if the encoded `account`
        reveals something new about the rows (`has_new_facts`).
        """
        if self.paused_since is not None:
            return False
        if has_new_facts:
            self._log_broadcast(consent, "account", account, now)
        return True

    def _log_broadcast(self, consent: Consent, part: str, payload: bytes, now: Seconds) -> None:
        self._log(consent, build_broadcast_entry(consent.id, consent.name, part, payload, now))

    def release_proposal(self, participation: Participation, notice: bytes, now: Seconds) -> bool:
        """Return True, and write an audit entry, if local class and category names may be announced
        to all members.

        The task need not be accepted yet.
        """
        grant = self._terms.get(participation.task_id, NO_TERMS)
        consent = Consent(participation.task_id, participation.task.name, grant)
        denial = find_denial_reason(grant, self._build_request(None, now))
        if grant.only is not None or denial is not None:
            return False
        self._log_broadcast(consent, CARD, notice, now)
        return True

    # Audit log

    def build_entry(
        self,
        consent: Consent,
        part: str,
        to: PeerId,
        payload: bytes | memoryview,
        now: Seconds,
        payload_digest: bytes | None = None,
    ) -> AuditEntry:
        """Return the audit entry of a payload for the peer `to`, without logging it."""
        return AuditEntry(
            now,
            consent.id,
            consent.name,
            part,
            to,
            self._name_of(to),
            len(payload),
            payload_digest or digest(payload),
            columns=consent.columns,
        )

    def _log(self, consent: Consent, entry: AuditEntry) -> None:
        """Queue an audit log entry that cites the grant of `consent`."""
        self._grant_names[entry.to, Subject(entry.task, entry.part)] = consent.grant_name
        self.log_disclosure(entry)

    def log_disclosure(self, sent: AuditEntry) -> None:
        """Queue an audit log entry for data sent off this device. It is saved with the next
        database write, to avoid a separate flush.
        """
        subject = Subject(sent.task, sent.part)
        self._last[subject] = sent.at
        listing = (sent.at // COLUMN_LIST_PERIOD_S, sent.columns)
        if self._listed_columns.get(sent.task) == listing:
            sent = replace(sent, columns=())
        elif sent.columns:
            self._listed_columns[sent.task] = listing
        self._lines.append(replace(sent, grant=self._grant_names.get((sent.to, subject), "")))

    def _mark_exact(self, participation: Participation) -> None:
        """Note in the dataset's privacy budget that a task discloses its statistics without
        noise.
        """
        opened = participation.rows.opened
        if participation.task.epsilon is not None or opened is None:
            return
        if opened.origin is not None and opened.origin_label is not None:
            self._exact_datasets[opened.origin] = opened.origin_label

    def take_audit_entries(self) -> tuple[AuditEntry, ...]:
        """Remove and return the queued audit entries. The caller must persist them."""
        lines, self._lines = tuple(self._lines), []
        return lines

    def attach_audit_entries(self, actions: list[Action]) -> list[Action]:
        """Add the queued audit entries to the first Persist action, if there is one, and return the
        actions.
        """
        while self._exact_datasets:
            if records := self.budgets.mark_exact(*self._exact_datasets.popitem()):
                actions.append(Persist(records))
        for index, action in enumerate(actions):
            if self._lines and isinstance(action, Persist) and not _stores_only_steps(action):
                actions[index] = Persist((*action.records, *self.take_audit_entries()))
        return actions


def build_broadcast_entry(
    task: bytes, name: str, part: str, payload: bytes, now: Seconds
) -> AuditEntry:
    """Return the audit entry of a payload that has no single member as its recipient."""
    return AuditEntry(now, task, name, part, None, "", len(payload), sha256(payload).digest())


def _stores_only_steps(action: Persist) -> bool:
    """Return True for a write of an app's steps. It needs no flush, and audit entries would cause
    one in every step.

    An empty write is not one of these: it asks for the queued entries to be saved before the next
    message is sent.
    """
    return bool(action.records) and all(isinstance(record, StoreStep) for record in action.records)

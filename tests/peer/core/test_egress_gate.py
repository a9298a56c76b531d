"""The egress gate on its own: every way out checks the owner's terms and writes an audit entry."""

from dataclasses import replace
from hashlib import sha256
from types import SimpleNamespace

import numpy as np
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from peer.consent.grants import DenialReason, Grant, PublishTarget
from peer.consent.signed_grant import FROM_CARD
from peer.core.custom_models.checkpoints import StoreStep
from peer.core.egress import Consent, EgressGate
from peer.core.events import Persist, Tick
from peer.core.model_state import Snapshot
from peer.core.node_config import NodeConfig
from peer.core.persisted_records import Saved
from peer.core.tasks.owner_decision import OwnerDecision
from peer.learning.local_statistics import layout
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target
from protocol.exchange import Epoch, Refusal

TASK = draft_task((Column("u", False),), Target("y", ()), "ridge", name="pumps")
TASK_ID = b"t" * 32
FRIEND = b"f" * 32
GUEST = b"g" * 32
KEY = Ed25519PrivateKey.from_private_bytes(bytes(32))

MANIFEST = layout(TASK, "statistics")
ARRAYS = {tensor.name: np.zeros(tensor.shape) for tensor in MANIFEST.tensors}
PART = SimpleNamespace(name="statistics", manifest=MANIFEST, schema=bytes(32), encoding="f64")
SNAPSHOT = Snapshot(Epoch(1, FRIEND), ARRAYS, "f64")

START = 1000.0
NOW = 1100.0
BROKER = PublishTarget("mqtt://nas:1883", "home")


class Device:
    """A gate with one accepted task. `GUEST` awaits the owner's confirmation."""

    def __init__(self, grant=None, *, stored=None, task=TASK):
        saved = Saved(grants={} if stored is None else {TASK_ID: stored})
        self.gate = EgressGate(saved, NodeConfig("a"), KEY, lambda peer: peer.decode()[0], {GUEST})
        self.gate.start(START)
        self.task = SimpleNamespace(
            task_id=TASK_ID,
            task=task,
            decision="accepted",
            denial=None,
            statistics=PART,
            rows=SimpleNamespace(opened=SimpleNamespace(origin="origin", origin_label="pumps.csv")),
            describe=lambda: dict.fromkeys(FROM_CARD) | {"id": TASK_ID.hex(), "columns": []},
        )
        if stored is None:
            self.record = self.gate.allow(self.task, grant, START).record

    @property
    def consent(self):
        return self.gate.get_consent(self.task)

    # Each of these methods returns True if the gate lets the data out.

    def send_state(self, to=FRIEND, now=NOW):
        return not isinstance(self.gate.release(self.task, PART, SNAPSHOT, to, now), Refusal)

    def send_masked(self, to=FRIEND, now=NOW, number=7, **options):
        refusal = self.gate.release_masked_input(
            self.task, "statistics", number, to, b"data", now, **options
        )
        return refusal is None

    def send_payload(self, to=FRIEND, now=NOW, **options):
        denial = self.gate.release_payload(self.consent, "update", to, b"data", now, **options)
        return denial is None

    def send_stored(self, to=FRIEND):
        return self.gate.release_stored_statistics(self.task, to, b"data", 7, NOW)

    def sign_stored(self, last=None, now=NOW):
        return self.gate.encode_stored_statistics(self.task, ARRAYS, last, now) is not None

    def send_offer(self):
        return self.gate.release_ledger_offer(self.consent, b"data", NOW)

    def send_account(self, *, has_new_facts=True):
        return self.gate.release_ledger_account(
            self.consent, b"data", NOW, has_new_facts=has_new_facts
        )

    def send_proposal(self):
        return self.gate.release_proposal(self.task, b"data", NOW)

    def publish(self, now=NOW):
        return self.gate.publish(self.task, "prediction", {"home/x": {"answer": "é"}}, now)


DIRECTED = [Device.send_state, Device.send_masked, Device.send_payload, Device.send_stored]
UNDIRECTED = [Device.sign_stored, Device.send_offer, Device.send_proposal]


@pytest.mark.parametrize("send", [*DIRECTED, *UNDIRECTED, Device.send_account])
def test_pause_stops_everything(send):
    device = Device()
    device.gate.paused_since = START
    assert not send(device)
    assert not device.gate.take_audit_entries()
    device.gate.paused_since = None
    assert send(device)


@pytest.mark.parametrize("send", DIRECTED)
@pytest.mark.parametrize("grant", [None, Grant(until=NOW + 1)])
def test_unconfirmed_member_gets_nothing(send, grant):
    assert not send(Device(grant), GUEST)
    assert send(Device(grant), FRIEND)


@pytest.mark.parametrize("send", [*DIRECTED, *UNDIRECTED])
def test_expired_grant_stops_the_data(send):
    assert not send(Device(Grant(until=NOW)))


@pytest.mark.parametrize("send", [*DIRECTED, Device.sign_stored, Device.send_offer])
@pytest.mark.parametrize("decision", ["offered", "left"])
def test_task_must_be_accepted(send, decision):
    device = Device()
    device.task.decision = OwnerDecision(decision)
    assert not send(device)
    assert device.send_proposal()
    assert device.send_account()


def test_limited_recipients_withhold_whatever_would_reach_others():
    device = Device(Grant(only=(FRIEND,)))
    assert not device.send_stored()
    assert not device.send_proposal()
    assert not device.send_payload(b"x" * 32)
    assert device.send_payload()


@pytest.mark.parametrize(
    ("send", "part", "to", "fields"),
    [
        (Device.send_masked, "statistics", FRIEND, {"epoch": 7, "is_masked": True}),
        (Device.send_stored, "statistics", FRIEND, {"epoch": 7, "is_own": True}),
        (Device.send_payload, "update", FRIEND, {}),
        (Device.send_offer, "offer", None, {}),
        (Device.send_account, "account", None, {}),
    ],
)
def test_disclosure_is_logged_with_its_grant(send, part, to, fields):
    device = Device()
    send(device)
    [entry] = device.gate.take_audit_entries()
    assert (entry.at, entry.name, entry.part, entry.to, entry.size) == (NOW, "pumps", part, to, 4)
    assert (entry.digest, entry.grant) == (sha256(b"data").digest(), device.record.name)
    assert entry == replace(entry, **{"epoch": 0, "is_masked": False, "is_own": False} | fields)
    assert not device.gate.take_audit_entries()


def test_account_without_new_facts_is_not_logged():
    device = Device()
    assert device.send_account(has_new_facts=False)
    assert not device.gate.take_audit_entries()


@pytest.mark.parametrize("send", [Device.send_state, Device.send_masked, Device.send_payload])
def test_rate_limit_counts_from_the_start(send):
    assert not send(Device(Grant(every_s=101)))
    assert send(Device(Grant(every_s=100)))


def test_rate_limit_of_stored_statistics_counts_from_the_last_card():
    device = Device(Grant(every_s=101))
    assert not device.sign_stored()
    assert device.sign_stored(last=START - 1)


def test_rate_limit_spares_the_rest_of_one_disclosure():
    device = Device(Grant(every_s=60))
    assert device.send_payload()
    assert device.send_payload(is_continuation=True)
    assert not device.send_payload()
    assert device.send_masked()
    assert not device.send_masked()
    device.gate.admit_session(device.task.task_id, {FRIEND})
    assert device.send_masked()
    device.gate.paused_since = NOW
    assert not device.send_masked()


def test_refusal_says_when_to_ask_again():
    device = Device(Grant(every_s=103))
    assert device.gate.release(device.task, PART, SNAPSHOT, FRIEND, NOW) == Refusal("policy", 3000)


@pytest.mark.parametrize(
    ("grant", "paused_since", "is_sent"),
    [(None, None, True), (None, START, False), (Grant(every_s=1), None, False)],
)
def test_device_that_has_left_subtracts_its_rows_only_without_restrictions(
    grant, paused_since, is_sent
):
    device = Device(grant)
    device.task.decision = OwnerDecision.LEFT
    device.gate.paused_since = paused_since
    assert device.send_masked(is_subtraction=True) == is_sent


def test_task_without_a_signed_grant_is_not_unrestricted():
    assert not Device().gate.is_unrestricted(bytes(32))


def test_predictions_need_their_own_term_and_follow_the_rate_limit():
    assert Device().publish() is DenialReason.NOT_PUBLISHED
    device = Device(Grant(publish=BROKER, every_s=500))
    assert device.publish() == {"home/x": '{"answer": "é"}'.encode()}
    assert device.publish() is DenialReason.TOO_SOON


@pytest.mark.parametrize(
    ("grant", "paused_since", "reason"),
    [
        (None, None, None),
        (None, START, DenialReason.PAUSED),
        (Grant(until=NOW), None, DenialReason.OVER),
        (Grant(until=NOW + 1), None, None),
    ],
)
def test_denial_of_a_whole_task(grant, paused_since, reason):
    device = Device(grant)
    device.gate.paused_since = paused_since
    assert device.gate.find_task_denial(device.task, NOW) is reason
    assert device.gate.get_restrictions(TASK_ID) == grant


def test_accepting_again_keeps_the_terms_unless_they_are_damaged():
    for stored, kept in ((Grant(every_s=5), Grant(every_s=5)), (Grant(is_whole=False), Grant())):
        device = Device(stored=stored)
        device.gate.allow(device.task, None, NOW)
        assert device.gate.grant(device.task) == kept


def test_only_intact_unsigned_terms_of_accepted_tasks_are_signed():
    def count_signed(device):
        return len(device.gate.sign_unsigned_grants([device.task], NOW))

    left = Device(stored=Grant())
    left.task.decision = OwnerDecision.LEFT
    assert count_signed(left) == 0
    assert count_signed(Device(stored=Grant(is_whole=False))) == 0
    assert count_signed(Device(stored=Device().record)) == 0
    assert count_signed(Device(stored=Grant(every_s=5))) == 1


def test_description_names_the_record_and_the_denial():
    device = Device(stored=Device(Grant(every_s=5)).record)
    described = device.gate.describe_grant(device.task)
    assert (described["every_s"], described["shut"]) == (5, None)
    assert described["record"] == device.consent.grant_name != ""
    device.task.denial = DenialReason.PAUSED
    assert device.gate.describe_grant(device.task)["shut"] == DenialReason.PAUSED.value
    device.task.decision = OwnerDecision.LEFT
    assert device.gate.describe_grant(device.task) is None


@pytest.mark.parametrize("send", [Device.send_state, Device.send_masked, Device.send_stored])
def test_exact_disclosure_is_noted_in_the_budget_once(send):
    device = Device()
    send(device)
    assert len(device.gate.attach_audit_entries([])) == 1
    send(device)
    assert device.gate.attach_audit_entries([]) == []


@pytest.mark.parametrize(
    ("epsilon", "opened"),
    [
        (1.0, SimpleNamespace(origin="origin", origin_label="pumps.csv")),
        (None, SimpleNamespace(origin=None, origin_label="pumps.csv")),
        (None, SimpleNamespace(origin="origin", origin_label=None)),
        (None, None),
    ],
)
def test_noisy_or_unknown_dataset_is_not_noted(epsilon, opened):
    device = Device(task=SimpleNamespace(name="pumps", epsilon=epsilon))
    device.task.rows.opened = opened
    assert device.send_masked()
    assert device.gate.attach_audit_entries([]) == []


@pytest.mark.parametrize("records", [(), ("record",), (StoreStep(TASK_ID, 1, ()), "record")])
def test_audit_entries_join_the_first_write_that_is_flushed(records):
    device = Device()
    device.send_payload()
    steps = Persist((StoreStep(TASK_ID, 1, ()),))
    actions = device.gate.attach_audit_entries([Tick(), steps, Persist(records), Persist(())])
    assert actions[:2] == [Tick(), steps]
    assert actions[2].records[:-1] == records
    assert actions[2].records[-1].part == "update"
    assert actions[3] == Persist(())


def test_columns_are_listed_in_each_period_and_after_each_change():
    gate = Device().gate
    sent = [(900, ("u", "y")), (901, ("u", "y")), (902, ("y",)), (1799, ("y",)), (1800, ("y",))]
    for at, columns in sent:
        consent = Consent(TASK_ID, "pumps", Grant(), columns=columns)
        assert gate.release_payload(consent, "update", FRIEND, b"data", at) is None
    listed = [entry.columns for entry in gate.take_audit_entries()]
    assert listed == [("u", "y"), (), ("y",), (), ("y",)]

"""A Hypothesis state machine that drives real cores through membership commands, and compares the
outcome with a reference model.

Revoked devices keep running commands. `HYPOTHESIS_PROFILE=long` searches at random instead of
running the seeded sample.
"""

from dataclasses import replace
from functools import lru_cache
from itertools import count

import pytest
from hypothesis import event, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

from peer.core import events as ev
from peer.core.overlay.invites import hash_token
from protocol.conformance.fixtures import Kit
from protocol.membership import certificates
from protocol.signed_envelopes import card_id, sign_card

from .membership_model import MEMBER, REVOKED, UNDECIDED, Model
from .membership_network import DAY_S, START, Network

MAX_DEVICES = 7
MAX_RECOVERIES = 3
MAX_DAYS = 300
"""Together with the largest clock error, this stays within the time for which an expired
certificate is renewed.
"""

TASK = Kit(START, b"membership").task
PICK = st.integers(0, MAX_DEVICES - 1)


def pick(candidates, number):
    return candidates[number % len(candidates)]


class MembershipMachine(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.model = Model()
        self.network = Network(self.model.certify)
        self.devices = self.network.devices
        self.invites = []
        self.closed_invites = set()
        self.backups = {}
        self.misdated = set()
        """The devices that followed a recovery while both clocks were wrong. As documented, they
        may have to follow it again.
        """
        self.task_numbers = count()

    def wake(self, candidates, number):
        device = pick(candidates or self.devices, number)
        if device.node is None:
            self.network.wake(device)
            self.network.settle()
        return device

    def wake_inviter(self, number):
        return self.wake([device for device in self.devices if device.identity.may_invite], number)

    def pick_other(self, device, number):
        return pick([other for other in self.devices if other is not device], number)

    def list_founders(self):
        return [device for device in self.devices if device.identity.may_make_inviters]

    @initialize(members=st.lists(st.tuples(PICK, st.booleans()), min_size=3, max_size=4))
    def build_network(self, members):
        for inviter, is_promoted in members:
            self.invite(inviter)
            self.network.settle()
            if is_promoted:
                self.promote(0, -1)
                self.network.settle()
        for number in range(len(self.devices)):
            self.back_up(number)

    # Invites

    @precondition(lambda self: len(self.devices) < MAX_DEVICES)
    @rule(inviter=PICK)
    def invite(self, inviter):
        device = self.wake_inviter(inviter)
        self.invites.append((device, self.network.invite(device, devices=2)))
        self.join(-1)

    @precondition(lambda self: len(self.devices) < MAX_DEVICES)
    @rule(link=PICK)
    def join(self, link):
        inviter, invite = pick(self.invites, link)
        self.wake([inviter], 0)
        if self.network.join(inviter, invite):
            assert invite not in self.closed_invites
            assert not inviter.node.membership.is_self_revoked

    @rule(link=PICK)
    def withdraw(self, link):
        inviter, invite = pick(self.invites, link)
        self.network.command(
            self.wake([inviter], 0), "withdraw", digests=[hash_token(invite.token)]
        )
        self.closed_invites.add(invite)

    # Rights

    @rule(founder=PICK, member=PICK)
    def promote(self, founder, member):
        device = self.wake(self.list_founders(), founder)
        self.network.command(device, "promote", peer=self.pick_other(device, member).peer)

    @rule(inviter=PICK, member=PICK, then_revokes=st.booleans())
    def renew(self, inviter, member, then_revokes):
        device = self.wake_inviter(inviter)
        subject = self.pick_other(device, member)
        self.network.command(device, "renew", peer=subject.peer)
        if then_revokes:
            self.network.settle()
            self.run_revoke(device, subject)

    @rule(inviter=PICK, member=PICK, is_subject_off=st.booleans())
    def revoke(self, inviter, member, is_subject_off):
        device = self.wake_inviter(inviter)
        subject = self.pick_other(device, member)
        if is_subject_off:
            self.network.sleep(subject)
        self.run_revoke(device, subject)

    def run_revoke(self, device, subject):
        network = device.identity.network
        dependents = {
            other
            for other in self.devices
            if subject.peer in self.list_possible_issuers(device, other)
        }
        is_own_invitee = (
            self.model.issuers[subject, network][-1:] == [device.peer]
            and not subject.identity.may_invite
        )
        must_succeed = is_own_invitee and subject in self.network.list_neighbours(device)
        before = set(device.heard)
        if self.network.run(device, ev.RevokePeer(subject.peer)):
            self.model.revoke(device, subject, device.heard - before, dependents)
        else:
            assert not must_succeed

    def list_possible_issuers(self, observer, device):
        """Return the issuer of a device's certificate, and that of the last one which the observer
        saw and `revoke` reports.
        """
        issuers = self.model.issuers[device, observer.identity.network][-1:]
        seen = observer.node.membership.get_certificate(device.peer)
        return [*issuers, seen and seen.invited_by]

    @rule(author=PICK)
    def create_task(self, author):
        device = self.wake(self.devices, author)
        task = replace(
            TASK,
            name=f"task-{next(self.task_numbers)}",
            author=device.peer,
            network=device.identity.network,
        )
        card = sign_card("task", task.encode(), device.identity.key)
        informed = [
            other
            for other in self.devices
            if other.node and other.node.membership.is_known_revoked(device.peer)
        ]
        self.network.run(device, ev.AddTask(card))
        assert not [other for other in informed if card_id(card) in other.disk.tasks]

    # Recoveries

    @precondition(lambda self: len(self.model.founders) <= MAX_RECOVERIES)
    @rule(leader=PICK, followers=st.lists(PICK, max_size=2), revokes_founder=st.booleans())
    def recover(self, leader, followers, revokes_founder):
        device = self.wake(self.devices, leader)
        if device.identity.may_make_inviters or device.node.membership.is_self_revoked:
            return
        lost = self.model.founders[device.identity.network]
        self.network.recover(device)
        for follower in followers:
            self.follow(self.list_founders().index(device), follower)
        if revokes_founder and lost is not device:
            self.run_revoke(device, lost)

    @precondition(lambda self: len(self.model.founders) > 1)
    @rule(leader=PICK, member=PICK)
    def follow(self, leader, member):
        founder = self.wake(self.list_founders(), leader)
        self.follow_founder(self.wake([self.pick_other(founder, member)], 0), founder)

    def follow_founder(self, device, founder):
        if self.can_lead(founder) and device.identity.network != founder.identity.network:
            has_followed = self.network.follow(device, founder)
            if has_followed and founder.clock_error_s and device.clock_error_s:
                self.misdated.add(device)

    @precondition(lambda self: len(self.model.founders) == 1)
    @rule(witness=PICK, subject=PICK, leader=PICK, is_kept=st.booleans())
    def recover_after_a_missed_revocation(self, witness, subject, leader, is_kept):
        """Let only one member hear a revocation, and have it follow a recovery last. Independent
        rules would rarely produce this order.
        """
        lost = self.devices[0]
        others = [device for device in self.devices if device is not lost]
        informed = others.pop(witness % len(others))
        if len(others) < 2:
            return
        revoked = others.pop(subject % len(others))
        founder = pick(others, leader)
        self.sleep({self.devices.index(device) for device in (revoked, *others)})
        self.network.settle()
        self.run_revoke(lost, revoked)
        self.sleep({self.devices.index(lost)})
        self.recover(self.devices.index(founder), [], False)
        if not self.can_lead(founder):
            return
        for device in (revoked, informed):
            self.follow_founder(device, founder)
        self.founders_stay_and_their_revocations_hold()
        if is_kept and revoked.peer in founder.node.membership.list_pending():
            self.keep(founder, revoked)

    def can_lead(self, device):
        return device.identity.may_make_inviters and bool(device.identity.former_memberships)

    # Faults

    @rule(member=PICK)
    def back_up(self, member):
        device = pick(self.devices, member)
        self.backups[device] = self.network.back_up(device)

    @rule(member=PICK)
    def restore(self, member):
        device = pick(list(self.backups), member)
        self.network.restore(device, self.backups[device])
        self.network.settle()
        invites = {invite for inviter, invite in self.invites if inviter is device}
        if "identity.restored" in device.notices:
            self.closed_invites |= invites
        else:
            self.closed_invites -= invites

    @rule(sleepers=st.sets(PICK))
    def sleep(self, sleepers):
        for number, device in enumerate(self.devices):
            if number in sleepers:
                self.network.sleep(device)
            else:
                self.network.wake(device)

    @rule(
        members=st.sets(PICK, min_size=1, max_size=3),
        days=st.sampled_from([0, 1, 70, 120, -1, -600]),
    )
    def set_clocks(self, members, days):
        for number in sorted(members):
            self.network.set_clock(pick(self.devices, number), days * DAY_S)

    @precondition(lambda self: self.network.now < START + (MAX_DAYS - 100) * DAY_S)
    @rule(days=st.sampled_from([8, 62, 70, 100]))
    def wait(self, days):
        self.network.pass_days(days)

    # Checks

    @invariant()
    def founders_stay_and_their_revocations_hold(self):
        self.network.settle()
        for founder in self.list_founders():
            assert founder.node is None or not founder.node.membership.is_self_revoked
        for device in self.devices:
            for other in self.network.list_neighbours(device):
                assert not self.model.must_refuse(other, device)

    def teardown(self):
        founder = self.heal()
        if founder is None:
            event("every device was revoked by another")
            return
        members = {founder, *self.network.list_neighbours(founder)}
        for device in members:
            assert {device, *self.network.list_neighbours(device)} == members
            assert not [other for other in members if device.node.membership.is_barred(other.peer)]
        known_cards = set().union(*(device.heard for device in members))
        for device in self.devices:
            standing = self.model.judge(device, founder.identity.network, known_cards)
            # A device that has only ever been in an abandoned network cannot prove a membership,
            # and needs an invite.
            if standing == MEMBER and not list_networks(device) & list_networks(founder):
                standing = UNDECIDED
            event(f"some device is {standing}")
            if standing == MEMBER:
                assert device in members
            elif standing == REVOKED:
                assert device not in members

    def heal(self):
        """Correct the clocks, wake all devices, bring them into one network, empty its founder's
        inbox, and return that founder.
        """
        for device in self.devices:
            if device.clock_error_s or device.node is None:
                self.network.set_clock(device, 0)
        self.network.settle()
        founder = self.choose_founder()
        state = None
        while founder is not None and state != self.summarize():
            state = self.summarize()
            for device in self.devices:
                if (
                    device.identity.network != founder.identity.network
                    or device in self.misdated - {founder}
                ):
                    self.network.follow(device, founder)
            self.network.settle()
            self.decide_inbox(founder)
        return founder

    def summarize(self):
        return [
            (device.identity, len(device.heard), device.notices.count("revocation.dismissed"))
            for device in self.devices
        ]

    def choose_founder(self):
        honest = [device for device in self.devices if not self.model.list_orders(device)]
        for device in honest:
            if self.can_lead(device) or (
                device.identity.may_make_inviters and len(self.model.founders) == 1
            ):
                return device
        if not honest:
            return None
        self.network.recover(honest[-1])
        return honest[-1]

    def decide_inbox(self, founder):
        for device in self.devices:
            if device.peer not in founder.node.membership.list_pending():
                continue
            event("the inbox is used")
            if self.model.is_unwanted(device):
                self.run_revoke(founder, device)
            else:
                self.keep(founder, device)

    def keep(self, founder, device):
        assert self.network.command(founder, "keep", peer=device.peer)
        self.model.kept.add(device)


def list_networks(device):
    return {
        device.identity.network,
        *(membership.network for membership in device.identity.former_memberships),
    }


@pytest.fixture
def cached_certificates(monkeypatch):
    """Parse and verify each certificate once. All sequences use the same keys, and this would
    otherwise take most of their time.
    """
    for name in ("_parse", "_require_issued"):
        monkeypatch.setattr(certificates, name, lru_cache(4096)(getattr(certificates, name)))


@pytest.mark.slow
def test_honest_devices_agree_with_the_reference_model(cached_certificates):
    n_sequences = settings().max_examples
    if settings().derandomize:
        # A sequence takes 0.2 s, which is far more than an example of the other property tests.
        n_sequences //= 2
    run_state_machine_as_test(
        MembershipMachine, settings=settings(max_examples=n_sequences, stateful_step_count=15)
    )

"""One example for each membership rule, on real cores. `test_membership_sequences.py` tests their
combinations.
"""

from dataclasses import replace
from random import Random

import pytest

from peer.core.events import RevokePeer
from peer.core.overlay.invites import hash_token

from .membership_network import DAY_S, Network

pytestmark = pytest.mark.slow_file


@pytest.fixture
def network():
    return Network()


def add(network, inviter, *, is_promoted=False):
    device = network.join(inviter, network.invite(inviter))
    network.settle()
    if is_promoted:
        assert network.command(network.devices[0], "promote", peer=device.peer)
        network.settle()
    return device


def keep_awake(network, *awake):
    for device in network.devices:
        network.sleep(device)
    for device in awake:
        network.wake(device)
    network.settle()


def list_pending(founder):
    return set(founder.node.membership.list_pending())


def test_unrequested_renewal_counts_only_from_the_founder(network):
    [founder] = network.devices
    deputy = add(network, founder, is_promoted=True)
    other = add(network, founder, is_promoted=True)
    member = add(network, other)
    for device in (founder, other, member):
        renewed = deputy.node.membership.renew_other(device.identity.certificate, network.now)
        assert device.node.membership.accept_renewal(renewed, network.now) == []
    assert network.command(founder, "renew", peer=member.peer)
    assert member.identity.certificate.invited_by == founder.peer


def test_founder_drops_a_revoked_certificate_that_an_earlier_release_adopted(network):
    [founder] = network.devices
    deputy = add(network, founder, is_promoted=True)
    renewed = deputy.node.membership.renew_other(founder.identity.certificate, network.now)
    adopted = replace(founder.identity, leaf=renewed.leaf, inviter=renewed.inviter)
    deputy.node.membership.store_certificate(adopted.certificate)
    assert network.run(deputy, RevokePeer(founder.peer))
    network.sleep(founder)
    founder.identity = adopted
    keep_awake(network, founder, deputy)
    assert network.list_neighbours(founder) == {deputy}


def test_inviter_revokes_its_invitee_unless_that_was_promoted(network):
    [founder] = network.devices
    deputy = add(network, founder, is_promoted=True)
    promoted = add(network, deputy, is_promoted=True)
    member = add(network, deputy)
    assert not network.run(deputy, RevokePeer(promoted.peer))
    assert network.run(deputy, RevokePeer(member.peer))
    assert promoted.node.membership.revocations.revoked_peers == {member.peer}


def test_revocation_that_crosses_a_renewal_waits_for_the_founder(network):
    [founder] = network.devices
    deputy = add(network, founder, is_promoted=True)
    member = add(network, deputy)
    keep_awake(network, deputy)
    assert network.run(deputy, RevokePeer(member.peer))
    keep_awake(network, founder, member)
    network.command(founder, "renew", peer=member.peer)
    network.settle()
    keep_awake(network, *network.devices)
    assert list_pending(founder) == {member.peer}


@pytest.mark.parametrize("is_kept", [True, False])
def test_late_revocation_holds_back_an_inviter_and_its_invitee(network, is_kept):
    [lost] = network.devices
    leader = add(network, lost)
    witness = add(network, lost)
    deputy = add(network, lost, is_promoted=True)
    keep_awake(network, deputy)
    invitee = add(network, deputy)
    keep_awake(network, lost, witness)
    network.run(lost, RevokePeer(deputy.peer))
    network.recover(leader)
    assert network.follow(witness, leader)
    network.settle()
    keep_awake(network, leader, deputy, invitee)
    assert not network.follow(deputy, leader)
    assert not network.follow(invitee, leader)
    assert list_pending(leader) == {deputy.peer, invitee.peer}
    if is_kept:
        assert network.command(leader, "keep", peer=deputy.peer)
    else:
        assert network.run(leader, RevokePeer(deputy.peer))
    keep_awake(network, leader, witness, deputy, invitee)
    assert network.follow(deputy, leader) == is_kept
    assert network.follow(invitee, leader) == is_kept
    network.settle()
    assert (deputy in network.list_neighbours(witness)) == is_kept


@pytest.mark.parametrize("decision", ["keep", "revoke", "keep on the follower"])
def test_follower_refuses_a_revoked_device_until_the_founder_has_decided(network, decision):
    [lost] = network.devices
    leader, witness, subject = (add(network, lost) for _ in range(3))
    keep_awake(network, lost, witness)
    network.run(lost, RevokePeer(subject.peer))
    keep_awake(network, leader, subject)
    network.recover(leader)
    assert network.follow(subject, leader)
    network.wake(witness)
    assert network.follow(witness, leader)
    keep_awake(network, leader, witness, subject)
    assert network.list_neighbours(witness) == {leader}
    assert witness.node.membership.list_withheld() == [subject.peer]

    if decision == "revoke":
        assert network.run(leader, RevokePeer(subject.peer))
    else:
        assert network.command(leader if decision == "keep" else witness, "keep", peer=subject.peer)
    assert witness.node.membership.list_withheld() == []
    keep_awake(network, witness, subject)
    assert (subject in network.list_neighbours(witness)) == (decision != "revoke")


@pytest.mark.parametrize("clock_error_days", [0, 70])
@pytest.mark.parametrize("is_withdrawn", [True, False])
def test_restore_closes_the_invites_of_a_backup_made_while_running(
    network, is_withdrawn, clock_error_days
):
    [founder] = network.devices
    add(network, founder)
    network.set_clock(founder, clock_error_days * DAY_S)
    network.set_clock(founder, 0)
    network.settle()
    invite = network.invite(founder)
    backup = network.back_up(founder)
    if is_withdrawn:
        network.command(founder, "withdraw", digests=[hash_token(invite.token)])
    else:
        network.join(founder, invite)
    for _ in range(8):
        network.settle()
    network.restore(founder, backup)
    later_invite = network.invite(founder)
    network.settle()
    assert network.join(founder, invite) is None
    assert network.join(founder, later_invite) is not None


@pytest.mark.parametrize("is_restored", [True, False])
@pytest.mark.parametrize("seed", range(20))
def test_simultaneous_dial_neither_hides_nor_feigns_a_restore(network, seed, is_restored):
    [founder] = network.devices
    member = add(network, founder)
    invite = network.invite(founder)
    backup = network.back_up(founder)
    network.command(founder, "withdraw", digests=[hash_token(invite.token)])
    for _ in range(8):
        network.settle()
    network.restore(founder, backup if is_restored else network.back_up(founder))
    network.dial_each_other(founder, member, Random(seed))
    network.settle()
    assert ("identity.restored" in founder.notices) == is_restored
    assert network.join(founder, invite) is None


@pytest.mark.parametrize("days", [70, 120, 5000, 30_000, -200, -20_000])
def test_network_reconnects_after_all_its_clocks_were_wrong(network, days):
    [founder] = network.devices
    member = add(network, founder)
    for error_days in (days, 0):
        for device in network.devices:
            network.set_clock(device, error_days * DAY_S)
        network.settle()
    assert network.list_neighbours(founder) == {member}


def test_slow_clock_does_not_tie_a_member_to_its_earlier_inviter(network):
    [founder] = network.devices
    deputy = add(network, founder, is_promoted=True)
    member = add(network, deputy)
    network.pass_days(8)
    network.settle()
    network.command(founder, "renew", peer=member.peer)
    network.settle()
    network.run(founder, RevokePeer(deputy.peer))
    # The member falls back before it has heard of the revocation.
    revocations = list(member.disk.revocations)
    member.disk.revocations.clear()
    network.set_clock(member, -DAY_S)
    assert member.identity.certificate.invited_by == deputy.peer
    member.disk.revocations += revocations
    network.set_clock(member, 0)
    network.settle()
    assert network.list_neighbours(founder) == {member}


def test_device_that_joined_after_a_recovery_returns_from_its_own(network):
    leader = add(network, network.devices[0])
    network.recover(leader)
    newcomer = add(network, leader)
    network.recover(newcomer)
    assert network.follow(newcomer, leader)
    network.settle()
    assert network.list_neighbours(leader) == {newcomer}


def test_root_made_with_a_fast_clock_is_usable_after_its_correction(network):
    [founder] = network.devices
    leader = add(network, founder)
    network.set_clock(leader, 70 * DAY_S)
    network.recover(leader)
    network.set_clock(leader, 0)
    assert network.follow(founder, leader)

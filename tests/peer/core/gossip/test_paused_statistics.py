"""The end of a pause restores the last shared statistics of a task that has ended."""

import pytest

from peer.consent.grants import Grant
from peer.core import events as ev
from peer.core.gossip.statistics_forwarding import PAUSED_NAMESPACE
from peer.core.tasks.removal.withdrawal import RESTORED_BY_RESUME
from tests.soak.statements.network import ADDED_GROUP, DELETED_GROUP
from tests.soak.statements.setups import command, converge, list_known

pytestmark = pytest.mark.slow


def pause_after_close():
    network = converge("stored")
    author, _, device = network.devices
    device.feed(ev.SetGrant(network.id, Grant(until=device.now() + 86_400.0)))
    command(network, author, "close")
    device.feed(ev.PauseSharing())
    network.run(1.0)
    assert 2 not in list_known(network, author)
    assert device.disk.values[PAUSED_NAMESPACE]
    return network, author, device


@pytest.mark.parametrize("has_changed", [False, True])
def test_resume_restores_the_shared_statistics_and_no_newer_ones(has_changed):
    network, author, device = pause_after_close()
    if has_changed:
        network.groups[device].append(ADDED_GROUP)
        network.rewrite(device)
    network.skip_days(0.5)
    network.run()
    device.feed(ev.ResumeSharing())
    network.run()
    assert list_known(network, author) == list_known(network, device) == {0, 1, 2, DELETED_GROUP}
    assert network.read_status(device).served.own_rows == ("outdated" if has_changed else "current")
    assert not device.disk.values.get(PAUSED_NAMESPACE)


@pytest.mark.parametrize("cause", ["leave", "expiry", "recipients"])
def test_copy_is_deleted_with_the_consent_to_it(cause):
    network, author, device = pause_after_close()
    if cause == "leave":
        device.feed(ev.LeaveTask(network.id, erase=False))
    elif cause == "expiry":
        network.skip_days(1.1)
    else:
        device.feed(ev.SetGrant(network.id, Grant(only=(network.devices[1].peer,))))
    device.feed(ev.ResumeSharing())
    network.run()
    assert not device.disk.values.get(PAUSED_NAMESPACE)
    device.feed(ev.SetGrant(network.id, Grant()))
    network.run()
    assert 2 not in list_known(network, author)


@pytest.mark.parametrize("has_copy", [True, False])
def test_status_promises_and_reports_a_restoration_only_with_a_copy(has_copy):
    """A pause under release 0.13.0 has kept no copy."""
    network, _, device = pause_after_close()
    if not has_copy:
        device.disk.values[PAUSED_NAMESPACE].clear()
    network.skip_days(0.5)
    network.run()
    assert (RESTORED_BY_RESUME in network.read_status(device).withdrawal.why) == has_copy

    device.feed(ev.ResumeSharing())
    if has_copy:
        # The command reads the status at once, and would warn of a changed file.
        assert network.read_status(device).served.own_rows != "absent"
    network.run()
    assert (2 in list_known(network, device)) == has_copy
    assert network.read_status(device).served.own_rows == ("current" if has_copy else "absent")


@pytest.mark.parametrize(("kind", "state"), [("stored", "heard"), ("wide", "kept")])
def test_restart_during_the_pause_does_not_change_its_report(kind, state):
    """`resume` warns of a changed file only for a withdrawal that is reported as heard."""
    network = converge(kind)
    author, _, device = network.devices
    command(network, author, "close")
    device.feed(ev.PauseSharing())
    network.run(1.0)
    before = network.read_status(device).withdrawal
    network.skip_days(0.5)
    network.run()
    assert before.state == state
    assert network.read_status(device).withdrawal == before

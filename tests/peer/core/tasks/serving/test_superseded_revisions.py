"""An earlier revision answers until the new one can, unless a removal forbids it."""

from itertools import product

import msgspec
import pytest

from peer.consent.grants import Grant
from peer.core import events as ev
from peer.core.tasks.lifecycle import TaskLifecycle
from peer.status.task_records import Served
from tests.soak.statements.network import ADDED_GROUP, DELETED_GROUP
from tests.soak.statements.setups import command, converge, delete_group, list_known

pytestmark = pytest.mark.slow

ALL_GROUPS = {0, 1, 2, DELETED_GROUP}


def find_wait(network, device, cause):
    status = network.read_status(device)
    waits = [status.wait, *(each.wait for each in status.other_waits or ())]
    return next((wait for wait in waits if wait and wait.cause == cause), None)


@pytest.mark.parametrize(
    ("kind", "end"),
    [
        *product(["stored", "k-means"], ["deadline", "command", "acceptance"]),
        ("robust", "deadline"),
        ("weights", "command"),
    ],
)
def test_deleted_rows_stay_in_the_earlier_model_for_a_stated_time(kind, end):
    network = converge(kind)
    author, other, _ = network.devices
    revision = network.revise(network.devices, about="Another purpose")
    network.run(70.0)  # Silence for a minute is no departure.
    delete_group(network)
    network.skip_days(2.9)
    network.run(10.0)
    assert list_known(network, author) == ALL_GROUPS
    assert find_wait(network, author, "earlier-rows")

    if end == "deadline":
        network.skip_days(0.2)
    elif end == "command":
        command(network, author, "start")
    else:
        other.feed(ev.AcceptTask(revision))
    network.run(30.0)
    assert list_known(network, author) == ({0, 1} if end == "acceptance" else {0})
    assert (network.id, "statistics") not in author.disk.results
    assert not find_wait(network, author, "earlier-rows")


@pytest.mark.parametrize("do_rows_return", [False, True])
def test_earlier_model_outlasts_the_deadline_only_if_the_rows_return(do_rows_return):
    network = converge("stored")
    author = network.devices[0]
    network.revise(network.devices, about="Another purpose")
    delete_group(network)
    network.groups[author].append(DELETED_GROUP if do_rows_return else ADDED_GROUP)
    network.rewrite(author)
    network.run()
    network.skip_days(4.0)
    network.run()
    assert (1 in list_known(network, author)) == do_rows_return


def test_revision_does_not_prolong_a_wait_that_has_begun():
    network = converge("k-means")
    author, _, sleeper = network.devices
    sleeper.power_off(is_silent=False, is_durable=True)
    delete_group(network)
    network.skip_days(2.0)
    network.revise(network.devices, about="Another purpose")
    assert DELETED_GROUP in list_known(network, author)
    network.skip_days(1.1)
    network.run(10.0)
    assert DELETED_GROUP not in list_known(network, author)


def describe_without_third(*, is_asleep, **changes):
    """Return a network in which only the first two devices have joined a revision."""
    network = converge("stored")
    _, other, third = network.devices
    third.feed(ev.SetGrant(network.id, Grant(until=third.now() + 86_400.0)))
    if is_asleep:
        third.power_off(is_silent=False, is_durable=True)
    other.feed(ev.AcceptTask(network.revise(network.devices, about="New", **changes)))
    network.run(100.0)
    return network


@pytest.mark.parametrize("is_asleep", [False, True])
def test_new_description_keeps_the_earlier_model_until_its_contributors_have_joined(is_asleep):
    network = describe_without_third(is_asleep=is_asleep)
    author, other, third = network.devices
    network.rewrite(other)
    network.run(10.0)
    other.feed(ev.AcceptTask(network.revise(network.devices, about="Newer")))
    network.skip_days(0.5)
    network.run(10.0)
    assert list_known(network, author) == list_known(network, other) == ALL_GROUPS
    assert find_wait(network, author, "earlier-model").devices == ["c"]

    network.wake(third)
    network.run(100.0)
    assert list_known(network, author) == list_known(network, third) == ALL_GROUPS
    third.feed(ev.AcceptTask(third.resolve(network.id)))
    network.run(10.0)
    for device in network.devices:
        assert list_known(network, device) == ALL_GROUPS
        assert (network.id, "statistics") not in device.disk.results


def test_deletion_among_more_new_rows_ends_the_wait_for_contributors():
    network = describe_without_third(is_asleep=True)
    author, other, third = network.devices
    network.groups[author] = [0, ADDED_GROUP, ADDED_GROUP]
    network.rewrite(author)
    network.run(1.0)
    assert list_known(network, author) == list_known(network, other) == {0, 1, ADDED_GROUP}

    network.wake(third)
    network.run(10.0)
    third.feed(ev.AcceptTask(third.resolve(network.id)))
    network.run(10.0)
    assert list_known(network, other) == {0, 1, 2, ADDED_GROUP}


def test_any_other_revision_does_not_wait():
    network = describe_without_third(is_asleep=True, min_rows=11)
    assert 2 not in list_known(network, network.devices[0])


def decline(network, device):
    device.node.extensions.get(TaskLifecycle).is_declined = lambda task, author: True
    device.feed(ev.Tick())


ENDS = {
    "pause": lambda network, third: third.feed(ev.PauseSharing()),
    "leave": lambda network, third: third.feed(ev.LeaveTask(third.resolve(network.id), False)),
    "refusal": decline,
    "expiry": lambda network, third: network.skip_days(1.1),
    "revocation": lambda network, third: network.devices[0].feed(ev.RevokePeer(third.peer)),
    "deletion": lambda network, third: delete_group(network),
}


@pytest.mark.parametrize("end", ENDS)
def test_withdrawal_ends_the_wait_for_contributors_at_once(end):
    network = describe_without_third(is_asleep=False)
    author, other, third = network.devices
    ENDS[end](network, third)
    network.run(1.0)
    for device in (author, other):
        assert 2 not in list_known(network, device)
        assert (network.id, "statistics") not in device.disk.results


def test_waking_device_does_not_wait_for_one_that_left_while_it_slept():
    network = converge("stored")
    author, leaver, sleeper = network.devices
    sleeper.power_off(is_silent=False, is_durable=True)
    leaver.feed(ev.LeaveTask(network.id, erase=False))
    network.run()
    leaver.power_off(is_silent=False, is_durable=True)
    revision = network.revise([author, sleeper], about="New")
    network.wake(sleeper)
    network.run()
    sleeper.feed(ev.AcceptTask(revision))
    network.run()
    assert list_known(network, sleeper) == {0, 2, DELETED_GROUP}


@pytest.mark.parametrize(("verb", "days"), [(None, 3.1), ("start", 0.0), ("close", 3.1)])
def test_wait_for_contributors_has_a_deadline_unless_the_task_is_closed(verb, days):
    network = describe_without_third(is_asleep=True)
    author = network.devices[0]
    if verb is not None:
        command(network, author, verb)
    network.skip_days(days)
    network.run()
    assert (2 in list_known(network, author)) == (verb == "close")


@pytest.mark.parametrize("kind", ["stored", "weights"])
def test_headline_counts_the_classes_of_the_served_model(kind):
    network = converge(kind)
    author, other, sleeper = network.devices
    sleeper.power_off(is_silent=False, is_durable=True)
    revision = network.revise(network.devices, about="New")
    other.feed(ev.AcceptTask(revision))
    network.run(10.0)
    served = msgspec.convert(author.get_status(revision)["served"], Served)
    classes = author.node.describe_classes(revision, served)
    assert list_known(network, author) == ALL_GROUPS
    assert {"c1", "c2"} <= set(classes.learned_from_others)
    assert not network.read_status(author).coverage.missing

"""A task that ends before any other device has contributed."""

from unittest.mock import patch

import numpy as np
import pytest

from peer.core import events as ev
from protocol.cards.task_notices import NOTICES
from tests.soak.statements.files import FileBackedNetwork
from tests.soak.statements.kinds import KINDS
from tests.soak.statements.network import ADDED_GROUP, DELETED_GROUP


def train_alone(folder, kind, is_closed):
    network = FileBackedNetwork(KINDS[kind], 0, folder)
    author, *others = network.devices
    for device in others:
        device.power_off(is_silent=False, is_durable=True)
    network.run(60.0)
    assert network.predict(author)[DELETED_GROUP] < 1.0
    if is_closed:
        author.feed(ev.ExtensionCommand(NOTICES, "close", {"task": network.id}))
        network.run(1.0)
    return network, author


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["stored", "wide", "weights", "secure", "trees", "targets"])
@pytest.mark.parametrize("is_closed", [False, True])
def test_only_a_running_task_learns_new_rows(tmp_path, kind, is_closed):
    network, author = train_alone(tmp_path, kind, is_closed)
    before = network.predict(author)
    network.groups[author].append(ADDED_GROUP)
    network.rewrite(author)
    network.run(60.0)
    assert np.array_equal(network.predict(author), before) == is_closed
    if is_closed:
        author.power_off(is_silent=False, is_durable=True)
        author.boot()
        network.run(60.0)
        assert np.array_equal(network.predict(author), before)
        assert network.read_status(author).state == "ended"


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["stored", "wide", "weights", "secure", "k-means"])
def test_model_of_a_file_that_grew_before_the_end_stays_too(tmp_path, kind):
    network, author = train_alone(tmp_path, kind, is_closed=False)
    for group in (1, 2, 3):
        network.groups[author].append(group)
        network.rewrite(author)
        network.run(60.0)
    author.feed(ev.ExtensionCommand(NOTICES, "close", {"task": network.id}))
    network.run(1.0)
    before = network.predict(author)
    rows = network.read_status(author).rows_total
    author.power_off(is_silent=False, is_durable=True)
    author.boot()
    network.groups[author].append(ADDED_GROUP)
    network.run(30.0)
    network.rewrite(author)
    network.run(60.0)
    assert np.array_equal(network.predict(author), before)
    assert network.read_status(author).rows_total == rows


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["stored", "wide", "secure"])
def test_deleted_rows_still_leave_the_model(tmp_path, kind):
    network, author = train_alone(tmp_path, kind, is_closed=True)
    network.groups[author].remove(DELETED_GROUP)
    network.rewrite(author)
    network.run(60.0)
    assert network.predict(author)[DELETED_GROUP] >= 1.0


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["stored", "secure"])
def test_later_rows_do_not_hide_a_deletion(tmp_path, kind):
    network, author = train_alone(tmp_path, kind, is_closed=True)
    network.groups[author] += [ADDED_GROUP] * 2
    network.rewrite(author)
    network.run(60.0)
    assert network.predict(author)[DELETED_GROUP] < 1.0
    network.groups[author].remove(DELETED_GROUP)
    network.rewrite(author)
    network.run(60.0)
    assert network.predict(author)[DELETED_GROUP] >= 1.0


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["stored", "wide", "secure"])
@pytest.mark.parametrize("is_off", [False, True])
def test_rows_added_in_the_same_edit_do_not_hide_a_deletion(tmp_path, kind, is_off):
    network, author = train_alone(tmp_path, kind, is_closed=True)
    network.groups[author].remove(DELETED_GROUP)
    network.groups[author] += [ADDED_GROUP] * 2
    if is_off:
        author.power_off(is_silent=False, is_durable=True)
        with patch.object(network, "report_change"):
            network.rewrite(author)
        author.boot()
    else:
        network.rewrite(author)
    network.run(60.0)
    assert network.predict(author)[DELETED_GROUP] >= 1.0


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["k-means", "secure-k-means"])
@pytest.mark.parametrize("added", [[], [ADDED_GROUP]])
def test_restart_keeps_the_converged_centres(tmp_path, kind, added):
    network, author = train_alone(tmp_path, kind, is_closed=True)
    before = network.predict(author)
    network.groups[author] += added
    if added:
        network.rewrite(author)
        network.run(60.0)
    author.power_off(is_silent=False, is_durable=True)
    author.boot()
    network.run(60.0)
    assert np.array_equal(network.predict(author), before)

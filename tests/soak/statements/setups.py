"""Short scripts on the network of the test of statements, for the tests of single rules."""

import numpy as np

from peer.core import events as ev
from protocol.cards.task_notices import NOTICES

from .kinds import KINDS
from .network import DELETED_GROUP, Network


class LastingNetwork(Network):
    lifetime_s = 100 * 86_400


def converge(kind):
    """Return a network in which every device serves a finished joint model."""
    network = LastingNetwork(KINDS[kind], 0)

    def is_converged():
        return all(network.read_status(each).served.is_converged for each in network.devices)

    while not is_converged():
        network.run(2.0)
    return network


def delete_group(network):
    author = network.devices[0]
    network.groups[author].remove(DELETED_GROUP)
    network.rewrite(author)
    network.run(10.0)


def command(network, device, verb):
    device.feed(ev.ExtensionCommand(NOTICES, verb, {"task": network.id}))
    network.run(5.0)


def list_known(network, device):
    """Return the groups of rows that a device's stored model knows."""
    return set(np.flatnonzero(network.predict(device) < 1.0).tolist())

"""Check what Chinwag says about a model against what the model does, for every kind of task.

    python -m tests.soak.statements [KIND_PATTERN [EVENT_PATTERN [SEED]]]

Each event happens to a converged model. Some also happen in mid-training, under a name that ends
in "-early". `checker.py` has the properties.
"""

import re
import sys
import time
from multiprocessing import get_context

from .checker import Checker
from .events import EARLY_EVENTS, EVENTS, explain_impossible
from .kinds import KINDS
from .network import Network

EARLY = "-early"
NAMES = (*EVENTS, *(name + EARLY for name in EARLY_EVENTS))

EARLY_EXCHANGES = 12
"""The exchanges or sums after which an early event happens, unless training is over sooner."""


def start(kind, seed):
    """Return a network in the middle of its first training."""
    network = Network(KINDS[kind], seed)
    participation = network.devices[0].node.participations[network.id]
    network.queue.run(network.queue.now + 3.0, lambda: participation.exchanges >= EARLY_EXCHANGES)
    return network


def play(network, name):
    """Play one event. Raises AssertionError at the first untrue statement."""
    EVENTS[name.removesuffix(EARLY)](network, Checker(network))


def report(network, kind, name):
    began = time.process_time()
    reason = explain_impossible(network.task, name)
    try:
        if reason is None:
            play(network, name)
    except AssertionError as error:
        sys.exit(f"{kind} {name} FAULT {error}")
    outcome = f"impossible: {reason}" if reason else f"ok in {time.process_time() - began:.0f} s"
    print(kind, name, outcome, flush=True)


def count_failures(network, kind, names):
    """Play each event on its own copy of the network."""
    n_failed = 0
    for name in names:
        process = get_context("fork").Process(target=report, args=(network, kind, name))
        process.start()
        process.join()
        n_failed += process.exitcode != 0
    return n_failed


def main(kinds=".*", events=".*", seed="0"):
    names = [name for name in NAMES if re.fullmatch(events, name)]
    n_failed = n_played = 0
    for kind in filter(re.compile(kinds).fullmatch, KINDS):
        network = start(kind, int(seed))
        n_failed += count_failures(network, kind, [each for each in names if EARLY in each])
        Checker(network).watch()
        n_failed += count_failures(network, kind, [each for each in names if EARLY not in each])
        n_played += len(names)
    print(f"{n_played - n_failed} passed, {n_failed} failed")
    return bool(n_failed)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

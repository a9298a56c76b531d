"""A sample of the generated test of statements, and the check that its kinds cover all tasks.

`python -m tests.soak.statements` plays every pair of a kind and an event, and
`python -m tests.soak.statements.sequences` plays sequences of events.
"""

from contextlib import suppress
from dataclasses import fields
from itertools import product
from random import Random

import pytest

from peer.drafting.options import DraftError, TaskOptions
from protocol.model_registry import KINDS as MODELS
from protocol.wire import WireError

from .statements import histories, sequences
from .statements.__main__ import EARLY, NAMES, play, start
from .statements.checker import Checker
from .statements.events import explain_impossible
from .statements.kinds import KINDS, OTHER_OPTIONS, PATH_OPTIONS, RANGES, Kind, draft, name_path
from .statements.network import DELETED_GROUP, N_LARGE

pytestmark = pytest.mark.slow

PEERS = [bytes([number]) * 32 for number in range(4)]

KNOWN_FAULTS = (
    ("weights", "leave-beside-sleeper"),
    ("weights", "delete-rows"),
    ("weights", "restore"),
    ("wide-weights", "correct"),
    ("robust", "correct"),
    ("wide", "close"),
    ("wide", "expire"),
    ("wide", "leave-before-restart"),
    ("stored", "leave-after-close"),
    ("k-means", "close"),
    ("private-steps", "leave-together-early"),
    ("batched", "pause-after-refused-gossip"),
    ("weights", "leave-without-quorum"),
    ("robust", "leave-together"),
    ("robust", "sleep-early"),
    ("secure", "delete-rows"),
    ("trained-targets", "train-early"),
    ("groups", "leave-without-quorum"),
    ("group-runs", "leave-early"),
    ("batched", "approve"),
)
"""Pairs in which a statement was once untrue."""


def draw_sample():
    """Give each kind one event, so that a seed decides and nobody's choice."""
    random = Random(0)
    return [(kind, random.choice(NAMES)) for kind in KINDS]


@pytest.mark.parametrize(("kind", "name"), dict.fromkeys([*KNOWN_FAULTS, *draw_sample()]))
def test_statements_are_true(kind, name):
    network = start(kind, 0)
    if not name.endswith(EARLY):
        Checker(network).watch()
    if explain_impossible(network.task, name) is None:
        play(network, name)


KNOWN_SEQUENCES = (
    ("robust", 0, "describe correct-cells"),
    ("k-means", 0, "describe delete-rows pass-deadline"),
    ("stored", 0, "close pause-and-resume restart"),
    ("stored", 1, "sleep describe close"),
    ("stored", 0, "close delete-rows restart"),
    ("stored", 0, "describe restart"),
    ("stored", 1, "describe add-rows"),
    ("weights", 0, "sleep stall-export save-again"),
    ("stored", 698, "delete-rows leave pause-and-resume"),
    ("k-means", 0, "sleep add-rows"),
    ("targets", 0, "delete-rows"),
    ("network", 12, "sleep pause-and-resume save-again delete-rows"),
    ("wide-weights", 0, "sleep delete-rows add-rows"),
    ("weights", 0, "pin leave"),
    ("weights", 0, "add-bad-batch delete-rows"),
    ("trained-targets", 6, "sleep restart add-rows wake"),
    ("wide-weights", 6, "sleep add-bad-batch"),
)
"""Sequences that once cost a model, in which a statement was untrue, or that end a pin or hold."""

SAMPLED_SEQUENCES = [
    (kind, 0, " ".join(sequences.draw_events(kind, 0)))
    for kind in ("stored", "wide", "k-means", "secure", "batched")
]


@pytest.mark.parametrize(("kind", "seed", "names"), [*KNOWN_SEQUENCES, *SAMPLED_SEQUENCES])
def test_harmless_events_cost_no_model(kind, seed, names, tmp_path):
    histories.play(sequences.converge(kind, tmp_path), names.split(), Random(seed))


@pytest.mark.parametrize("kind", [name for name, kind in KINDS.items() if kind.is_large])
def test_large_network_converges_with_more_devices_than_fit_one_sum(kind):
    network = start(kind, 0)
    network.run(10.0)
    for device in network.devices:
        served = network.read_status(device).served
        assert (served.n_devices, served.phase) == (N_LARGE, "converged")
        assert served.may_hold_removed_rows == (network.task.epsilon is not None)


def test_secure_task_has_the_score_of_its_new_model_once_it_has_converged():
    network = start("secure", 0)
    author = network.devices[0]
    network.groups[author].remove(DELETED_GROUP)
    network.rewrite(author)
    network.queue.run(
        network.queue.now + 10.0, lambda: network.read_status(author).served.is_converged
    )
    recall = network.read_status(author).evaluation.recall
    assert recall["c0"] == 1.0
    assert recall[f"c{DELETED_GROUP}"] is None


def test_every_option_is_known_to_choose_a_code_path_or_not():
    names = {field.name for field in fields(TaskOptions)}
    assert names == {*PATH_OPTIONS, *OTHER_OPTIONS.split()}


def test_every_task_that_can_be_drafted_shares_its_code_path_with_a_kind():
    covered = {name_path(draft(kind, PEERS, 0)) for kind in KINDS.values()}
    found = set()
    for model, is_wide, *values in product(MODELS, (False, True), *PATH_OPTIONS.values()):
        options = dict(zip(PATH_OPTIONS, values, strict=True))
        ranges = RANGES if options["epsilon"] else {}
        kind = Kind(model, TaskOptions(model=model, ranges=ranges, **options), is_wide)
        with suppress(DraftError, WireError):
            found.add(name_path(draft(kind, PEERS, 0)))
    assert found == covered

"""A device of an open task notices its own unit from the gossiped average."""

import numpy as np
import pytest

from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import compute_statistics
from peer.learning.stats.scale_comparison import Scale, are_distant, suggest_other_unit
from peer.learning.stats.unit_mismatch import describe_distant_devices, describe_unit_mismatch
from protocol.cards.multi_model_tasks import draft_submodels
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target, Thresholds
from protocol.model_registry import KINDS
from scenarios.sim.simulator import START, PeerPlan, Simulation, World


@pytest.mark.parametrize("model", ["ridge", "lda", "qda", "gaussian-nb", "logistic"])
@pytest.mark.parametrize("factor", [1.0, 0.1])
def test_only_the_device_with_another_unit_is_warned(model, factor):
    classes = () if model == "ridge" else ("no", "yes")
    task = draft_task(
        (Column("age", False), Column("albumin", True)),
        Target("y", classes),
        model,
        KINDS[model].alpha,
    )
    rng = np.random.default_rng(0)
    parts = []
    for scale in (factor, 1.0, 1.0):
        X = rng.normal([60, 38 * scale], [10, 4 * scale], (80, 2))
        X[:20, 1] = np.nan
        parts.append(compute_statistics(task, Rows(X, rng.integers(2, size=80))))
    average = {name: sum(part[name] for part in parts) / 3 for name in parts[0]}
    average["starter"] = np.array(1 / 3)
    first, *others = (describe_unit_mismatch(task, part, average) for part in parts)
    assert others == [None, None]
    if factor == 1.0:
        assert first is None
    else:
        assert first.startswith("albumin averages 3.")


@pytest.mark.parametrize(
    ("stores_statistics", "reader", "place"), [(True, 0, "at east"), (None, 1, "here")]
)
def test_status_of_an_open_task_points_to_the_device(stores_statistics, reader, place):
    task = draft_task(
        (Column("albumin", False),),
        Target("y", ()),
        "ridge",
        stores_statistics=stores_statistics,
        thresholds=Thresholds(1, 2),
    )
    albumin = np.linspace(30, 46, 40)[:, None]
    factors = {"north": 1.0, "east": 0.1, "west": 1.0}
    peers = tuple(
        PeerPlan(name, Rows(factor * albumin, np.arange(40.0))) for name, factor in factors.items()
    )
    simulation = Simulation(
        World(peers, Rows(albumin, np.arange(40.0)), card=task, seconds=60.0, sample_every_s=0.0), 1
    )
    simulation.run()
    (status,) = simulation.hosts[reader].node.status(START + 60.0)["tasks"]
    assert f"albumin averages 3.8 (SD 0.47) {place}" in status["notice"]


@pytest.mark.parametrize(
    ("first", "second", "is_other_unit"),
    [
        (Scale(0.04, 0.25), Scale(0.84, 2.8), False),  # a pixel that is mostly blank
        (Scale(0.04, 0.25), Scale(40.0, 250.0), True),
        (Scale(575.0, 41.0), Scale(180.0, 130.0), False),  # the top of a range and the rest
        (Scale(70.0, 12.0), Scale(154.0, 27.0), True),  # kilograms and pounds
        (Scale(1.0, 6.0), Scale(34.0, 11.0), True),  # degrees Celsius and Fahrenheit
        (Scale(12.0, 8.0), Scale(285.0, 8.0), True),  # degrees Celsius and kelvins
    ],
)
def test_unit_is_told_from_a_range(first, second, is_other_unit):
    assert are_distant(first, second)
    assert suggest_other_unit(first, second) == is_other_unit
    assert suggest_other_unit(second, first) == is_other_unit


@pytest.mark.parametrize(("height", "is_warned"), [(170, True), (155, False)])
def test_small_factor_is_a_range_if_another_column_differs_too(height, is_warned):
    task = draft_task((Column("weight", False), Column("height", False)), Target("y", ()), "ridge")
    rng = np.random.default_rng(0)
    devices = []
    for name, weight, mean in (("a", 35, height), ("b", 75, 170), ("c", 75, 170)):
        X = rng.normal([weight, mean], [weight / 8, 9], (200, 2))
        devices.append((name, compute_statistics(task, Rows(X, rng.normal(size=200)))))
    assert (describe_distant_devices(task, devices) is not None) == is_warned


FRUITS = Target("fruit", ("grape", "cherry", "melon", "pumpkin"))
SECURE = {"privacy": "sums", "updates": "batched", "thresholds": Thresholds(1, 3)}
WEIGHTS_G = np.array([5.0, 8.0, 1500.0, 3000.0])
CLASSIFIERS = ["lda", "qda", "gaussian-nb", "ridge-classifier", "logistic", "svm", "mlp-classifier"]


def list_warnings(model, sites):
    """Return the warning of a device that stores all statistics, and those of the two devices if
    they hold only the average.
    """
    task = draft_task((Column("weight", True),), FRUITS, model, KINDS[model].alpha)
    parts = [compute_statistics(task, Rows(values[:, None], y)) for values, y in sites]
    average = {name: (parts[0][name] + parts[1][name]) / 2 for name in parts[0]}
    average["starter"] = np.array(1 / 2)
    devices = list(zip(("north", "south"), parts, strict=True))
    assert describe_distant_devices(task, devices[:1]) is None
    assert describe_distant_devices(task, []) is None
    own = [describe_unit_mismatch(task, part, average) for part in parts]
    return [describe_distant_devices(task, devices), *own]


@pytest.mark.parametrize("model", CLASSIFIERS)
@pytest.mark.parametrize(
    ("north", "south", "factor"),
    [
        ([60, 60, 0, 0], [0, 0, 60, 60], 1.0),
        ([60, 60, 0, 0], [0, 40, 40, 40], 1.0),
        ([60, 60, 0, 0], [58, 58, 0, 4], 1.0),
        ([0, 999, 1, 0], [0, 100, 900, 0], 1.0),
        ([60, 60, 0, 0], [0, 80, 0, 0], 0.001),
        ([0, 0, 60, 60], [4, 0, 60, 60], 0.001),
        ([30, 30, 30, 30], [28, 33, 27, 32], 0.001),
    ],
)
def test_different_classes_are_not_taken_for_different_units(model, north, south, factor):
    rng = np.random.default_rng(0)
    sites = []
    for counts, scale in ((north, factor), (south, 1.0)):
        y = np.repeat(range(4), counts)
        sites.append((scale * WEIGHTS_G[y] * rng.normal(1, 0.1, len(y)), y))
    assert [each is None for each in list_warnings(model, sites)] == [factor == 1.0] * 3


@pytest.mark.parametrize("model", ["lda", "qda", "gaussian-nb"])
def test_common_class_shows_a_unit_among_very_different_classes(model):
    rng = np.random.default_rng(0)
    sites = []
    for classes, scale in (([0, 1], 0.001), ([1, 2, 3], 1.0)):
        y = rng.choice(classes, 120)
        sites.append((scale * WEIGHTS_G[y] * rng.normal(1, 0.1, 120), y))
    assert None not in list_warnings(model, sites)


@pytest.mark.parametrize("model", CLASSIFIERS)
def test_common_class_around_zero_is_no_sign_of_a_unit(model):
    rng = np.random.default_rng(0)
    labels = [np.repeat([0, 1], counts) for counts in ([120, 0], [60, 60])]
    sites = [(100.0 * y + rng.normal(size=120), y) for y in labels]
    assert list_warnings(model, sites) == [None] * 3


@pytest.mark.parametrize(
    ("model", "options"),
    [("lda", {}), ("rff-ridge-classifier", {}), ("lda", {"optional_columns": True})],
)
@pytest.mark.parametrize(("classes", "factor"), [([2, 3], 1.0), ([0, 1], 1000.0)])
def test_status_of_a_secure_task_tells_classes_from_units(model, options, classes, factor):
    columns = (Column("weight", bool(options)), Column("size", bool(options)))
    task = draft_task(columns, FRUITS, model, KINDS[model].alpha, **SECURE, **options)
    rng = np.random.default_rng(0)
    peers = []
    for name, own, scale in (("a", classes, factor), ("b", [0, 1], 1.0), ("c", [0, 1], 1.0)):
        y = rng.choice(own, 60)
        X = rng.normal(1, 0.1, (60, 2))
        X[:, 0] *= scale * WEIGHTS_G[y]
        peers.append(PeerPlan(name, Rows(X, y)))
    world = World(tuple(peers), peers[0].rows, card=task, seconds=60.0, sample_every_s=0.0)
    simulation = Simulation(world, 1)
    simulation.run()
    (status,) = simulation.hosts[0].node.status(START + 60.0)["tasks"]
    assert ("weight averages" in (status["notice"] or "")) == (factor != 1.0)


def test_device_without_the_first_target_has_a_status():
    columns = (Column("weight", True), Column("size", True))
    single = draft_task(columns, Target("ripe", ("no", "yes")), "lda", **SECURE)
    task = draft_submodels(single, extra_targets=(Target("price", ()),))
    rng = np.random.default_rng(0)
    peers = []
    for name in "abcdef":
        X = rng.normal(1, 0.1, (60, 2))
        targets = np.column_stack([rng.integers(2, size=60), X[:, 1]])
        y = targets[:, 0].astype(np.int64)
        if name in "abc":
            targets[:, 0] = np.nan
        peers.append(PeerPlan(name, Rows(X, y, targets=targets)))
    world = World(tuple(peers), peers[-1].rows, card=task, seconds=60.0, sample_every_s=0.0)
    simulation = Simulation(world, 1)
    simulation.run()
    (status,) = simulation.hosts[0].node.status(START + 60.0)["tasks"]
    assert status["served"]["origin"] == "joint"
    assert status["notice"] is None

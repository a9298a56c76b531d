"""A device of an open task notices its own unit from the gossiped average."""

import numpy as np
import pytest

from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import compute_statistics
from peer.learning.stats.scale_comparison import Scale, are_distant, suggest_other_unit
from peer.learning.stats.unit_mismatch import describe_distant_devices, describe_unit_mismatch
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


@pytest.mark.parametrize("model", ["lda", "qda", "gaussian-nb"])
@pytest.mark.parametrize("factor", [1.0, 0.001])
def test_different_classes_are_not_taken_for_different_units(model, factor):
    weights_g = np.array([5.0, 8.0, 1500.0, 3000.0])
    target = Target("fruit", ("grape", "cherry", "melon", "pumpkin"))
    task = draft_task((Column("weight", True),), target, model, KINDS[model].alpha)
    rng = np.random.default_rng(0)

    def summarize(classes, scale):
        y = rng.choice(classes, 120)
        X = scale * weights_g[y, None] * rng.normal(1, 0.1, (120, 1))
        return compute_statistics(task, Rows(X, y))

    devices = [("north", summarize([0, 1], factor)), ("south", summarize([1, 2, 3], 1.0))]
    assert (describe_distant_devices(task, devices) is None) == (factor == 1.0)
    assert describe_distant_devices(task, devices[:1]) is None
    assert describe_distant_devices(task, []) is None

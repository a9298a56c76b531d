"""A value of a kind that the model has learned from is predicted, and an error code is not."""

import numpy as np
import pytest

from peer.learning.encoded_dataset import OwnValues, Rows
from peer.learning.errors import DataError
from peer.learning.input_limits import (
    LimitCheck,
    find_input_limits,
    lift_limits,
    summarize_own_values,
)
from peer.learning.models import fit
from peer.learning.models.base import CohortInfo
from peer.learning.secagg.multi_step_algorithm import run_locally
from peer.learning.secagg.training import train
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Settings, Target, Thresholds

N_ROWS = 17_000
LOOSE_PROBE = -127.0
FAULT = 400.0


def train_jointly(model, sites, column=None):
    classes = () if model in ("ridge", "boosted-regressor") else ("failing", "ok")
    task = draft_task(
        (column or Column("air", True),),
        Target("state", classes),
        model,
        settings=Settings(size=2) if model.startswith("boosted") else None,
        privacy="sums",
        updates="batched",
        thresholds=Thresholds(20, 3),
    )
    runs = [train(task, rows, CohortInfo(len(sites), k)) for k, rows in enumerate(sites)]
    parts = run_locally(runs)[0]
    return fit(task, parts["statistics"], parts.get("weights"))


def draw_freezer(seed, n_faults, fault=FAULT, spread=40.0):
    """Return readings of which the first `n_faults`, before they are shuffled, are faults."""
    rng = np.random.default_rng(seed)
    air = rng.normal(-19.0, 1.5, N_ROWS)
    air[:n_faults] = rng.normal(fault, spread, n_faults)
    state = (np.arange(N_ROWS) >= n_faults).astype(np.int64)
    return Rows(air[:, None], state).take(rng.permutation(N_ROWS))


def list_withheld(model, own_rows, values):
    own = None if own_rows is None else summarize_own_values(model.task, own_rows)
    check = LimitCheck(model, find_input_limits(model, own))
    X = np.array(values, dtype=float)[:, None]
    rows = [row for objection in check.inspect(X) for row in objection.rows]
    return [values[row] for row in sorted(rows)]


@pytest.mark.parametrize("model", ["lda", "qda", "gaussian-nb", "logistic", "boosted-classifier"])
def test_rare_faults_are_predicted_on_every_device(model):
    sites = [draw_freezer(0, 12), draw_freezer(1, 0), draw_freezer(2, 0)]
    fitted = train_jointly(model, sites)
    faults = sites[0].X[sites[0].y == 0, 0].tolist()
    for own_rows in (sites[0], sites[1], None):
        assert list_withheld(fitted, own_rows, [*faults, -19.0, 600.0, -1e6]) == [-1e6]


def test_class_moments_rule_out_the_other_side_on_a_device_without_faults():
    sites = [draw_freezer(0, 12), draw_freezer(1, 0), draw_freezer(2, 0)]
    fitted = train_jointly("lda", sites)
    for own_rows in (sites[0], sites[1], None):
        assert list_withheld(fitted, own_rows, [FAULT, LOOSE_PROBE]) == [LOOSE_PROBE]


@pytest.mark.parametrize("model", ["lda", "logistic", "boosted-classifier"])
def test_error_code_is_withheld_after_many_readings(model):
    sites = [draw_freezer(seed, 3000, -8.0, 1.5) for seed in range(3)]
    assert list_withheld(train_jointly(model, sites), sites[0], [LOOSE_PROBE, -30.0, 20.0]) == [
        LOOSE_PROBE
    ]


def test_regressor_allows_what_another_device_may_hold_unless_it_is_alone():
    X = [draw_freezer(seed, 0).X for seed in range(3)]
    sites = [Rows(each, each[:, 0]) for each in X]
    assert list_withheld(train_jointly("ridge", sites), sites[0], [-120.0, -999.0]) == [-999.0]
    alone = train_jointly("ridge", sites[:1])
    assert list_withheld(alone, sites[0], [-120.0, -30.0]) == [-120.0]


def test_spikes_of_another_device_are_predicted_although_they_have_no_class():
    sites = [draw_freezer(0, 12), draw_freezer(1, 0), draw_freezer(2, 0)]
    sites = [Rows(each.X, np.arange(N_ROWS) % 2) for each in sites]
    assert list_withheld(train_jointly("lda", sites), sites[1], [FAULT, 1e5]) == [1e5]


@pytest.mark.parametrize("is_counter", [True, False])
def test_counter_may_grow_without_limit(is_counter):
    readings = 5e4 + np.arange(500.0)
    if not is_counter:
        readings = np.random.default_rng(0).permutation(readings)
    rows = Rows(readings[:, None], readings)
    withheld = list_withheld(train_jointly("ridge", [rows]), rows, [9e6, 0.0])
    assert withheld == ([0.0] if is_counter else [9e6, 0.0])


def test_long_tail_leaves_room_on_its_own_side():
    rain = np.zeros(500)
    rain[::25] = np.linspace(0.01, 0.1, 20)
    rows = Rows(rain[:, None], rain)
    assert list_withheld(train_jointly("ridge", [rows]), rows, [1.2, -1.2]) == [-1.2]


@pytest.mark.parametrize(
    ("deviation", "n_values", "is_withheld"), [(800, 10, True), (800, 9, False), (1200, 10, False)]
)
def test_whole_column_is_judged_only_in_a_batch_and_far_from_zero(deviation, n_values, is_withheld):
    mass = np.random.default_rng(0).normal(4200, deviation, 600)
    fitted = train_jointly("ridge", [Rows(mass[:, None], mass)])
    in_kg = (mass[:n_values] / 1000).tolist()
    assert list_withheld(fitted, None, in_kg) == (in_kg if is_withheld else [])
    assert list_withheld(fitted, None, [*in_kg, 4200.0]) == []


@pytest.mark.parametrize(
    ("values", "is_withheld"),
    [
        (np.linspace(113, 127, 12) / 1000, True),
        (np.linspace(113, 127, 12) / 60, True),
        (np.linspace(3, 9, 12), False),
        (np.linspace(0.1199, 0.1201, 12), False),
        (np.linspace(0.713, 0.727, 12), False),
    ],
)
def test_other_unit_needs_a_factor_that_restores_mean_and_deviation(values, is_withheld):
    flow = np.random.default_rng(0).normal(120, 7, 1500)
    fitted = train_jointly("ridge", [Rows(flow[:, None], flow)])
    assert len(list_withheld(fitted, None, values.tolist())) == 12 * is_withheld


def test_idle_rows_that_the_device_has_learned_from_are_no_other_unit():
    power = np.random.default_rng(0).normal(4200, 100, 2000)
    power[::100] = np.linspace(1.0, 2.0, 20)
    rows = Rows(power[:, None], power)
    assert list_withheld(train_jointly("ridge", [rows]), rows, power[::100].tolist()) == []


def test_named_or_confirmed_column_has_no_limits():
    fitted = train_jointly("lda", [draw_freezer(0, 12)])
    assert find_input_limits(fitted, OwnValues(confirmed=("air",))) == {}
    assert lift_limits(fitted.task, find_input_limits(fitted), ["air"]) == {}
    with pytest.raises(DataError, match="no numeric input 'state'"):
        lift_limits(fitted.task, {}, ["state"])


def draw_readings(seed, values=None):
    rng = np.random.default_rng(seed)
    air = rng.normal(12.0, 8.0, N_ROWS).round(1) if values is None else values(rng)
    return Rows(air[:, None], 2.0 * air + rng.normal(size=N_ROWS))


@pytest.mark.parametrize("model", ["ridge", "boosted-regressor"])
def test_regression_withholds_error_codes_but_not_their_neighbours(model):
    sites = [draw_readings(seed) for seed in range(3)]
    fitted = train_jointly(model, sites)
    values = [LOOSE_PROBE, -126.0, 999.0, 990.5, 0.0, 55.0]
    assert list_withheld(fitted, sites[0], values) == [LOOSE_PROBE, 999.0]


def test_code_within_a_long_tail_is_predicted():
    sites = [draw_readings(seed, lambda rng: rng.lognormal(3, 1, N_ROWS)) for seed in range(3)]
    fitted = train_jointly("ridge", sites)
    for own_rows in (sites[0], None):
        assert list_withheld(fitted, own_rows, [999.0]) == []


def test_value_that_a_declared_range_would_clip_is_withheld_unless_own_rows_were_clipped():
    sites = [draw_readings(seed, lambda rng: rng.uniform(0, 9, N_ROWS)) for seed in range(3)]
    sites[1].X[0] = 10.0
    fitted = train_jointly("ridge", sites, Column("air", True, low=-1.0, high=10.0))
    assert list_withheld(fitted, sites[0], [10.5, 30.0, -20.0]) == [30.0, -20.0]
    assert list_withheld(fitted, sites[1], [10.5, 30.0, -20.0]) == [-20.0]


@pytest.mark.parametrize("model", ["lda", "qda", "gaussian-nb"])
@pytest.mark.parametrize(("fault", "code"), [(999.0, LOOSE_PROBE), (LOOSE_PROBE, 999.0)])
def test_fault_that_reads_like_a_code_is_predicted_on_every_device(model, fault, code):
    sites = [draw_freezer(0, 12, fault, 1.0), draw_freezer(1, 0), draw_freezer(2, 0)]
    fitted = train_jointly(model, sites)
    for own_rows in (*sites, None):
        assert list_withheld(fitted, own_rows, [fault, code]) == [code]

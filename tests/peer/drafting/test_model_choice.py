"""The choice between a linear model and a neural network, and the network's automatic tuning."""

from functools import partial

import pytest

from peer.drafting.builder import build_task
from peer.drafting.model_choice import (
    GOSSIP_PRICE,
    ITERATIVE_PRICE,
    LINEAR_PRICE,
    SECURE_PRICE,
    build_question,
    draft_network,
)
from peer.drafting.network_view import Member, NetworkView
from peer.drafting.options import Clusters, DraftError, TaskOptions
from peer.drafting.revision import Revision
from peer.drafting.task_request import NewColumn, NewTarget, NewTask
from protocol.cards.task_requirements import ABILITIES, AUTO_TUNE
from protocol.cards.task_revisions import is_covered_by_consent
from protocol.wire import OutOfBounds

WITHOUT_TUNING = tuple(name for name in ABILITIES if name != AUTO_TUNE)


def make_schema(model="ridge"):
    return NewTask("noise", (NewColumn("speed", True),), model, NewTarget("noise"))


def make_network(capabilities=ABILITIES, **fields):
    members = tuple(Member(f"0{k}" * 32, f"unit {k}", capabilities=capabilities) for k in (1, 2))
    return NetworkView("00" * 32, "unit 0", members, **fields)


def draft(network, allows_gossip=True, **options):
    options = TaskOptions(**options)
    build = partial(build_task, network=network, now=1)
    schema = make_schema()
    found = draft_network(
        build(schema, options).task, schema, options, network, build, allows_gossip=allows_gossip
    )
    return found and found.draft.task


@pytest.mark.parametrize(
    ("fields", "options", "privacy"),
    [
        ({}, {}, "sums"),
        ({"is_mine": True, "default_updates": "immediate"}, {}, "open"),
        ({"is_mine": True}, {"allows_gossip": False}, "sums"),
        ({"is_mine": True}, {"privacy": "sums"}, "sums"),
        ({"is_mine": True}, {"updates": "batched"}, "sums"),
        ({"is_mine": True, "default_privacy": "sums"}, {}, "sums"),
    ],
)
def test_only_the_owner_of_all_devices_gets_gossip_unasked(fields, options, privacy):
    task = draft(make_network(**fields), **options)
    assert (task.model, task.privacy, task.is_auto_tuned) == ("mlp-regressor", privacy, True)
    assert task.columns[0].is_gappy
    question = build_question(task, task, is_mine=False, time_axis=None, gain=None)
    assert question.network == (GOSSIP_PRICE if privacy == "open" else SECURE_PRICE)


@pytest.mark.parametrize("options", [{"epsilon": 1.0}, {"alpha": 0.5}, {"clusters": Clusters(2)}])
def test_some_options_leave_no_choice(options):
    assert draft(make_network(is_mine=True), **options) is None


@pytest.mark.parametrize(
    ("is_mine", "time_axis", "gain", "preselected"),
    [
        (True, None, None, "network"),
        (True, "date", None, "linear"),
        (False, None, None, "linear"),
        (False, None, "R² 0.9 against 0.5", "network"),
    ],
)
def test_preselected_answer(is_mine, time_axis, gain, preselected):
    task = draft(make_network())
    question = build_question(task, task, is_mine=is_mine, time_axis=time_axis, gain=gain)
    assert question.preselected == preselected


@pytest.mark.parametrize(
    ("options", "is_tuned"),
    [
        ({}, True),
        ({"settings": {"auto_tune": True}}, True),
        ({"alpha": 0.1}, False),
        ({"epsilon": 1.0}, False),
        ({"settings": {"auto_tune": False}}, False),
    ],
)
def test_network_is_tuned_unless_an_option_rules_it_out(options, is_tuned):
    task = build_task(make_schema("mlp-regressor"), TaskOptions(**options), make_network(), 1).task
    assert task.is_auto_tuned == is_tuned == (task.settings is not None)


def test_member_without_tuning_stays_out_and_the_author_is_told():
    options = TaskOptions(settings={"auto_tune": True})
    built = build_task(make_schema("mlp-regressor"), options, make_network(WITHOUT_TUNING), 1)
    assert built.task.is_auto_tuned
    assert any("The software on unit 1 and unit 2 lacks" in each for each in built.warnings)


def test_author_is_told_that_sample_weights_count_as_rows():
    options = TaskOptions(has_sample_weights=True)
    [warning] = build_task(make_schema("mlp-regressor"), options, make_network(), 1).warnings
    assert "weights" in warning


def test_tuning_of_a_linear_model_is_refused():
    with pytest.raises(DraftError, match="applies only to mlp"):
        build_task(make_schema(), TaskOptions(settings={"auto_tune": True}), make_network(), 1)


def test_linear_task_moves_on_under_its_name_with_new_consent():
    linear = build_task(make_schema(), TaskOptions(), make_network(), 1).task
    with pytest.raises(OutOfBounds, match="applies only to mlp"):
        Revision(auto_tune=True).apply(linear, linear.expected, 2)
    tuned = Revision(model="mlp-regressor", auto_tune=True).apply(linear, linear.expected, 2)
    assert (tuned.name, tuned.is_auto_tuned) == (linear.name, True)
    assert not is_covered_by_consent(linear, tuned)
    fixed = Revision(auto_tune=False).apply(tuned, linear.expected, 3)
    assert (fixed.settings, fixed.needs) == (None, linear.needs)


def test_wide_table_is_not_promised_updates_while_devices_sleep():
    tasks = {
        model: build_task(make_schema(model), TaskOptions(), make_network(), 1).task
        for model in ("ridge", "linear-sgd", "mlp-regressor")
    }
    ask = partial(build_question, is_mine=False, time_axis=None, gain=None)
    assert ask(tasks["ridge"], tasks["mlp-regressor"]).linear == LINEAR_PRICE
    assert ask(tasks["linear-sgd"], tasks["mlp-regressor"]).linear == ITERATIVE_PRICE


@pytest.mark.parametrize(
    ("model", "privacy", "is_mine", "is_evaluated"),
    [
        ("mlp-regressor", "open", True, True),
        ("mlp-regressor", "sums", True, True),
        ("ridge", "open", True, True),
        ("ridge", "sums", True, False),
        ("mlp-regressor", "open", False, False),
    ],
)
def test_own_devices_share_scores(model, privacy, is_mine, is_evaluated):
    options = TaskOptions(privacy=privacy)
    result = build_task(make_schema(model), options, make_network(is_mine=is_mine), now=1)
    assert bool(result.task.is_evaluated) == result.request.is_evaluated == is_evaluated

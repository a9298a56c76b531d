"""Simulations of option combinations that span several parts of a task: sample weights, shared
scores and proposals with submodels.
"""

from dataclasses import replace

import numpy as np
import pytest

from chinwag import GossipClassifier, GossipRegressor, Network
from peer.learning.encoded_dataset import Rows
from peer.learning.multi_model_tasks.multi_target import attach_targets
from peer.tabular.mapping.category_proposals import find_proposal
from peer.tabular.profiling.column_types import make_one_hot_columns
from protocol.cards.multi_model_tasks import draft_submodels
from protocol.cards.task_drafts import draft_task, replace_task
from protocol.cards.task_revisions import extend_task
from protocol.cards.tasks import Column, Target
from scenarios.sim.inputs_and_results import PeerPlan, World
from scenarios.sim.simulator import Simulation

RNG = np.random.default_rng(3)
X = RNG.normal(size=(240, 2))
VALUE = X[:, 0] ** 3 + X[:, 1] + RNG.normal(size=240)
LABEL = (VALUE > 0).astype(np.int64)
WEIGHT = np.where(X[:, 0] > 0.5, 6.5, 0.4)

COLUMNS = (Column("a", True), Column("b", True))


@pytest.mark.parametrize(
    ("estimator", "model", "y", "updates"),
    [
        (GossipRegressor, "ridge", VALUE, None),
        (GossipRegressor, "ridge", VALUE, "per-site"),
        (GossipClassifier, "lda", LABEL, "batched"),
        (GossipClassifier, "logistic", LABEL, "per-site"),
    ],
)
def test_weighted_sites_give_the_weighted_pooled_model(estimator, model, y, updates):
    federated = estimator(model, network=Network.local(3, updates=updates)).fit(
        X, y, sample_weight=WEIGHT
    )
    pooled = estimator(model).fit(X, y, sample_weight=WEIGHT)
    unweighted = estimator(model).fit(X, y)
    assert np.abs(federated.model_.coef - pooled.model_.coef).max() < 1e-3
    assert np.abs(federated.model_.coef - unweighted.model_.coef).max() > 1e-2


@pytest.mark.slow
@pytest.mark.parametrize("privacy", ["open", "sums"])
@pytest.mark.parametrize(
    "submodels",
    [
        {"optional_columns": True},
        {"clusters": 2, "prunes_clusters": True},
        {"extra_targets": (Target("value", ()),)},
    ],
    ids=["optional columns", "clusters", "targets"],
)
def test_task_with_submodels_shares_the_scores_of_all_test_rows(privacy, submodels):
    task = draft_submodels(
        draft_task(COLUMNS, Target("y", ("no", "yes")), "lda"),
        privacy=privacy,
        is_evaluated=True,
        **submodels,
    )
    rows = Rows(X, LABEL)
    if task.extra_targets:
        rows = attach_targets(task, rows, np.column_stack([LABEL, VALUE]))
    sites = [rows.take(np.arange(site, 240, 3)) for site in range(3)]
    plans = tuple(
        PeerPlan(f"site {k}", site.take(np.arange(60)), test=site.take(np.arange(60, 80)))
        for k, site in enumerate(sites)
    )
    simulation = Simulation(World(plans, rows, card=task, seconds=90.0), seed=1)
    assert simulation.run().violations == ()
    statuses = [host.node.status(host.now())["tasks"][0] for host in simulation.hosts]
    for status in statuses:
        assert status["evaluation"]["rows"] == pytest.approx(60, rel=1e-3)
        assert (
            status["evaluation"]["score"]
            == pytest.approx(np.mean([each["now"] for each in statuses]), abs=1e-3)
            or task.extra_targets
        )
        assert status["evaluation"]["score"] > 0.7


def test_site_proposes_categories_and_the_classes_of_every_target(tmp_path):
    task = draft_task(
        (Column("a", True), *make_one_hot_columns("ward", ["A", "B"], ())),
        Target("died", ("no", "yes")),
        "lda",
    )
    task = draft_submodels(
        task,
        extra_targets=(
            Target("stage", ("1", "2")),
            Target("days", ()),
            Target("grade", ("low", "high")),
        ),
    )
    task = replace_task(task, is_extensible=True)
    source = tmp_path / "site.csv"
    source.write_text(
        "a,ward,stage\n"
        + "".join(f"{k}.5,{'AC'[k % 2]},{['1', '2', '3', ''][k % 4]}\n" for k in range(40))
    )
    proposal = find_proposal(task, str(source), {})
    assert (proposal.classes, proposal.categories) == ([], {"stage": ["3"], "ward": ["C"]})
    extended = extend_task(task, proposal.classes, proposal.categories | {"days": ["soon"]})
    assert extended.extra_targets == (
        replace(task.extra_targets[0], classes=("1", "2", "3")),
        *task.extra_targets[1:],
    )
    assert "submodel-options" in extended.needs

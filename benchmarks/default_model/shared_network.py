"""A trial's automatically tuned neural network, trained by the product in each privacy mode."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Final
from unittest.mock import patch

from peer.learning.fitted_models import Model
from peer.learning.models import fit
from peer.tabular.io.memory_source import MemorySource
from peer.tabular.train_test_split_keys import find_time_axis
from peer.worker.jobs import fit_local_model
from peer.worker.model_evidence import tune_as_network
from protocol.cards.open_revisions import make_open
from protocol.cards.task_drafts import replace_task
from protocol.cards.tasks import Thresholds
from scenarios.datasets import concatenate_rows
from scenarios.sim.simulator import PeerPlan, Simulation, World
from scenarios.sim.trainer import SimulatedTrainer

from .joining_trials import JoiningTrial, train_securely

Training = Callable[[JoiningTrial], list[Model]]

GOSSIP_S: Final = 300.0
"""Virtual seconds of gossip. Training usually ends within 30, but many tiny sites can disagree for
over 200. A resting model costs little.
"""


def train_by_secure_aggregation(trial: JoiningTrial) -> list[Model]:
    """Return the network of each tested site.

    The totals do not depend on how the rows are divided, so one member holds them all. That saves
    the copies of the optimizer.
    """
    task = tune_as_network(trial.shared.task)
    if not task.uses_ledger:
        task = replace_task(task, privacy="sums", updates="batched", thresholds=Thresholds(1, 3))
    return [train_securely(task, [concatenate_rows(trial.sites)])] * len(trial.tests)


def train_by_gossip(trial: JoiningTrial) -> list[Model]:
    """Return the network of each tested site, from the simulator with the real core."""
    task = make_open(tune_as_network(trial.shared.task))
    world = World(
        tuple(PeerPlan(f"site {k}", rows) for k, rows in enumerate(trial.sites)),
        trial.tests[0],
        card=replace(task, thresholds=Thresholds(1, 2)),
        seconds=GOSSIP_S,
        sample_every_s=0.0,
        scores_alone=False,
    )
    simulation = Simulation(world, 0)
    # The scores that the devices would show take as long as the training.
    with (
        patch.object(SimulatedTrainer, "score_local_baseline", return_value=None),
        patch.object(SimulatedTrainer, "score", return_value=0.0),
    ):
        outcome = simulation.run()
    assert not outcome.violations, outcome.verdicts
    models = []
    for host in simulation.hosts[: len(trial.tests)]:
        published = simulation.get_published_model(host)
        assert published is not None
        assert host.node.status(host.now())["tasks"][0]["is_settled"], trial.name
        models.append(fit(task, *published))
    return models


def train_alone(trial: JoiningTrial) -> list[Model]:
    """Return the network that each tested site trains on its own rows."""
    task = tune_as_network(trial.shared.task)
    return [fit_local_model(task, rows) for rows in trial.sites[: len(trial.tests)]]


def is_log(trial: JoiningTrial) -> bool:
    """Return True if the prompt would take the first site's rows for a log."""
    task = trial.shared.task
    features = zip(task.columns, trial.sites[0].X.T, strict=True)
    cells = {column.name: [f"{value:.10g}" for value in values] for column, values in features}
    table = MemorySource(trial.name, columns=cells).open()
    return find_time_axis(table, task.target.name) is not None

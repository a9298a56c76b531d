"""Estimator backends: a task of the local daemon, or simulated peers for experiments.

    GossipClassifier(network="pump-faults")
        contribute to the task with that name
    GossipClassifier(network=Network.local(8))
        simulate eight peers, with the real protocol and a virtual clock
    GossipClassifier(network=Network.task("pump-faults", home="~/other-peer"))

Importing this module registers the resolver for task names with the estimators.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from statistics import fmean
from typing import Any, Final, Literal

import numpy as np

from chinwag.estimators import base
from chinwag.estimators.backend_interface import (
    NetworkUnavailable,
    NetworkWarning,
    ProgressCallback,
    StoppingCriteria,
    TrainedAdapter,
    TrainingResult,
)
from chinwag.estimators.gossip_estimators import (
    GossipClassifier,
    GossipClusterer,
    GossipRegressor,
    GossipTransformer,
)
from peer.core.privacy_budgets import DEFAULT_CAP
from peer.drafting.options import TaskOptions, UpdatePolicy
from peer.drafting.rules import apply_rules
from peer.home.config import DEFAULT_HOLDOUT
from peer.learning.encoded_dataset import Rows
from peer.learning.models import fit, learner_of
from peer.learning.models.base import CohortInfo
from peer.learning.multi_model_tasks.device_partition import DevicePartition
from peer.learning.multi_model_tasks.multi_target import admit_targets, select_target
from peer.learning.secagg.multi_step_algorithm import run_locally
from peer.learning.training.model_adapters import Adapter, LocalGossipTrainer
from peer.text.formatting import format_list
from protocol.cards.multi_model_tasks import list_target_tasks
from protocol.cards.task_drafts import replace_task
from protocol.cards.task_record import MAX_EXPECTED, UPDATE_POLICIES
from protocol.cards.tasks import Task, Thresholds
from protocol.cards.tree_settings import ALTERNATIVES
from protocol.secagg.attendance import DEFAULT_WAIT_FOR_ABSENT_S
from protocol.secagg.cohort import MAX_COHORT_SIZE
from protocol.secagg.masking import hash_arrays
from scenarios.datasets import concatenate_rows
from scenarios.sim.host import SimulatedHost
from scenarios.sim.inputs_and_results import PeerPlan, World
from scenarios.sim.scoring import Scorer
from scenarios.sim.simulator import Simulation, make_member_identity
from scenarios.sources.partition import MIN_ROWS_PER_PEER, partition_rows

from .caller_warnings import warn_caller
from .estimators.backend_interface import HistoryPoint
from .estimators.daemon_backend import DEFAULT_WEIGHT_EXCHANGES, MappedTaskNetwork, TaskNetwork
from .estimators.site_simulation import SiteSplits

__all__ = [
    "GossipClassifier",
    "GossipClusterer",
    "GossipRegressor",
    "GossipTransformer",
    "Network",
    "NetworkWarning",
]

SHARDS: Final = 2
"""Shards of sorted rows per peer in the "shards" partition; this is the customary value."""

MAX_SECURE_PEERS: Final = 256
"""The most simulated peers under secure aggregation. The time of a simulation grows faster than
their number.
"""

PERIOD_S: Final = 0.25
"""Virtual seconds between the exchanges that a peer starts. A fixed period spaces the learning
curve evenly.
"""

SAMPLE_EVERY_S: Final = 1.0
"""Virtual seconds between points of the learning curve, equal to four exchanges."""

LEVEL_SAMPLES: Final = 3
LEVEL_TOLERANCE: Final = 0.0005
AGREEMENT_TOLERANCE: Final = 0.005
"""Gossip has converged once the mean score has moved less than `LEVEL_TOLERANCE` over so many
samples, and the worst peer is this close to it. Twice the first tolerance lost half a point on a
plateau of a skewed partition.
"""

LOSS_TOLERANCE: Final = 0.002
"""The relative change of a classifier's log loss over those samples. Accuracy is also level while a
model still predicts only the majority class.
"""

CONVEX_LOSS_TOLERANCE: Final = 0.005
"""The tolerance of a linear classifier, whose loss has no plateau. Its score need not be level."""

SAMPLE_EVERY_EXCHANGES: Final = 4
"""Exchanges between points of the learning curve of a user-supplied model."""

Partition = Literal["iid", "dirichlet", "shards", "quantity", "features"]


class Network:
    """Factory methods that choose the peers with which an estimator trains: simulated ones, or real
    devices in a federated task.
    """

    @staticmethod
    def local(
        peers: int = 8,
        *,
        partition: Partition = "iid",
        alpha: float = 0.1,
        seed: int = 0,
        site: str | None = None,
        holdout: float = DEFAULT_HOLDOUT,
        updates: UpdatePolicy | None = None,
    ) -> LocalNetwork:
        """Simulate peers in this process and partition the rows passed to `fit` across them (see
        `scenarios/sources/partition.py`).

        `alpha` is the concentration of the dirichlet and quantity partitions; 0.1 gives severe
        skew. The same seed gives the same run.

        If `site` names a column of the data frame, or `fit` gets `groups`, each of those values
        becomes one peer instead. Every site holds out the fraction `holdout` of its rows, and the
        estimator's `site_scores_` reports its scores on them.

        With `updates` ("per-site", "batched" or "immediate"), the peers use secure aggregation
        under that update policy. Otherwise they use it only where the model or another parameter
        needs it.
        """
        if updates not in (None, *UPDATE_POLICIES):
            raise ValueError(
                f"updates is None or one of {', '.join(UPDATE_POLICIES)}, not {updates!r}"
            )
        if site is not None or holdout != DEFAULT_HOLDOUT:
            return SiteNetwork(peers, partition, alpha, seed, site, holdout, updates=updates)
        return LocalNetwork(peers, partition, alpha, seed, updates=updates)

    @staticmethod
    def task(
        name: str, home: str | Path | None = None, *, mapping: Mapping[str, str] | None = None
    ) -> TaskNetwork:
        """Return a backend that trains with real devices in the task with this name or id prefix.

        It connects to the Chinwag daemon whose state is in the folder `home`, or to the default
        one. `mapping` answers doubts about the rows, as `{"chol:0": "NA"}` does for a code.
        """
        folder = None if home is None else str(home)
        if mapping:
            return MappedTaskNetwork(name, folder, tuple(mapping.items()))
        return TaskNetwork(name, folder)


base.networks_by_name = Network.task
for _estimator in (GossipClassifier, GossipClusterer, GossipRegressor, GossipTransformer):
    # Pickles record the class's module. Loading through `chinwag` ensures that every process
    # registers the name resolver.
    _estimator.__module__ = "chinwag"


@dataclass(frozen=True, slots=True)
class LocalNetwork:
    """A backend of simulated in-process peers, created by `Network.local`."""

    peers: int
    partition: Partition
    alpha: float
    seed: int
    updates: UpdatePolicy | None = field(default=None, kw_only=True)

    def card(self) -> Task | None:
        return None

    def learn(
        self,
        task: Task,
        rows: Rows,
        criteria: StoppingCriteria,
        on_progress: ProgressCallback,
        *,
        is_partial: bool,
    ) -> TrainingResult:
        """Simulate until all peers meet the criteria. Return the first peer's model and traffic.
        Raises NetworkUnavailable if that takes more than `timeout_s` virtual seconds.

        Each point of the learning curve scores every peer's model on all rows, most of which that
        peer has not seen.
        """
        if is_partial:
            raise ValueError(
                "simulated peers do not support partial_fit; call fit with all rows, or omit network"
            )
        plans = tuple(
            PeerPlan(f"peer {k}", part) for k, part in enumerate(self._partition_rows(rows))
        )
        return self._simulate(task, plans, rows, criteria, on_progress)

    def divide_by_site(self) -> SiteNetwork:
        """Return a backend with these settings and one peer per site."""
        settings = (self.peers, self.partition, self.alpha, self.seed)
        return SiteNetwork(*settings, None, DEFAULT_HOLDOUT, updates=self.updates)

    def select_own_rows(self, rows: Rows) -> Rows:
        """Return the partition of `rows` that goes to the first simulated peer, which represents
        the user's own device.
        """
        return self._partition_rows(rows)[0]

    def _apply_update_policy(self, task: Task, peers: int) -> Task:
        """Return the task with secure aggregation under the network's update policy, if it has one.
        Raises ValueError.
        """
        if self.updates is None:
            return task
        options = replace(TaskOptions.from_task(task), privacy="sums", updates=self.updates)
        resolved = apply_rules(
            options, {"updates": "updates", "secure": "updates", "epsilon": "epsilon"}
        )
        for warning in resolved.warnings:
            warn_caller(warning, UserWarning)
        if peers < task.quorum:
            raise ValueError(
                f"updates needs secure aggregation, and therefore {task.quorum} peers or more, not {peers}"
            )
        thresholds = replace(task.thresholds, min_peers=max(task.thresholds.min_peers, task.quorum))
        return replace_task(
            task, privacy="sums", updates=resolved.options.updates, thresholds=thresholds
        )

    def _simulate(
        self,
        task: Task,
        plans: tuple[PeerPlan, ...],
        rows: Rows,
        criteria: StoppingCriteria,
        on_progress: ProgressCallback,
    ) -> TrainingResult:
        task = self._apply_update_policy(task, len(plans))
        _check_peer_count(task, len(plans))
        if task.extra_targets and self.updates in (None, "batched"):
            _warn_of_batched_targets(task, [plan.rows for plan in plans if plan.rows is not None])
        if task.has_private_sums:
            task = _include_all_peers(task, len(plans))
        world = World(
            peers=plans,
            test=rows, model=task.model, classes=task.target.classes, card=task,
            seconds=criteria.timeout_s, sample_every_s=SAMPLE_EVERY_S, period_s=PERIOD_S,
        )  # fmt: skip
        run = _FitSimulation(world, self.seed, on_progress, criteria.exchanges)
        try:
            run.play()
        except KeyboardInterrupt:
            return run.build_result("Interrupted: using the simulated peers' current model.")
        if not run.is_finished:
            raise NetworkUnavailable(
                f"The simulated peers were not done after {criteria.timeout_s:g} virtual seconds. "
                + run.describe_obstacle()
            )
        return run.build_result(None)

    def train_custom(
        self,
        make: Callable[[], Adapter],
        rows: Rows,
        criteria: StoppingCriteria,
        on_progress: ProgressCallback,
        score: Callable[[Adapter], float],
    ) -> TrainedAdapter:
        """Train a user-supplied model in synchronous gossip rounds, with the real weight encoding
        but no loss or delay.
        """
        if self.updates is not None:
            raise ValueError("updates needs a built-in model")
        parts = self._partition_rows(rows)
        trainer = LocalGossipTrainer([make() for _ in parts], parts, self.seed)
        history: list[HistoryPoint] = []
        warning = None
        total = criteria.exchanges or DEFAULT_WEIGHT_EXCHANGES
        try:
            while trainer.exchanges < total:
                trainer.run(min(SAMPLE_EVERY_EXCHANGES, total - trainer.exchanges))
                scores = [score(peer) for peer in trainer.peers]
                point = HistoryPoint(exchanges=trainer.exchanges, score=scores[0])
                point |= {"mean": fmean(scores), "worst": min(scores)}
                history.append(point)
                on_progress(
                    f"{self.peers} simulated peers: {trainer.exchanges} exchanges, score {fmean(scores):.3f}"
                )
        except KeyboardInterrupt:
            warning = "Interrupted: using the simulated peers' current model."
        sent = trainer.bytes_sent // self.peers
        return TrainedAdapter(
            trainer.peers[0],
            TrainingResult(
                {}, None, trainer.exchanges, float(self.peers), sent, sent, tuple(history), warning
            ),
        )

    def train(
        self, make: Callable[[], Adapter], X: Any, y: Any, exchanges: int = DEFAULT_WEIGHT_EXCHANGES
    ) -> LocalGossipTrainer:
        """Train one model per simulated peer by gossip averaging. `make()` must return a new model
        wrapped in an `Adapter`.

        X has shape (n, d), and y (n,) holds class indices from 0 or numeric targets. The trained
        adapters are in the result's `peers`.
        """
        y = np.asarray(y)
        y = y.astype(np.int64 if y.dtype.kind in "iub" else np.float64)
        parts = self._partition_rows(Rows(np.asarray(X, dtype=np.float64), y))
        trainer = LocalGossipTrainer([make() for _ in parts], parts, self.seed)
        trainer.run(exchanges)
        return trainer

    def _partition_rows(self, rows: Rows) -> list[Rows]:
        """Partition the rows into one dataset per peer."""
        rng = np.random.Generator(np.random.PCG64(self.seed))
        partitions = partition_rows(
            rows,
            self.peers,
            self.partition,
            alpha=self.alpha,
            shards=SHARDS,
            min_rows=MIN_ROWS_PER_PEER,
            rng=rng,
        )
        return [rows.take(indices) for indices in partitions]


@dataclass(frozen=True, slots=True)
class SiteNetwork(LocalNetwork):
    """A backend with one simulated peer per value of the column `site`, or of `fit`'s `groups`."""

    site: str | None
    holdout: float

    def divide_by_site(self) -> SiteNetwork:
        return self

    def learn_by_site(
        self,
        task: Task,
        splits: SiteSplits,
        criteria: StoppingCriteria,
        on_progress: ProgressCallback,
    ) -> TrainingResult:
        """Simulate federated training with one peer per site, given each site's training and test
        rows, and return the result.
        """
        plans = tuple(
            PeerPlan(f"site {k}", train, test=test or train)
            for k, (train, test) in enumerate(splits.values())
        )
        test_rows = concatenate_rows([test for _, test in splits.values()])
        return self._simulate(task, plans, test_rows, criteria, on_progress)

    def _partition_rows(self, rows: Rows) -> list[Rows]:
        raise ValueError(
            "simulated sites need fit with a built-in model, and with groups= or a data frame that "
            f"has the column site={self.site!r}"
        )


def _check_peer_count(task: Task, peers: int) -> None:
    """Raise ValueError if the task cannot be simulated with this many peers."""
    most = MAX_SECURE_PEERS if task.has_private_sums else MAX_COHORT_SIZE
    if task.has_submodels and not task.thresholds.min_peers <= peers <= most:
        feature = "clusters" if task.clusters else "targets"
        raise ValueError(
            f"these {feature} need {task.thresholds.min_peers} to {most} peers, not {peers}"
        )
    if task.epsilon is not None and not (
        task.epsilon <= DEFAULT_CAP and task.quorum <= peers <= most
    ):
        raise ValueError(
            f"a private simulation needs {task.quorum} to {most} peers and epsilon at most {DEFAULT_CAP:g}"
        )
    if task.has_private_sums and not task.quorum <= peers <= most:
        raise ValueError(
            f"{task.model} needs {task.quorum} to {most} peers, not {peers}. {ALTERNATIVES}."
        )


def _warn_of_batched_targets(task: Task, tables: list[Rows]) -> None:
    """Warn if batched updates, which are the default on real devices, would leave out peers or
    withhold targets.
    """
    cohort = CohortInfo(len(tables), 0, is_protected=True, may_sit_out=True)
    results = run_locally(
        [admit_targets(task, rows, cohort, DevicePartition(task.quorum)) for rows in tables]
    )
    _, holders = results[0]
    losses = []
    for index, each in enumerate(list_target_tasks(task)):
        n_summed = sum(bool(select_target(task, rows, index)) for rows, _ in results)
        if holders[index] >= task.quorum and n_summed < holders[index]:
            losses.append(f"{each.target.name} on {n_summed} of its {holders[index]} peers")
    if losses:
        warn_caller(
            f"Some peers lack a target, so batched updates, the default on real devices, train {format_list(losses)}. Organisations "
            "should choose per-site updates, which use all rows. Network.local(updates=...) simulates either policy."
        )


def _include_all_peers(task: Task, peers: int) -> Task:
    """Return a securely aggregated task that trains only once all simulated peers are present."""
    # A peer can sit out only if the others still reach `min_peers`.
    may_sit_out = bool(task.extra_targets) and task.updates == "batched"
    min_peers = task.thresholds.min_peers if may_sit_out else peers
    task = replace(task, thresholds=Thresholds(1, min_peers))
    if peers <= MAX_COHORT_SIZE and not may_sit_out:
        return task
    # Each group waits for its own expected peers. Only a task with a wait for absent devices is
    # trained over groups (SPEC 5.11).
    expected = sorted(
        make_member_identity(number).peer for number in range(min(peers, MAX_EXPECTED))
    )
    return replace_task(task, expected=tuple(expected), wait_for_absent=DEFAULT_WAIT_FOR_ABSENT_S)


def _restore_network(network: LocalNetwork, state: list[Any]) -> None:
    """Unpickle a simulated network. Version 0.3.0 stored no `updates`, which comes before the
    fields of a subclass.
    """
    names = [each.name for each in fields(network)]
    if len(state) < len(names):
        state.insert(names.index("updates"), None)
    for name, value in zip(names, state, strict=True):
        object.__setattr__(network, name, value)


for _network in (LocalNetwork, SiteNetwork):
    _network.__setstate__ = _restore_network  # type: ignore[union-attr]  # `dataclass` would overwrite a method of this name.


class _FitSimulation(Simulation):
    """A simulation that reports progress and stops once every peer meets the stopping criteria.

    It checks no invariant and scores only its learning curve, because `fit` returns nothing else.
    """

    def __init__(
        self, world: World, seed: int, on_progress: ProgressCallback, exchanges: int | None
    ) -> None:
        super().__init__(world, seed)
        self._on_progress, self._target_exchanges = on_progress, exchanges
        self.is_finished = False
        self.history: list[HistoryPoint] = []
        self._losses: list[float] = []
        self._scores: dict[tuple[bytes, int], float | None] = {}
        for host in self.hosts:
            host.trainer.reports_scores = False
            # Otherwise a peer plans a secure sum again for each statement of each other peer.
            host.has_instant_events = not self.task.has_private_sums

    def build_result(self, warning: str | None) -> TrainingResult:
        """Build the training result of the first peer. Raises NetworkUnavailable if it has no
        model.
        """
        first = self.hosts[0]
        used = self.get_published_model(first)
        if used is None:
            raise NetworkUnavailable("The simulated peers were stopped before they had a model.")
        statistics, weights = used
        return TrainingResult(
            statistics,
            weights or None,
            exchanges=self.exchanges[0],
            peers=float(first.disk.results[self.task_id, "statistics"].facts["peers"]),
            bytes_sent=self.network.bytes_sent[0],
            bytes_received=self.network.bytes_received[0],
            history=tuple(self.history),
            warning=warning,
        )

    def describe_obstacle(self) -> str:
        """Return the reason for which a peer is blocked, or else advise a longer wait."""
        for host in self.hosts:
            assert host.node is not None
            for status in host.node.status(host.now())["tasks"]:
                if status["blocked"]:
                    return f"The task is blocked on {host.config.name}: {status['why']}."
        return "Increase timeout_s."

    def _is_over(self) -> bool:
        return self.is_finished

    def _observe_transaction(self, host: int, records: tuple[Any, ...]) -> None:
        """Check nothing."""

    def _sample(self) -> None:
        if self.task.epsilon is not None and (node := self.hosts[0].node) is not None:
            for status in node.status(self.hosts[0].now())["tasks"]:
                if status["blocked"] and status["blocked"]["cause"] == "budget":
                    raise ValueError(status["why"])
        now = self.queue.now
        latest = [self._score(host) for host in self.hosts]
        scores = [score for score in latest if score is not None]
        point = HistoryPoint(seconds=now, exchanges=self.exchanges[0], score=latest[0])
        if scores:
            point |= {"mean": fmean(scores), "worst": min(scores)}
        if not self.history or self.history[-1]["seconds"] < now:
            self.history.append(point)
            self._record_loss()
        score = f", score {point['mean']:.3f}" if scores else ""
        self._on_progress(
            f"{len(self.hosts)} simulated peers: {self.exchanges[0]} exchanges{score}"
        )
        unfinished = [host for host in self.hosts if not self._meets_criteria(host.number)]
        self.is_finished = not unfinished or self._has_converged()
        for host in unfinished:
            host.keep_training(self.task_id)  # The caller may want more than convergence needs.

    def _score(self, host: SimulatedHost) -> float | None:
        """Return the score of a peer's model. After a secure sum, all peers have the same one."""
        published = self.get_published_model(host)
        if published is None:
            return None
        statistics, weights = published
        # The cluster that serves a peer depends on its own rows.
        rows = host.trainer.rows if self.task.has_submodels else host.trainer.test
        key = hash_arrays(statistics) + hash_arrays(weights), id(rows)
        if key not in self._scores:
            self._scores[key] = host.trainer.sample(statistics, weights, self.queue.now)
        return self._scores[key]

    def _has_converged(self) -> bool:
        """Return True if gossiped weights agree and no longer improve, unless the caller has asked
        for a number of exchanges.
        """
        if self._target_exchanges or "weights" not in self.task.parts or self.task.has_private_sums:
            return False
        points = [point for point in self.history[-LEVEL_SAMPLES:] if "mean" in point]
        if len(points) < LEVEL_SAMPLES:
            return False
        means = [point["mean"] for point in points]
        is_level = max(means) - min(means) < LEVEL_TOLERANCE
        if losses := self._losses[-LEVEL_SAMPLES:]:
            if learner_of(self.task).has_hidden:
                is_level &= max(losses) <= (1.0 + LOSS_TOLERANCE) * min(losses)
            else:
                is_level = max(losses) <= (1.0 + CONVEX_LOSS_TOLERANCE) * min(losses)
        return is_level and points[-1]["mean"] - points[-1]["worst"] < AGREEMENT_TOLERANCE

    def _record_loss(self) -> None:
        """Record the log loss of the first peer's gossiped classifier."""
        first = self.hosts[0]
        published = self.get_published_model(first)
        is_gossiped = published is not None and published[1] and not self.task.has_private_sums
        if published is not None and is_gossiped and self.task.is_classification:
            model = fit(self.task, *published)
            self._losses.append(Scorer("log_loss").score(model, first.trainer.test))

    def _meets_criteria(self, peer: int) -> bool:
        """Return True if a peer has a model, and has completed the requested exchanges or its
        statistics have converged.
        """
        host = self.hosts[peer]
        disk = host.disk
        if self.get_published_model(host) is None:
            return False
        if "weights" in self.task.parts and not self.task.has_private_sums:
            weights = disk.states.get((self.task_id, "weights"))
            return weights is not None and weights.facts["round"] >= (
                self._target_exchanges or DEFAULT_WEIGHT_EXCHANGES
            )
        if (
            not self.task.has_private_sums
            and self._target_exchanges is not None
            and self.exchanges[peer] >= self._target_exchanges
        ):
            return True
        result = disk.results.get((self.task_id, "statistics"))
        if host.node is None or result is None or result.facts["peers"] < len(self.hosts) - 0.5:
            return False
        [status] = host.node.status(host.now())["tasks"]
        return not status["served"]["is_unfinished"]

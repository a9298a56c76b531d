"""A deterministic simulation of many peers in one process, using the real core and wire protocol
with a virtual clock.

    peers = (PeerPlan("a", rows_a), PeerPlan("b", rows_b))
    world = World(peers=peers, test=rows, classes=("no", "yes"))
    outcome = Simulation(world, seed=1).run()

A seed reproduces a run byte for byte: all randomness derives from it, and nothing depends on
wall-clock time or hash order.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import replace
from functools import cache
from random import Random
from typing import Any, Final

import numpy as np

from peer.core import events as ev
from peer.core.events import TaskId
from peer.core.node import NodeConfig
from peer.core.overlay.partial_view import MAX_NEIGHBOURS
from peer.worker.jobs import select_prefixed
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target, Task, Thresholds
from protocol.membership.identity import Identity, found_network, issue_leaf, key_from_seed
from protocol.model_registry import KINDS
from protocol.signed_envelopes import card_id, sign_card
from protocol.tensors import Array, Arrays

from .byzantine import install_attack
from .coverage import ContributorTracker, average_running_peers, measure_coverage
from .event_queue import EventQueue
from .faults import FaultInjector
from .host import CORE_FAILED_EVENT, START, HostContext, SimulatedHost
from .inputs_and_results import (
    ATTACK_KINDS,
    FAULTS,
    Fault,
    Latency,
    NetworkConditions,
    Outcome,
    PeerPlan,
    Sample,
    Violation,
    World,
)
from .invariants import InvariantChecker
from .network import SimulatedNetwork, make_relay_address
from .peer_measurements import PeerMeasurements, measure_spread
from .trace import Trace
from .trainer import SimulatedTrainer

INTRODUCE_EVERY_S: Final = 60.0
"""The interval at which a device rediscovers local peers, which models mDNS."""

OFFER_AFTER_S: Final = 3.0
OFFER_EVERY_S: Final = 10.0
"""The initial delay and the interval of peer discovery through the broker, which models
`peer/relay/member_discovery.py`.
"""

LARGE_NETWORK_PEERS: Final = 64
SMALL_VIEW: Final = 16
"""The network size above which the peers of an open task use a reduced view, and the size of that
view (see `World.view`).
"""

__all__ = [
    "ATTACK_KINDS",
    "FAULTS",
    "START",
    "Fault",
    "Latency",
    "NetworkConditions",
    "Outcome",
    "PeerPlan",
    "Sample",
    "Simulation",
    "Violation",
    "World",
]  # fmt: skip


class Simulation:
    """One deterministic simulation of the peers, network and faults that `world` describes. An
    instance can be run only once.
    """

    exchange_events: tuple[str, ...] = ("exchange.committed", "sum.added")
    """The kinds of trace events that count as an exchange."""

    def __init__(self, world: World, seed: int) -> None:
        self.world, self.seed = world, seed
        self.queue = EventQueue()
        self.trace = Trace()
        self._random = Random(f"chinwag/{seed}")
        founder = make_member_identity(0)
        self.task = build_task(world, founder)
        self.card = sign_card("task", self.task.encode(), founder.key)
        self.task_id = TaskId(card_id(self.card))
        self._has_edits = any(fault.kind == "rows_change" for fault in world.faults)
        self.hosts = [self._create_host(k, plan) for k, plan in enumerate(world.peers)]
        self.network = SimulatedNetwork(
            world.weather, self.queue, Random(self._random.getrandbits(64)), self.hosts
        )
        self.network.elsewhere = frozenset(world.elsewhere)
        self.invariants = InvariantChecker(
            world, seed, self.task, self.task_id, self.hosts, self.network, self.queue, self.trace
        )
        self.exchanges = [0] * len(self.hosts)
        self._unfinished = len(self.hosts)
        self._samples: list[Sample] = []
        self._spread: list[tuple[float, float]] = []
        self._coverage: list[tuple[float, float, float]] = []
        self._measurements = PeerMeasurements(world.compared_groups)
        self._contributors = ContributorTracker(self.hosts, self.task_id)
        context = HostContext(
            self.queue,
            self.network,
            seed,
            world.sync_ms / 1000.0,
            self._record_event,
            self._observe_transaction,
        )
        for host in self.hosts:
            host.attach(context)
        self.faults = FaultInjector(self)

    def run(self) -> Outcome:
        """Run the simulation to completion. Invariant violations are reported in the outcome rather
        than raised.
        """
        self.play()
        self.invariants.finish()
        peers = [
            {
                "name": p.name,
                "exchanges": s.exchanges,
                "bytes_sent": s.bytes_sent,
                "score": s.score,
                "alone": self._score_alone(self.hosts[s.peer]),
            }
            for p, s in zip(self.world.peers, self._samples[-len(self.hosts) :], strict=True)
        ]
        verdicts = self.invariants.verdicts()
        violations = self.invariants.violations()
        return Outcome(
            self._samples,
            self.trace.events,
            verdicts,
            peers,
            self._spread,
            self.queue.now,
            violations,
            tuple(self._coverage),
            measurements=self._measurements,
        )

    def play(self) -> None:
        """Process the events until the simulation is over, and take a last sample."""
        for host, plan in zip(self.hosts, self.world.peers, strict=True):
            self.queue.at(plan.joins_at, self.start, (host,))
        self.faults.plan(self.world.faults)
        if self.world.sample_every_s > 0.0:
            self.queue.at(self.world.sample_every_s, self._sample_periodically)
        self.queue.run(self.world.seconds, self._is_over)
        self._sample()

    def start(self, host: SimulatedHost) -> None:
        """Boot a simulated device, make it join the learning task and start its peer discovery. Do
        nothing if it is already running.
        """
        if host.is_up:
            return
        self.trace.add(self.queue.now, host.number, "host.started", {})
        host.boot()
        host.accept(self.card, self.task_id)
        self._discover_local(host, host.boots)
        if self.world.elsewhere:
            self.queue.after(OFFER_AFTER_S, self._discover_relayed, (host, host.boots))

    def rejoin(self, host: SimulatedHost) -> None:
        """Make a device accept the task again after its owner has left it."""
        host.feed(ev.AcceptTask(self.task_id))

    # Internals

    @property
    def _is_secure(self) -> bool:
        return self.task.has_private_sums

    def _create_host(self, number: int, plan: PeerPlan) -> SimulatedHost:
        world = self.world
        view = choose_view(world, is_secure=self.task.has_private_sums)
        # In an open task, the graph says who gossips with whom, and no other pair needs a link.
        searches_routes = world.weather.topology is None or self._is_secure
        config = NodeConfig(
            plan.name,
            period_s=world.period_s,
            lost_after_s=world.lost_after_s,
            max_neighbours=view,
            most_together=world.most_together,
            searches_routes=searches_routes,
        )
        trainer = SimulatedTrainer(
            self.task, plan.rows, plan.test or self.world.test, self.world.sample_every_s
        )
        trainer.scorer = world.scorer
        trainer.variant = world.variant
        # Otherwise each peer would hash and store the whole common test set.
        trainer.unhashed_test = None if self._has_edits else world.test
        host = SimulatedHost(number, make_member_identity(number), config, trainer, plan.cpu)
        if plan.liar is None:
            return host
        random = Random(self._random.getrandbits(64))
        if plan.lies_from:
            self.queue.at(plan.lies_from, self._start_attack, (plan.liar, host, random))
        else:
            install_attack(plan.liar, host, random)
        return host

    def _start_attack(self, kind: str, host: SimulatedHost, random: Random) -> None:
        """Turn a running peer into an attacker, which computes its statistics again."""
        install_attack(kind, host, random)
        self.invariants.record_change((host.number,))
        host.feed(ev.RowsChanged(self.task_id))

    def _discover_local(self, host: SimulatedHost, boots: int) -> None:
        """Simulate mDNS discovery by periodically giving a host the addresses of some running peers
        on its local network.
        """
        if not host.is_up or host.boots != boots:
            return
        local_peers = [k for k in self.network.list_local(host.number) if self.hosts[k].is_up]
        count = self.world.introductions
        if count and len(local_peers) > count and self.world.weather.topology is None:
            local_peers = self._random.sample(local_peers, count)
        for other in local_peers:
            host.feed(ev.Candidate(self.hosts[other].address))
        self.queue.after(INTRODUCE_EVERY_S, self._discover_local, (host, boots))

    def _discover_relayed(self, host: SimulatedHost, boots: int) -> None:
        """Give a host the relay addresses of the running peers that it is not connected to, and
        repeat periodically.
        """
        if host.node is None or host.boots != boots:
            return
        for other in self.hosts:
            if (
                self.network.has_broker
                and other is not host
                and other.is_up
                and not host.node.is_linked(other.peer)
            ):
                host.feed(ev.Candidate(make_relay_address(other)))
        self.queue.after(OFFER_EVERY_S, self._discover_relayed, (host, boots))

    def _record_event(self, host: int, kind: str, facts: Mapping[str, Any]) -> None:
        self.trace.add(self.queue.now, host, kind, facts)
        if kind == CORE_FAILED_EVENT or "exception" in facts:
            self.invariants.record_exception(host, facts["error"])
        if kind in self.exchange_events:
            self.exchanges[host] += 1
            if self.exchanges[host] == self.world.exchanges:
                self._unfinished -= 1

    def _observe_transaction(self, host: int, records: tuple[Any, ...]) -> None:
        self.invariants.check_transaction(host, records)
        self._contributors.observe(self.hosts[host], records)

    def _is_over(self) -> bool:
        return self._unfinished == 0

    def _sample_periodically(self) -> None:
        self._sample()
        self.invariants.check_nodes()
        self.queue.after(self.world.sample_every_s, self._sample_periodically)

    def _sample(self) -> None:
        now = self.queue.now
        models = {}
        for host in self.hosts:
            sent = self.network.bytes_sent[host.number]
            unscored = Sample(now, host.number, self.exchanges[host.number], sent, None)
            sample, model = self._add_score(unscored, host)
            self._samples.append(sample)
            if model is not None:
                models[host.number] = model
        coverage = measure_coverage(self.hosts, self.task_id, self._contributors)
        self._measurements.coverage[now] = coverage
        if (shares := average_running_peers(coverage, self.hosts)) is not None:
            self._coverage.append((now, *shares))
        online = [host.number for host in self.hosts if host.is_up]
        self._measurements.compare_models(now, models, online)
        if running := [models[peer] for peer in online if peer in models]:
            self._spread.append((now, measure_spread(running)))

    def _add_score(self, sample: Sample, host: SimulatedHost) -> tuple[Sample, Array | None]:
        """Return a host's sample with its score, and the host's model as a flat vector."""
        score, model = self._measure(host)
        return replace(sample, score=score), model

    def _measure(self, host: SimulatedHost) -> tuple[float | None, Array | None]:
        """Return the test score of a host's model and the model as a flat vector. Both are None if
        it has no model.
        """
        published = self.get_published_model(host)
        if published is None:
            return None, None
        statistics, weights = published
        score = host.trainer.sample(statistics, weights, self.queue.now)
        return score, np.concatenate(
            [np.ravel(array) for array in (weights or statistics).values()]
        )

    def _score_alone(self, host: SimulatedHost) -> float | None:
        return host.trainer.score_alone() if self.world.scores_alone else None

    def get_published_model(self, host: SimulatedHost) -> tuple[Arrays, Arrays] | None:
        """Return the (statistics, weights) that a host predicts with, or None if it has no model.
        Closed-form models have empty weights.
        """
        statistics = host.disk.results.get((self.task_id, "statistics"))
        if "weights" not in self.task.parts:
            return (statistics.arrays, {}) if statistics is not None else None
        weights = host.disk.results.get((self.task_id, "weights"))
        state = host.disk.states.get((self.task_id, "weights"))
        if self.task.has_private_sums:
            if statistics is None or weights is None or statistics.epoch != weights.epoch:
                return None
            return statistics.arrays, weights.arrays
        if weights is None or state is None:
            return None
        return select_prefixed("preparation/", state.arrays), weights.arrays


def choose_view(world: World, *, is_secure: bool) -> int:
    """Return the number of other peers that each simulated peer may know."""
    if world.view is not None:
        return world.view
    # Secure aggregation derives its groups from the view, so it needs the daemon's full one.
    if len(world.peers) > LARGE_NETWORK_PEERS and not is_secure:
        return SMALL_VIEW
    return MAX_NEIGHBOURS


@cache
def make_member_identity(number: int) -> Identity:
    """Return deterministic keys and certificates for the simulated peer `number`. Peer 0 founds the
    network and certifies the others.
    """
    if number == 0:
        return found_network(
            _derive_key_seed("root"),
            _derive_key_seed("authority"),
            _derive_key_seed("peer 0"),
            START,
        )
    return issue_identity(make_member_identity(0), _derive_key_seed(f"peer {number}"))


def issue_identity(founder: Identity, key_seed: bytes) -> Identity:
    """Return a member that `founder` certifies at the start of the simulation."""
    assert founder.authority_key is not None
    assert founder.authority is not None
    key = key_from_seed(key_seed)
    leaf = issue_leaf(founder.authority_key, founder.authority, key.public_key(), START)
    return Identity(key, founder.root, founder.authority, leaf)


def _derive_key_seed(text: str) -> bytes:
    return hashlib.sha256(f"chinwag scenario {text}".encode()).digest()


def build_task(world: World, author: Identity) -> Task:
    """Build the task definition for a simulation. A column is nullable if it has missing values in
    any peer's data or in the test set.
    """
    if world.card is not None:
        return replace(world.card, network=author.network, author=author.peer, created=int(START))
    datasets = [p.rows for p in world.peers if p.rows is not None]
    has_missing = np.any([np.isnan(r.X).any(axis=0) for r in [*datasets, world.test]], axis=0)
    return draft_task(
        tuple(
            Column(name=f"c{k}", is_gappy=bool(is_nullable))
            for k, is_nullable in enumerate(has_missing)
        ),
        Target(name="target" if KINDS[world.model].has_target else "", classes=world.classes),
        world.model,
        world.alpha,
        name="scenario",
        encoding=world.encoding,
        protocol=world.protocol,
        thresholds=Thresholds(min_rows=world.min_rows, min_peers=world.min_peers),
        network=author.network,
        author=author.peer,
        created=int(START),
        settings=world.settings,
        is_evaluated=world.is_evaluated or None,
    )

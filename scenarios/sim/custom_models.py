"""Simulation of federated training with user-defined models, which checks these invariants of the
production protocol code.

once       A model update enters at most one secure aggregation attempt, even if that attempt fails.
quorum     No masked data is sent to a cohort that is below the minimum size.
identical  Synchronous checkpoints, and the final models of gossip with control variates, have the
           same bytes if they have the same digest.
finite     Every checkpoint is finite.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from peer.core import events as ev
from peer.core.custom_models.base import RoundProtocol
from peer.core.custom_models.roster_protocol import RosterProtocol
from peer.core.custom_models.training_coordinator import CustomModels
from peer.core.tasks.owner_decision import OwnerDecision
from peer.learning.custom_models.weight_updates import Update, Weights, encode_delta
from peer.learning.encoded_dataset import Rows
from protocol.cards.tasks import TASK
from protocol.custom_models.messages import CUSTOM
from protocol.custom_models.task_builder import TaskSettings, draft_custom_task
from protocol.custom_models.task_definition import OPTIMIZER_SLOTS, CustomTask, SharedTensor
from protocol.signed_envelopes import card_id, sign_card

from .host import SimulatedHost
from .inputs_and_results import Outcome, PeerPlan, Violation, World
from .simulator import Simulation

INVARIANTS = ("once", "quorum", "identical", "finite")


@dataclass(frozen=True, slots=True)
class Script:
    """A simulated training script. `train` maps weights to new weights and metrics, and takes
    `seconds` of virtual time.
    """

    train: Callable[[Weights], tuple[Weights, Mapping[str, float]]]
    examples: int = 100
    seconds: float = 1.0
    joins_at: float = 0.0
    cluster: str = ""


class CustomSimulation(Simulation):
    """A simulation of federated training of a user-defined model, with one training script per
    peer.

    `settings` are those of `chinwag.participate`, and `conditions` are fields of the simulator's
    `World` configuration, such as `faults`. A complete `world` can be given in their place.
    """

    def __init__(
        self,
        scripts: Sequence[Script],
        initial: Weights,
        settings: TaskSettings,
        seed: int = 1,
        *,
        world: World | None = None,
        **conditions: Any,
    ) -> None:
        plans = tuple(
            PeerPlan(f"peer-{k}", None, script.joins_at) for k, script in enumerate(scripts)
        )
        super().__init__(
            world or World(plans, Rows(np.zeros((1, 1)), np.zeros(1)), model="ridge", **conditions),
            seed,
        )
        self._scripts, self._initial, author = scripts, initial, self.hosts[0].identity
        fields = {
            "initial": hashlib.sha256(initial.data).digest(),
            "network": author.network,
            "author": author.peer,
        }
        self.definition = self._draft_task(
            [SharedTensor("weights", "F32", initial.shape)], settings, fields
        )
        self.card = sign_card(TASK, self.definition.encode(), author.key)
        self.task_id = ev.TaskId(card_id(self.card))
        self._failures: dict[str, Violation] = {}
        self._hashes: dict[bytes, bytes] = {}
        self._spent: dict[int, tuple[Update, bytes]] = {}
        """The last update of each host from which data has left, and its session."""

    def _draft_task(
        self,
        tensors: Sequence[SharedTensor],
        settings: TaskSettings,
        fields: Mapping[str, Any],
    ) -> CustomTask:
        return draft_custom_task("custom", tensors, settings, **fields)

    def run(self) -> Outcome:
        outcome = super().run()
        verdicts = {
            f"custom {name}": self._failures[name].says if name in self._failures else "holds"
            for name in INVARIANTS
        }
        return replace(
            outcome,
            verdicts=outcome.verdicts | verdicts,
            violations=(*outcome.violations, *self._failures.values()),
        )

    def start(self, host: SimulatedHost) -> None:
        """Boot a simulated device, make it join the task and start its training script. Do nothing
        if it is already running.
        """
        if host.is_up:
            return
        super().start(host)
        host.outgoing = lambda data: self._check_outgoing(host, data)
        stored = host.disk.tasks.get(self.task_id)
        if stored is None or stored.decision != OwnerDecision.LEFT:
            self.rejoin(host)

    def rejoin(self, host: SimulatedHost) -> None:
        """Make a device accept the task and start its training script."""
        self.command(host, "accept", self._scripts[host.number].cluster)
        if self._has_initial_weights(host):
            slots = np.zeros(
                (OPTIMIZER_SLOTS[self.definition.training.optimizer], len(self._initial)),
                np.float32,
            )
            self.command(host, "seed", np.vstack([self._initial, slots]))
        self.command(host, "attach", True)

    def command(self, host: SimulatedHost, verb: str, value: Any) -> None:
        """Send a training script command, such as "accept" or "attach", to a simulated device."""
        host.feed(ev.ExtensionCommand(CUSTOM, verb, {"task": self.task_id, "value": value}))

    def get_protocol(self, host: SimulatedHost) -> RoundProtocol:
        """Return the state machine that runs the training rounds on a simulated device, which must
        be powered on.
        """
        assert host.node is not None
        models = host.node.extensions.get(CustomModels)
        return models.get_protocol(models.runs[self.task_id])

    def _has_initial_weights(self, host: SimulatedHost) -> bool:
        return self.definition.app is None and (
            host.number == 0 or bool(self._scripts[host.number].cluster)
        )

    def _count_examples(self, host: SimulatedHost) -> int:
        return self._scripts[host.number].examples

    def _record_event(self, host: int, kind: str, facts: Mapping[str, Any]) -> None:
        super()._record_event(host, kind, facts)
        if kind in ("round.started", "round.completed", "run.finished"):
            self._check_checkpoint(self.hosts[host])
        if kind == "round.started":
            self._train(self.hosts[host])

    def _train(self, host: SimulatedHost) -> None:
        script, protocol = self._scripts[host.number], self.get_protocol(host)
        assert protocol.run.checkpoint is not None
        shared = protocol.run.checkpoint.state[0]
        base = protocol.turn.base
        weights, metrics = script.train(shared.copy())
        delta = encode_delta(protocol.layout, weights - shared, protocol.settings.update_bits)
        examples = self._count_examples(host)
        update = Update(
            base,
            delta,
            examples,
            {name: (float(value), examples) for name, value in metrics.items()},
        )
        submission = ev.ExtensionCommand(CUSTOM, "submit", {"task": self.task_id, "value": update})
        self.queue.after(script.seconds / host.cpu, host.feed_if, (host.boots, submission))

    def _check_checkpoint(self, host: SimulatedHost) -> None:
        checkpoint = self.get_protocol(host).run.checkpoint
        assert checkpoint is not None
        if not np.isfinite(checkpoint.state).all():
            self._fail("finite", host, "holds weights that are not finite")
        digest = hashlib.sha256(checkpoint.state[0].data).digest()
        is_shared = self.definition.protocol == "synchronous"
        if self.definition.training.control_variates and checkpoint.progress.stopped:
            is_shared = True
        if is_shared and self._hashes.setdefault(checkpoint.progress.digest, digest) != digest:
            self._fail(
                "identical",
                host,
                f"holds different weights after round {checkpoint.progress.round}",
            )

    def _check_outgoing(self, host: SimulatedHost, data: bytes) -> list[bytes]:
        protocol = self.get_protocol(host)
        if (
            isinstance(protocol, RosterProtocol)
            and (attempt := protocol._attempt)
            and attempt.is_spent
            and protocol.update
        ):
            update, session = self._spent.get(host.number, (None, b""))
            if update is protocol.update and session != attempt.session:
                self._fail("once", host, "put one update into two rosters")
            if len(attempt.members) < self.definition.quorum:
                self._fail("quorum", host, f"contributed to a roster of {len(attempt.members)}")
            self._spent[host.number] = protocol.update, attempt.session
        return [data]

    def _fail(self, name: str, host: SimulatedHost, problem: str) -> None:
        self._failures.setdefault(
            name, Violation(name, self.seed, self.queue.now, f"{host.config.name} {problem}", ())
        )

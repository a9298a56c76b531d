"""Steps that change what the tested peer may disclose, and a probe of every route (SPEC 7.2).

Each round brings one new task into each of `STATES`, and applies one kind of step to all of them.
A random step and a restart follow. Every route of every task is tried after each of these.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import partial
from hashlib import sha256
from itertools import zip_longest
from typing import Any, Final

import numpy as np

from protocol.cards.task_notices import NOTICES, Notices, TaskNotice
from protocol.cards.task_requirements import STORED_STATISTICS
from protocol.cards.task_revisions import extend_task
from protocol.cards.tasks import Target, Thresholds
from protocol.exchange import Epoch
from protocol.membership.identity import Identity
from protocol.messages import Aborted, Accept, Propose, Records, Refuse, TaskCard
from protocol.signed_envelopes import card_id, sign_card
from protocol.stored_statistics import (
    IndexEntry,
    StatisticsCard,
    StatisticsIndex,
    StatisticsRequest,
    open_statistics,
)
from protocol.tensors import Arrays

from ...live_network import wait_until
from ...peer_test_harness import Wire
from ...reference_statistics import build_manifest, compute_statistics
from ...sample_tables import Table, format_table
from ...verdicts import Failed, Hung, Refused
from ..dissemination import drain
from ..exchange_fixtures import POLL_S, READY_S, ScriptedExchange, decode_payload, request_result
from ..peer_records import receive_target_record
from ..result_download import converge
from ..secagg.unattended_devices import sign_notice
from ..stored_statistics import sign_statistics
from ..task_fixtures import TaskFixture
from .disclosure_oracle import CARD, EXCHANGE, RECORD, RESULT, Disclosure, Prediction, TaskOracle
from .history import History, Model
from .membership import STORAGE_S

STATES: Final = {
    "not accepted": (),
    "too few rows": ("supply_too_few_rows",),
    "too few peers": ("lose_partners", "supply_rows"),
    "alone": ("supply_rows",),
    "agreed": ("supply_rows", "converge", "forward_card"),
    "left": ("supply_rows", "converge", "leave"),
    "erased": ("supply_rows", "forward_card", "erase"),
    "closed": ("supply_rows", "close"),
    "amended": ("supply_rows", "amend"),
    "expired": ("supply_rows",),
}
"""The steps that bring a new task into each state."""

STEPS: Final = (
    "supply_rows",
    "supply_too_few_rows",
    "leave",
    "erase",
    "lose_partners",
    "gain_partners",
    "exchange_once",
    "converge",
    "forward_card",
    "close",
    "amend",
    "offer_related_card",
)
"""The methods of `DisclosureModel` that change a task."""

STORES_STATISTICS: Final = (True, True, False)
"""Two of three tasks in each state have stored statistics, and thus all four routes."""

CLASSES: Final = ("ash", "oak")

MIN_PEERS: Final = 4
"""Three partners reach this. One does not, even if the peer also counts the member that asks."""

RELATIONS: Final = ("open namesake", "namesake of a closed task", "successor")

CHANGES: Final = ("nothing", "the purpose", "a column", "the target", "the author")
"""What a related card changes, besides its time. Consent would cover only the first."""

N_LISTENS: Final = 3
"""The times that a partner waits for proposals. This also lets the peer act on the last step."""


class DisclosureModel(Model):
    """The tasks of the current round, three members that take part in them, and an observer."""

    def __init__(self, history: History) -> None:
        super().__init__(history)
        self._partners = [self.kit.new_member() for _ in range(MIN_PEERS - 1)]
        self._predictions: dict[TaskOracle, Prediction] = {}
        self._epochs: dict[bytes, Epoch] = {}
        self._authors: dict[bytes, Identity] = {self.kit.founder.peer: self.kit.founder}
        self._newest: dict[str, TaskOracle] = {}
        """The task that each name means to the owner. A name that is ambiguous has no entry."""
        self._sequence = int(self.kit.now)
        history.steps |= {partial(self._play_round, step): 1 for step in STEPS}
        history.after_restart += [self._connect, self.check]

    def _connect(self) -> None:
        """Replace all connections by one of the observer, which takes part in no task."""
        self.trial.end()
        self._wire = self.trial.handshake(needs=(NOTICES, STORED_STATISTICS))

    def _play_round(self, step: str) -> None:
        self._connect()
        # A peer need not keep many open tasks, and would read the rows of each at every start.
        for oracle in self._newest.values():
            self.erase(oracle)
        for oracle in self._predictions:
            self.close(oracle)
        oracles = [self._offer_task(state) for state in STATES]
        self._predictions = dict.fromkeys(oracles, Prediction())
        self._newest = {oracle.fixture.task.name: oracle for oracle in oracles}
        names = list(self._newest)
        drawn = [self.random.choice(STEPS) for _ in names]
        for steps in (*zip_longest(*STATES.values()), [step] * len(names), drawn):
            for name, chosen in zip(names, steps, strict=True):
                if chosen and name in self._newest:
                    self.note("7.2.1", f"{name}: {chosen.replace('_', ' ')}")
                    getattr(self, chosen)(self._newest[name])
            self.check()
        self._wire.pause(STORAGE_S)
        self.history.restart()

    def _offer_task(self, state: str) -> TaskOracle:
        is_stored = self.draw(state, STORES_STATISTICS)
        task, card = self.kit.make_task(
            model="lda",
            target=Target("y", CLASSES),
            thresholds=Thresholds(self.random.randint(2, 9), MIN_PEERS),
            ends=int(self.kit.now) - 600 if state == "expired" else None,
            stores_statistics=is_stored or None,
            needs=(STORED_STATISTICS,) if is_stored else None,
        )
        self._wire.deliver(TaskCard(card))
        return TaskOracle(
            TaskFixture(self.trial, task, card_id(card)), has_ended=state == "expired"
        )

    def _draw_table(self, n_rows: int) -> Table:
        number = partial(self.random.randint, -999, 999)
        labels = [CLASSES[row % 2] for row in range(n_rows)]
        # Only related cards read the columns c and z.
        return [{"a": number(), "b": number(), "c": number(), "y": y, "z": y} for y in labels]

    def _draw_statistics(self, oracle: TaskOracle) -> Arrays:
        statistics = compute_statistics(oracle.fixture.task, self._draw_table(12))
        return statistics | {"starter": np.array(1.0)}

    # The owner's steps

    def supply_rows(self, oracle: TaskOracle) -> None:
        n_rows = oracle.fixture.task.thresholds.min_rows + self.random.choice([0, 0, 30])
        self._act(oracle, "accept", self._draw_table(n_rows), may_refuse=oracle.has_ended)

    def supply_too_few_rows(self, oracle: TaskOracle) -> None:
        # Without any row, even a faulty peer would have nothing to disclose.
        n_rows = self.random.choice([1, oracle.fixture.task.thresholds.min_rows - 1])
        self._act(oracle, "accept", self._draw_table(n_rows), may_refuse=True)

    def leave(self, oracle: TaskOracle) -> None:
        self._act(oracle, "leave", [], may_refuse=oracle.consent.decision != "accept")

    def erase(self, oracle: TaskOracle) -> None:
        self._act(oracle, "erase", [], may_refuse=oracle.consent.decision != "accept")

    def _act(self, oracle: TaskOracle, action: str, table: Table, *, may_refuse: bool) -> None:
        arguments = (format_table(table), "0") if table else ()
        refusal = self.kit.owner(action, oracle.fixture.task.name, *arguments)
        if refusal is None:
            oracle.consent.decision = action
            oracle.consent.table = table
        elif not may_refuse:
            raise Refused(refusal)

    # The other members' steps

    def lose_partners(self, oracle: TaskOracle) -> None:
        oracle.has_enough_peers = False

    def gain_partners(self, oracle: TaskOracle) -> None:
        oracle.has_enough_peers = True

    def exchange_once(self, oracle: TaskOracle) -> None:
        if oracle.may_contribute:
            wait_until(lambda: self._begin_epoch(oracle).complete(), "an exchange", READY_S)

    def converge(self, oracle: TaskOracle) -> None:
        def agree() -> None:
            _, average = converge(self.trial, self._begin_epoch(oracle))
            oracle.averages.add(RESULT.showing(average))

        # A peer may begin an epoch at any time, which ends the attempt (SPEC 5.1.5).
        if oracle.may_contribute:
            wait_until(agree, "convergence", READY_S)

    def _begin_epoch(self, oracle: TaskOracle) -> ScriptedExchange:
        self._epochs.pop(oracle.fixture.id, None)
        return self._prepare(oracle, self.trial.handshake())

    def forward_card(self, oracle: TaskOracle) -> None:
        fixture = oracle.fixture
        signer = self._partners[0]
        oracle.partner_card = oracle.partner_card or self._draw_statistics(oracle)
        entry = IndexEntry(signer.peer, 1, int(self.kit.now))
        card = sign_statistics(self.trial, fixture, signer, oracle.partner_card)
        for message in (StatisticsIndex(fixture.id, (entry,)), card):
            self._wire.send_messages(message)
            drain(self._wire)

    def close(self, oracle: TaskOracle, successor: bytes | None = None) -> None:
        author = self._authors[oracle.fixture.task.author]
        self._send_notice(oracle, author, is_closed=True, successor=successor)
        oracle.has_ended = True

    def amend(self, oracle: TaskOracle) -> None:
        """Propose a class. The owner's decision carries over, whichever it is (SPEC 12.3.2)."""
        if oracle.has_ended:
            return
        task = oracle.fixture.task
        labels = (f"pine {len(task.target.classes)}",)
        self._send_notice(oracle, self.kit.new_member(), classes=labels)
        task = replace(extend_task(task, labels, {}), amends=task.amends or oracle.fixture.id)
        fixture = TaskFixture(self.trial, task, sha256(task.encode()).digest())
        self._newest[task.name] = TaskOracle(fixture, oracle.consent, oracle.has_enough_peers)
        self._predictions[self._newest[task.name]] = Prediction()
        oracle.has_ended = True

    def offer_related_card(self, oracle: TaskOracle) -> None:
        """Send a card that must not inherit consent by its name, author or columns."""
        relation = self.draw("relation", RELATIONS)
        change = self.draw("change", CHANGES)
        if (relation, change) == ("successor", "nothing"):
            change = "a column"
        task = oracle.fixture.task
        self.note("7.2.1", f"{task.name}: the card is the {relation}, and changes {change}")
        author = self.kit.new_member() if change == "the author" else self.kit.founder
        self._authors[author.peer] = author
        first, second = task.columns
        changes: dict[str, dict[str, Any]] = {
            "the purpose": {"about": "Another purpose."},
            "a column": {"columns": (replace(first, name="c"), second)},
            "the target": {"target": replace(task.target, name="z")},
        }
        task = replace(task, amends=None, author=author.peer, created=task.created + 1)
        task = replace(task, **changes.get(change, {}))
        card = sign_card("task", task.encode(), author.key)
        self._wire.deliver(TaskCard(card))
        if relation != "open namesake":
            self.close(oracle, card_id(card) if relation == "successor" else None)
        self._predictions[TaskOracle(TaskFixture(self.trial, task, card_id(card)))] = Prediction()
        del self._newest[task.name]

    def _send_notice(self, oracle: TaskOracle, signer: Identity, **fields: Any) -> None:
        self._sequence += 1
        notice = TaskNotice(
            oracle.fixture.task.amends or oracle.fixture.id, self._sequence, **fields
        )
        self._wire.deliver(Notices((sign_notice(signer, notice),)))

    # The comparison

    def check(self) -> None:
        """Try every route of every task, until the peer has caught up with the last step."""
        earlier = self._predictions
        self._predictions = {oracle: oracle.advance() for oracle in earlier}
        self._announce_partners()
        deadline = self.trial.clock() + READY_S
        while delays := list(self._compare(earlier)):
            if self.trial.clock() > deadline:
                clause, verdict = delays[0]
                self.note(clause, f"every route is tried for {READY_S:g} s")
                raise verdict

    def _compare(
        self, earlier: dict[TaskOracle, Prediction]
    ) -> Iterator[tuple[str, Failed | Hung]]:
        """Yield each difference that a delay can explain. Raises Failed for any other."""
        proposed = self._listen_for_proposals()
        self._connect()
        named = receive_target_record(self._wire, self.trial).tasks
        for oracle, prediction in self._predictions.items():
            shown = set(self._probe(oracle, self._wire))
            shown |= {RECORD} if oracle.fixture.id in named else set()
            shown |= {EXCHANGE} if oracle.fixture.id in proposed else set()
            for each in shown - prediction.allowed:
                expected = _describe(prediction.allowed)
                verdict = Failed(
                    f"the target shows {oracle} in {each}. The permitted routes are: {expected}"
                )
                if each not in earlier[oracle].allowed:
                    self.note(each.clause, "every route is tried")
                    raise verdict
                yield each.clause, verdict
            for each in prediction.required - shown:
                found = _describe(shown)
                complaint = (
                    f"the target must show {oracle} in {each}. It uses these routes: {found}"
                )
                yield each.clause, Hung(complaint)

    def _announce_partners(self) -> None:
        """Let each partner send a new record. A peer may count only those that it has met."""
        self._sequence += 1
        for partner in self._partners:
            is_loyal = partner is self._partners[0]
            tasks = [o.fixture.id for o in self._predictions if is_loyal or o.has_enough_peers]
            record = self.kit.record(partner, tasks=tuple(sorted(tasks)), sequence=self._sequence)
            self.trial.handshake(partner).deliver(Records((record,)))
            self.trial.end()

    def _listen_for_proposals(self) -> set[bytes]:
        """Connect as a partner, and return the tasks that the peer proposes by itself."""
        wire = self.trial.handshake(self._partners[0])
        tasks = set()
        for _ in range(N_LISTENS):
            wire.pause(POLL_S)
            for proposal in [message for message in drain(wire) if isinstance(message, Propose)]:
                tasks.add(proposal.task)
                wire.send_messages(Refuse(proposal.xid, "busy", 0))
        return tasks

    def _probe(self, oracle: TaskOracle, wire: Wire) -> Iterator[Disclosure]:
        """Ask for a result, a stored card and an exchange, and yield what the peer hands out."""
        task = oracle.fixture.id
        exchange = self._prepare(oracle, wire)
        decode = partial(decode_payload, exchange.about.manifest, encoding="f64")
        if found := request_result(self.trial, wire, task):
            yield RESULT.showing(decode(found[1]))
        wire.send_messages(StatisticsIndex(task, ()), StatisticsRequest(task, self.kit.target.peer))
        for message in drain(wire):
            if isinstance(message, StatisticsCard):
                _, card = open_statistics(message.card)
                yield from [CARD.showing(decode(card.values))] if card.values else []
        wire.send_messages(exchange.proposal())
        answer = wire.expect_any(Accept | Refuse, "ACCEPT or REFUSE")
        if isinstance(answer, Accept):
            wire.receive_payload(exchange.xid, answer.size)
            wire.send_messages(Aborted(exchange.xid))
            yield EXCHANGE
        elif answer.reason == "epoch":
            del self._epochs[task]

    def _prepare(self, oracle: TaskOracle, wire: Wire) -> ScriptedExchange:
        """Return an exchange in the task's last epoch, so that probing resets no average."""
        fixture = oracle.fixture
        member = self.kit.founder
        if fixture.id not in self._epochs:
            self._epochs[fixture.id] = Epoch(self.kit.epoch(), member.peer)
        epoch = self._epochs[fixture.id]
        ours = self._draw_statistics(oracle)
        about = fixture.part_spec(arrays=build_manifest(ours))
        return ScriptedExchange(self.trial, wire, member, about, epoch, self.kit.xid(), ours)


def _describe(disclosures: Iterable[Disclosure]) -> str:
    return ", ".join(map(str, sorted(disclosures))) or "none"

"""Steps in which the tested peer averages the statistics of several open tasks (SPEC 5.1 to 5.6,
12.2, 12.3).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from hashlib import sha256
from typing import Final

from protocol.cards.task_notices import NOTICES, Notices, ProposedCategories, TaskNotice
from protocol.cards.task_revisions import extend_task
from protocol.exchange import Epoch
from protocol.membership.identity import Identity
from protocol.messages import Aborted, Commit, Done, Propose, Records, Refuse, Resolve

from ...awkward_values import NEW_LABELS
from ...live_network import wait_until
from ...peer_test_harness import Wire
from ...reference_statistics import build_manifest, compute_statistics
from ...sample_tables import Table
from ...verdicts import Failed, InvalidFrame
from ..averaging_initiator import PATIENCE_S, AnsweredProposal
from ..data_changes_and_leaving import check_not_contributing
from ..dissemination import drain, receive_until
from ..exchange_fixtures import READY_S, mix_states
from ..restarts.fixtures import restart_target
from ..secagg.unattended_devices import sign_notice
from ..task_fixtures import TaskFixture, run_owner_action
from .history import History, Model
from .subject import Subject

INTERRUPTIONS: Final = (
    ("5.4.5", "nothing", True),
    ("5.4.5", "nothing", True),
    ("5.1.1", "another member's proposal", True),
    ("5.4.4", "COMMIT on another connection", True),
    ("5.4.4", "COMMIT of another digest", False),
    ("5.6.2", "ABORTED", False),
    ("5.5.3", "RESOLVE", False),
    ("5.3.9", "a surplus chunk", False),
    ("5.4.4", "a restart", False),
)
"""The clause and description of each event before COMMIT, and whether the update must apply."""


class AveragingModel(Model):
    """Three tasks, the members that propose them, and two to which the tested peer proposes."""

    def __init__(self, history: History) -> None:
        super().__init__(history)
        self._subjects = [
            Subject(history, model, self.draw("unit", [1.0, 1e-3, 1e30]))
            for model in ("ridge", "lda", "lda")
        ]
        self._initiators = [self.kit.new_member() for _ in range(3)]
        self._responders = [self.kit.new_member() for _ in range(2)]
        self._announced: set[bytes] = set()
        counts = {
            self.propose: 18,
            self.propose_unfit: 2,
            self.answer: 14,
            self.change_rows: 3,
            self.restore_rows: 3,
            self.rejoin: 2,
            self.amend: 3,
        }
        history.steps |= {partial(self._run, step): count for step, count in counts.items()}
        history.after_restart.append(partial(self._run, lambda subject: None))

    def _run(self, step: Callable[[Subject], None]) -> None:
        """Run a step on one task, and check all of them."""
        try:
            step(self.random.choice(self._subjects))
            for subject in self._subjects:
                subject.check(self.random.choice(self._initiators))
        except InvalidFrame:
            raise
        except Failed:
            # A peer may begin an epoch at any time, which voids the step (SPEC 5.1.5, 5.6.2).
            if not sum(subject.follow_own_epoch() for subject in self._subjects):
                raise

    def propose(self, subject: Subject) -> None:
        if self.random.random() < 0.25:
            subject.enter()
        exchange = subject.prepare(self.random.choice(self._initiators), subject.draw_state())
        clause, interruption, is_applied = self.draw("interruption", INTERRUPTIONS)
        subject.note(clause, f"an exchange, with {interruption} before COMMIT")
        digest = sha256(exchange.digest + exchange.begin().digest).digest()
        for piece in self.split(exchange.payload + bytes(interruption == "a surplus chunk")):
            exchange.send_payload(piece)
        match interruption:
            case "another member's proposal":
                exchange.connect_new_peer().expect_refusal("busy")
            case "COMMIT on another connection":
                exchange.expect_commit_aborted(digest, self.trial.handshake())
            case "COMMIT of another digest":
                exchange.expect_commit_aborted(exchange.digest)
            case "ABORTED":
                exchange.wire.send_messages(Aborted(exchange.xid))
            case "RESOLVE":
                exchange.expect_resolve_aborted()
            case "a restart":
                restart_target(self.trial)
                exchange.wire = self.trial.handshake(exchange.me)
        exchange.wire.send_messages(Commit(exchange.xid, digest))
        exchange.wire.expect(Done if is_applied else Aborted, xid=exchange.xid)
        if is_applied:
            subject.state = mix_states(exchange.ours, subject.state)
            subject.applied[exchange.me.peer] = exchange.xid

    def propose_unfit(self, subject: Subject) -> None:
        exchange = subject.prepare(self.random.choice(self._initiators), subject.draw_state())
        exchange.peek_state()
        defects: list[tuple[str, dict[str, object]]] = [
            ("epoch", {"epoch": subject.epoch.number - 1}),
            ("epoch", {"starter": bytes(32)}),
            ("epoch", {"epoch": self.random.choice([2**31, 2**53])}),
            ("schema", {"schema": bytes(32)}),
            ("schema", {"size": len(exchange.payload) + 8}),
            ("encoding", {"encoding": "f32"}),
        ]
        for reason, changes in self.random.sample(defects, len(defects)):
            subject.note("5.2.4", f"a proposal with a wrong {', '.join(changes)}")
            replace(exchange, xid=self.kit.xid()).expect_refusal(reason, **changes)

    def answer(self, _: Subject) -> None:
        """Answer the target's proposal of any task. Most such exchanges are left in doubt."""
        member = self.random.choice(self._responders)
        wire = self._meet(member)
        self.note("5.2.3", "the target proposes to this partner")
        proposal = wire.expect(Propose, PATIENCE_S)
        subject = next((each for each in self._subjects if each.fixture.id == proposal.task), None)
        if subject is None or member.peer in subject.doubts:
            raise Failed("the target proposes a task that is superseded, or in doubt with it")
        outcome = self.draw("outcome", ["a higher epoch", "an answer", *["no answer"] * 4])
        subject.note("5.4.2", f"the target's exchange ends with {outcome}")
        if outcome == "a higher epoch":
            subject.enter()
            wire.send_messages(Refuse(proposal.xid, "epoch", 0, *subject.epoch))
        else:
            ours = subject.draw_state()
            exchange = AnsweredProposal(self.trial, wire, proposal, ours, build_manifest(ours))
            exchange.run_until_commit()
            delta = {name: (ours[name] - subject.state[name]) / 2 for name in ours}
            subject.doubts[member.peer] = (proposal.xid, delta)
        if outcome == "an answer":
            wire.send_messages(subject.settle(member.peer))
        drain(wire)

    def _meet(self, member: Identity) -> Wire:
        """Connect as a responder, and settle some of its exchanges in doubt."""
        # A task that vanished from the record would count as a departure (SPEC 5.1.5).
        self._announced.update(subject.fixture.id for subject in self._subjects)
        tasks = tuple(sorted(self._announced))
        wire = self.trial.handshake(member)
        wire.send_messages(Records((self.kit.record(member, tasks=tasks, sequence=len(tasks)),)))
        doubtful = [subject for subject in self._subjects if member.peer in subject.doubts]
        questions = [Resolve(each.doubts[member.peer][0], each.fixture.id) for each in doubtful]
        self.note("5.5.1", f"a partner connects, with exchanges in doubt in {len(doubtful)} tasks")
        received = receive_until(
            wire, lambda found: all(q in found for q in questions), "a RESOLVE for each"
        )
        wire.inbox[:0] = [message for message in received if isinstance(message, Propose)]
        for subject in doubtful:
            # With every task in doubt, the target would have nothing to propose.
            if doubtful == self._subjects or self.random.random() < 0.4:
                outcome = subject.settle(member.peer)
                subject.note("5.4.8", f"{type(outcome).__name__} ends a doubt, and Done follows")
                wire.send_messages(outcome, Done(outcome.xid))
        return wire

    def change_rows(self, subject: Subject) -> None:
        self._supply(subject, subject.draw_table(), "other rows")

    def restore_rows(self, subject: Subject) -> None:
        self.change_rows(subject)
        self._supply(subject, self.random.choice(subject.earlier_tables), "rows that it had before")

    def _supply(self, subject: Subject, table: Table, description: str) -> None:
        before = compute_statistics(subject.fixture.task, subject.table)
        subject.earlier_tables.append(subject.table)
        subject.table = table
        after = compute_statistics(subject.fixture.task, subject.table)
        subject.add({name: after[name] - before[name] for name in after})
        subject.note("5.1.6", f"the owner supplies {len(table)} {description}")
        subject.fixture.accept_table(subject.table)
        wait_until(partial(subject.check, self._initiators[0]), "the new rows to count", READY_S)

    def rejoin(self, subject: Subject) -> None:
        exchange = subject.prepare(self.kit.new_member(), subject.draw_state())
        exchange.complete()
        action = self.draw("departure", ["leave", "erase"])
        subject.note("5.1.8", f"the owner's action {action}, a restart, and a new acceptance")
        run_owner_action(self.trial, action, subject.fixture.task.name)
        restart_target(self.trial)
        subject.fixture.accept_table(subject.table)
        check_not_contributing(subject.fixture, exchange.connect_new_peer())
        if action == "erase":
            subject.applied.clear()
            exchange.expect_resolve_aborted(self.trial.handshake(exchange.me))
        # The target may have chosen any of the next 256 numbers (SPEC 6.5.9).
        subject.enter(Epoch(subject.epoch.number + 300, exchange.me.peer))

    def amend(self, subject: Subject) -> None:
        """Let several members propose classes and categories in one message."""
        original = subject.original
        cards = []
        for _ in range(self.draw("proposals", [1, 2, 4])):
            labels = (self.draw("label", NEW_LABELS),)
            subject.labels += labels
            categories = (ProposedCategories("kind", labels),)
            # Only the author can close a task, so that flag has no effect here (SPEC 12.1.3).
            notice = TaskNotice(
                original.id,
                int(self.kit.now),
                classes=labels,
                categories=categories,
                is_closed=True,
            )
            cards.append(sign_notice(self.kit.new_member(), notice))
        subject.note("12.3.1", f"one message brings {len(cards)} proposals that amend the task")
        self.trial.handshake(needs=(NOTICES,)).deliver(Notices(tuple(cards)))
        classes = subject.labels if original.task.is_classification else []
        task = extend_task(original.task, classes, {"kind": subject.labels})
        task = replace(task, amends=original.id)
        subject.begin(TaskFixture(self.trial, task, sha256(task.encode()).digest()))

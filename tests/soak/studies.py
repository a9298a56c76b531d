"""Simulation of federated analytics studies on devices that may also run secure aggregation
tasks.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from functools import partial
from random import Random
from typing import Any, Final

import msgspec

from peer.analytics.queries.query_builder import build_card, build_discovery, build_question
from peer.analytics.queries.query_results import Answer
from peer.analytics.queries.request_schemas import QuestionRequest, StudyOptions
from peer.core.events import ExtensionCommand, TaskId, Train, Trained
from peer.core.jobs import JobDone
from peer.core.studies.coordinator import Studies
from peer.core.studies.jobs import AnswerQuestion, DeleteStudyRows, ReadStudyRows, StudyViewTaken
from peer.core.studies.member import Member
from peer.core.studies.stored_state import Enrolment
from peer.expressions.local_table import Frame
from peer.learning.encoded_dataset import Rows
from peer.learning.secagg.multi_step_algorithm import Algorithm, AlgorithmRuns
from peer.learning.secagg.row_fingerprints import fingerprint_rows
from peer.worker.algorithm_steps import advance_algorithm
from peer.worker.requests import JobOutput
from peer.worker.studies import run_question
from protocol.exchange import Epoch
from protocol.membership.identity import PeerId
from protocol.signed_envelopes import card_id, sign_card
from protocol.studies.queries import StudyColumn
from protocol.studies.study_definition import STUDY, Question
from scenarios.sim.differencing_attacks import ObservedSession
from scenarios.sim.trainer import SimulatedTrainer
from scenarios.upkeep.secagg_test_network import Consortium, Device

COLUMNS: Final = ("u", "v", "y")


class SimulatedStudy:
    """A federated analytics study on simulated devices, in which the first running device submits
    the queries.

    Unless the study uses differential privacy, every input is recorded for the differencing attack
    checker.
    """

    def __init__(self, world: Consortium, **terms: Any) -> None:
        self.world, self.analyst, self._random = world, world.online[0], Random(world.queue.now)
        identity, columns = self.analyst.identity, [StudyColumn(name, True) for name in COLUMNS]
        # Declared levels spare every start the search for categories.
        terms.setdefault("categories", {name: ["0", "0.5", "1"] for name in COLUMNS})
        options = StudyOptions(name="study", **terms)
        self.card = build_card(
            options, columns, identity.network, identity.peer, self._random.randbytes(16)
        )
        signed = sign_card(STUDY, self.card.encode(), identity.key)
        self.id = TaskId(card_id(signed))
        self.copies: dict[tuple[int, str], Rows] = {}
        for device in world.devices:
            self._attach_jobs(device)
        self.analyst.feed(ExtensionCommand(Studies.name, "create", {"card": signed}))
        world.run(0.5)

    def get_member(self, device: Device) -> Member:
        assert device.node is not None
        return device.node.extensions.get(Studies).members[self.id]

    def command(self, device: Device, verb: str, **arguments: Any) -> None:
        device.feed(ExtensionCommand(Studies.name, verb, {"study": self.id, **arguments}))

    def accept(
        self,
        devices: Iterable[Device],
        *,
        is_optional: bool = False,
        is_reviewed: bool = False,
        few_rows: int = 0,
    ) -> None:
        for device in devices:
            self.copies[device.number, "rows"] = device.rows
            enrolment = Enrolment("", {}, "rows", "rows", is_reviewed, few_rows=few_rows)
            self.command(
                device, "accept", enrolment=enrolment, is_optional=is_optional, disclosure=[]
            )
        self.world.run(0.5)

    def start(self, *, is_partial: bool = False) -> int:
        """Start the simulated study, or refresh its data, by queueing its setup query. Return the
        query number to pass to `wait`.
        """
        return self._queue(
            build_discovery(self.id, self.card, self.card.columns, is_partial=is_partial)
        )

    def ask(self, **fields: Any) -> int:
        """Submit a statistical query built from `QuestionRequest` fields, and return the latest
        query number for use with `wait`.
        """
        return self._queue(
            build_question(self.id, self.card, self.card.columns, QuestionRequest(**fields), ())
        )

    def wait(
        self, number: int, seconds: float = 10.0, device: Device | None = None
    ) -> Answer | str | None:
        """Advance the simulation until query `number` finishes, and return its answer or error
        message, or None after `seconds`.

        The result is read on `device`, which defaults to the one that submitted the query.
        """
        entries, queue = self.get_member(device or self.analyst).log.entries, self.world.queue
        queue.run(queue.now + seconds, lambda: number in entries and entries[number].is_finished)
        if (entry := entries.get(number)) is None:
            return None
        return msgspec.json.decode(entry.answer, type=Answer) if entry.answer else entry.error

    def _queue(self, question: Question) -> int:
        self.command(self.analyst, "ask", question=question)
        return len(self.get_member(self.analyst).log.entries)

    def _attach_jobs(self, device: Device) -> None:
        trainer, run_other, runs = device.trainer, device.trainer.run, AlgorithmRuns(max_runs=1)

        def run(job: Train, now: float) -> Trained:
            if job.task != self.id:
                return run_other(job, now)
            if isinstance(job.job, AnswerQuestion):
                begin = partial(self._begin, device, job.job)
                arrays, result = advance_algorithm(runs, job.job, job.arrays, begin)
                return job.answer(result, arrays)
            if isinstance(job.job, ReadStudyRows):
                self.copies[device.number, "rows"] = device.rows
                if self.card.epsilon:
                    return job.answer(JobDone())
                return job.answer(StudyViewTaken(trainer.take_snapshot(self.id, trainer.task)))
            if isinstance(job.job, DeleteStudyRows):
                return job.answer(JobDone())
            return SimulatedTrainer.run(trainer, job, now)

        trainer.run = run  # type: ignore[method-assign]

    def _begin(self, device: Device, job: AnswerQuestion) -> Algorithm[JobOutput]:
        frame = Frame.without_rows(self.card.columns)
        if job.view is not None:
            self.copies[device.number, job.copy] = device.trainer.get_rows(job.view)
        if job.copy is not None:
            rows = self.copies[device.number, job.copy]
            frame = Frame({}, dict(zip(COLUMNS, [*rows.X.T, rows.y], strict=True)))
            self._observe(device, rows, job)
        return run_question(self.card, frame, job, self._random.randbytes)

    def _observe(self, device: Device, rows: Rows, job: AnswerQuestion) -> None:
        member, exposure = self.get_member(device), self.world.exposure
        if self.card.epsilon or member.session is None or member.session.id != job.session:
            return
        members = {
            other.number
            for other in self.world.devices
            if other.peer in member.session.attempt.members
        }
        session = exposure.sessions.setdefault(
            (self.id, Epoch(0, PeerId(member.session.id)), frozenset(members)),
            ObservedSession(members),
        )
        marks = session.inputs[device.number] = Counter(fingerprint_rows(rows).tolist())
        if job.view is not None and member.permit is not None:
            exposure.record_permit(device, member.permit, marks)

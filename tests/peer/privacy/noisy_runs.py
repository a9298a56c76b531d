"""Runs of a noisy task or study that record everything that one site sends.

Three real cores run on a simulated network, and the real worker jobs read their files. A run on a
neighbouring table replays the sums of the first run, after checking that its own sums differ by no
more than the noise covers. Any remaining difference on the wire is a leak.
"""

from dataclasses import dataclass, field
from random import Random

import numpy as np

from peer.analytics.queries.query_builder import build_card, build_discovery, build_question
from peer.core.events import ExtensionCommand, RowsChanged, Train
from peer.core.jobs import JobFailed, LoadRows, NextStep
from peer.core.studies.coordinator import Studies
from peer.core.studies.jobs import PreviewStudy, RegisterStudyFile, StudyFile
from peer.core.studies.stored_state import Enrolment
from peer.privacy.mechanism import UNIT
from peer.worker.jobs import JobRunner
from protocol.cards.task_drafts import replace_task
from protocol.signed_envelopes import card_id, sign_card
from protocol.studies.study_definition import STUDY
from scenarios.upkeep.secagg_test_network import Consortium

from ..worker.job_builders import build_open_job


@dataclass
class Transcript:
    """The bytes that a site sent with their times, its sums before the noise, and the errors of its
    jobs.
    """

    sent: list = field(default_factory=list)
    sums: list = field(default_factory=list)
    errors: list = field(default_factory=list)
    is_complete: bool = False


class Worker:
    """Runs a device's jobs on a file, and reports any exception as the trainer process does."""

    def __init__(self, settings, replayed=None):
        self.settings = settings
        self.transcript = Transcript()
        self._replayed = replayed
        self._runner = JobRunner(settings.get("home"))

    def run(self, request, now=0.0):
        job = request.job
        if isinstance(job, LoadRows):
            job = build_open_job(**self.settings)
        try:
            arrays, result = self._runner.run(job, request.task, request.arrays)
        except Exception as error:
            self.transcript.errors.append(f"{type(job).__name__}: {error!r}")
            return request.answer(JobFailed(str(error)))
        if isinstance(result, NextStep) and result.rho:
            arrays["values"] = self._replay(arrays["values"])
        return request.answer(result, arrays)

    def _replay(self, values):
        if self._replayed is not None and len(self.transcript.sums) < len(self._replayed.sums):
            earlier = self._replayed.sums[len(self.transcript.sums)]
            assert values.shape == earlier.shape
            assert np.linalg.norm(values - earlier) <= UNIT, (
                "one row moves a sum by more than the noise covers"
            )
            values = earlier
        self.transcript.sums.append(values)
        return values


def attach_workers(world, settings, replayed):
    """Give each device a worker with its own settings, and return the transcript of the last
    device.
    """
    for device, own in zip(world.devices[:-1], settings[:-1], strict=True):
        device.trainer.run = Worker(own).run
    worker = Worker(settings[-1], replayed)

    def record(data):
        worker.transcript.sent.append((world.queue.now, data))
        return [data]

    site = world.devices[-1]
    site.trainer.run = worker.run
    site.outgoing = record
    return worker.transcript


def run_task(task, others, source, split, replayed=None):
    """Train a task on two devices that read `others` and a site that reads `source`. Return the
    site's transcript.
    """
    world = Consortium(3)
    author, _, site = world.devices
    expected = tuple(sorted(device.peer for device in world.devices))
    task = replace_task(
        task,
        network=author.identity.network,
        author=author.peer,
        created=int(author.now()),
        expected=expected,
    )
    card = sign_card("task", task.encode(), author.identity.key)
    task_id = card_id(card)
    common = {"card": card, "source": others}
    transcript = attach_workers(
        world, [common, common, {"card": card, "source": source, **split}], replayed
    )
    for device in world.devices:
        device.accept(card, task_id)
    world.run(15.0)
    site.feed(RowsChanged(task_id))
    world.run(5.0)
    transcript.is_complete = all(
        device.node.get_model_arrays(task_id) is not None for device in world.devices
    )
    return transcript


def run_study(options, columns, questions, folder, others, source, replayed=None):
    """Ask questions of two devices that read `others` and a site that reads `source`. Return the
    site's transcript.
    """
    world = Consortium(3)
    analyst = world.devices[0]
    card = build_card(
        options, columns, analyst.identity.network, analyst.peer, Random(0).randbytes(16)
    )
    signed = sign_card(STUDY, card.encode(), analyst.identity.key)
    study_id = card_id(signed)
    sources = [others, others, source]
    homes = [folder / str(device.number) for device in world.devices]
    for home in homes:
        home.mkdir(parents=True)
    transcript = attach_workers(world, [{"home": str(home)} for home in homes], replayed)

    def command(device, verb, **arguments):
        device.feed(ExtensionCommand(Studies.name, verb, arguments))
        world.run(1.0)

    command(analyst, "create", card=signed)
    for device, own in zip(world.devices, sources, strict=True):
        # Standing consent accepts a study after the same two jobs.
        file = StudyFile(own, {})
        report = device.trainer.run(
            Train(study_id, RegisterStudyFile(card.encode(), study_id, file))
        )
        preview = device.trainer.run(Train(study_id, PreviewStudy(card.encode(), file, {})))
        if report.error is None and not preview.result.has_doubtful_labels:
            enrolment = Enrolment(
                own,
                {},
                report.result.origin,
                report.result.label,
                dataset=report.result.dataset,
            )
            command(
                device,
                "accept",
                study=study_id,
                enrolment=enrolment,
                is_optional=False,
                disclosure=[],
            )
    command(analyst, "ask", study=study_id, question=build_discovery(study_id, card, card.columns))
    for question in questions:
        command(
            analyst,
            "ask",
            study=study_id,
            question=build_question(study_id, card, card.columns, question, ()),
        )
    world.run(5.0)
    entries = analyst.node.extensions.get(Studies).members[study_id].log.entries.values()
    transcript.is_complete = all(entry.is_finished for entry in entries)
    return transcript

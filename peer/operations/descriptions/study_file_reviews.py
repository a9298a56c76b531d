"""The notes on how this device reads its file in each study, for the study's status.

They are not stored, so a study that an earlier release accepted has them too. The file is read for
them when they are first wanted, and again after an acceptance or a refresh. Once a question has
used an age, any change of the file counts too, so that a warning of negative ages ends with its
cause.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from ...analytics.negative_ages import AGE_FUNCTION
from ...core.events import ExtensionCommand
from ...core.studies.coordinator import Studies
from ...core.studies.jobs import NegativeAge, PreviewStudy, StudyFile, StudyPreviewed
from ...core.studies.stored_state import StudyLog
from ...home.datasets import DatasetRegistry
from ...schemas.study_schemas import StudySummary
from ...tabular.dates.date_formats import LATEST_YEAR_KEY_SUFFIX
from ...tabular.io.source_spec import stat_source
from ...text.errors import ControlError
from ...text.formatting import plural
from ...text.reading_doubt import ReadingDoubt, format_map_options
from ...text.user_messages import add_hint
from ..commands import submit_command
from .study_reports import StudyReporter

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

READ_WAIT_S: Final = 3.0
"""Seconds for which a status waits for the file to be read. A later one shows the notes."""


def describe_doubts(study: StudyReporter, doubts: Sequence[ReadingDoubt]) -> list[str]:
    """Return a note on each doubt about the enrolled file, with the commands that settle it."""
    return [doubt.describe(partial(_format_command, study)) for doubt in doubts]


def _format_command(study: StudyReporter, entries: Mapping[str, str]) -> str:
    """Return the command that adds entries to the mapping of a study's file."""
    command = f"chinwag study accept {study.reference}" + " --review" * study.describe().is_reviewed
    return f"{command} {format_map_options(entries)}"


def _is_converted(log: StudyLog, file: StudyFile, doubt: ReadingDoubt) -> bool:
    """Return True if the owner has answered a doubt with a unit, which awaits the next refresh."""
    frozen = log.record.frozen_under.get(log.record.version or b"")
    return frozen is not None and any(
        frozen.mapping.get(key) != file.mapping.get(key) for key in doubt.if_no
    )


def _describe_negative_age(study: StudyReporter, age: NegativeAge) -> str:
    statement = (
        f"age({age.start}, {age.end}) is negative in {plural(age.n_rows, 'row')} of this device's "
        "file. Check the centuries, and whether the columns are exchanged."
    )
    command = _format_command(study, {age.start + LATEST_YEAR_KEY_SUFFIX: "YEAR"})
    return add_hint(statement, f"For two-digit years, give the latest possible one: {command}")


def _list_asked_ages(log: StudyLog) -> set[str]:
    """Return the names of the ages that a study's questions, filters and definitions use."""
    names = (name for question in log.questions.values() for name in question.query.column_names)
    return {name for name in names if name.startswith(AGE_FUNCTION)}


class _Read(NamedTuple):
    """A read of a file, with the `inputs` on which it depends and the end of the wait for it."""

    inputs: object
    stamp: object
    """The size and the time of change that the file had before the read."""
    result: asyncio.Task[StudyPreviewed | None]
    deadline: float


class FileReviews:
    """The latest reading of each study's file."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._reads: dict[bytes, _Read] = {}

    async def describe(self, study: StudyReporter) -> StudySummary:
        """Return a study's summary with the notes and the open doubts about this device's file."""
        log = study.log
        file = study.member.describe_file()
        if file is None:
            return study.describe()
        inputs = file, log.snapshot, dict(log.record.spellings)
        ages = _list_asked_ages(log)
        stamp = await asyncio.to_thread(self._stat_file, file)
        last = self._reads.get(log.id)
        # A file that changes all the time must not queue reads in front of the study's questions.
        has_changed = last is not None and last.stamp != stamp and last.result.done()
        if last is None or last.inputs != inputs or (ages and has_changed):
            started = asyncio.create_task(self.read(study, file))
            self._reads[log.id] = _Read(inputs, stamp, started, time.monotonic() + READ_WAIT_S)
        _, _, reading, deadline = self._reads[log.id]
        await asyncio.wait([reading], timeout=max(deadline - time.monotonic(), 0.0))
        summary = study.describe()
        unit_doubts = log.list_unit_doubts(file.mapping)
        warnings = [*summary.warnings, *describe_doubts(study, unit_doubts)]
        unanswered = [doubt for doubt in unit_doubts if not _is_converted(log, file, doubt)]
        summary = replace(summary, warnings=warnings, doubts=unanswered)
        preview = reading.result() if reading.done() else None
        if preview is None:
            return summary
        # The study goes on under a likely answer, so that question is no warning.
        likely = [doubt for doubt in preview.doubts if doubt.likely is not None]
        unclear = [doubt for doubt in preview.doubts if doubt.likely is None]
        notes = [*preview.standing_notes, *describe_doubts(study, likely)]
        warnings = [*summary.warnings, *describe_doubts(study, unclear)]
        negative = [age for age in preview.negative_ages if age.name in ages]
        warnings += [_describe_negative_age(study, age) for age in negative]
        return replace(
            summary, notes=notes, warnings=warnings, doubts=[*unanswered, *preview.doubts]
        )

    def _stat_file(self, file: StudyFile) -> object:
        """Return a stamp that changes with the file at which the study's dataset now points."""
        with suppress(ControlError):
            source = DatasetRegistry(self._daemon.home.path).follow(file.dataset, file.source)
            return source, stat_source(source)
        return None

    async def read(self, study: StudyReporter, file: StudyFile) -> StudyPreviewed | None:
        """Read a file as the study does, and let its analyst remember the columns with two values.

        Return None if the file is unusable, which the study's own reads report.
        """
        log = study.log
        spellings = log.record.spellings if study.analyst is None else {}
        with suppress(ControlError):
            preview = await self._daemon.read_file(PreviewStudy(log.card.encode(), file, spellings))
            if isinstance(preview, StudyPreviewed):
                if study.analyst and preview.binary_columns != log.record.binary_columns:
                    arguments = {"study": log.id, "names": preview.binary_columns}
                    command = ExtensionCommand(Studies.name, "keep_binary_columns", arguments)
                    await submit_command(self._daemon, command)
                return preview
        return None

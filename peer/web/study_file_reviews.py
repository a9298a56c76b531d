"""The notes on how this device reads its file in each study, for the study's status.

They are not stored, so a study that an earlier release accepted has them too. The file is read for
them when they are first wanted, and again after an acceptance or a refresh.
"""

from __future__ import annotations

import asyncio
import shlex
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from ..core.events import ExtensionCommand
from ..core.studies.coordinator import Studies
from ..core.studies.jobs import PreviewStudy, StudyFile, StudyPreviewed
from ..local_api.api_client import ControlError
from ..text.reading_doubt import ReadingDoubt
from .routes.study_schemas import StudySummary
from .routing import submit_command
from .study_reports import StudyReporter

if TYPE_CHECKING:
    from ..daemon.process_lifecycle import Daemon

READ_WAIT_S: Final = 3.0
"""Seconds for which a status waits for the file to be read. A later one shows the notes."""


def describe_doubts(study: StudyReporter, doubts: Sequence[ReadingDoubt]) -> list[str]:
    """Return a note on each doubt about the enrolled file, with the commands that settle it."""
    command = f"chinwag study accept {study.reference}" + " --review" * study.describe().is_reviewed

    def format_command(entries: Mapping[str, str]) -> str:
        options = [f"--map {shlex.quote(f'{key}={value}')}" for key, value in entries.items()]
        return " ".join([command, *options])

    return [doubt.describe(format_command) for doubt in doubts]


class _Read(NamedTuple):
    """A read of a file, with the `inputs` on which it depends and the end of the wait for it."""

    inputs: object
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
        if log.id not in self._reads or self._reads[log.id].inputs != inputs:
            started = asyncio.create_task(self.read(study, file))
            self._reads[log.id] = _Read(inputs, started, time.monotonic() + READ_WAIT_S)
        _, reading, deadline = self._reads[log.id]
        await asyncio.wait([reading], timeout=max(deadline - time.monotonic(), 0.0))
        summary = study.describe()
        preview = reading.result() if reading.done() else None
        if preview is None:
            return summary
        warnings = [*summary.warnings, *describe_doubts(study, preview.doubts)]
        return replace(summary, notes=preview.standing_notes, warnings=warnings)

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

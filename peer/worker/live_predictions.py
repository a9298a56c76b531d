"""The prediction for the newest row of a log, from the lines that are appended to it."""

from __future__ import annotations

from typing import Any, cast

import msgspec
from numpy.typing import NDArray

from protocol.cards.tasks import open_built_in_task
from protocol.tensors import Array, Arrays

from ..core.model_jobs import InputForm
from ..home.served_files import ServedFile
from ..learning.errors import DataError
from ..learning.models import fit
from ..tabular.series.log_tail import FullReadNeeded, LogTail
from .live_logs import decode_state, encode_state, open_live_log
from .requests import FollowLog
from .served_answers import predict_last_row
from .served_model import ServedModel, ServedTarget, read_served_model


def follow_log(job: FollowLog, home: str | None) -> dict[str, NDArray[Any]]:
    """Return the array `tail` for a `LivePrediction`, or nothing if the log cannot be followed."""
    card = open_built_in_task(job.card)
    if card.has_submodels:  # The device's own rows select the model.
        return {}
    _, tail = open_live_log(card, home, job.source, job.mapping)
    if tail is None:
        return {}
    return {"tail": encode_state(tail)}


class LivePrediction:
    """Predicts the last complete row of a log with the model in `file`, or else with the shared
    one. It must be replaced when that model changes.
    """

    def __init__(self, job: FollowLog, encoded_tail: NDArray[Any], file: ServedFile | None) -> None:
        self._task = open_built_in_task(job.card)
        self._file = file
        self._served: ServedModel | None = None
        self._mapping = job.mapping
        self._tail = decode_state(encoded_tail, LogTail)
        self.path = self._tail.file.path

    def renew(self, arrays: Arrays) -> bytes | None:
        """Return the prediction as JSON, or None if the log must be read in full. `arrays` are
        those of the task's model.
        """
        self._served = self._served or self._load_model(arrays)
        if self._served is None:
            return None
        try:
            _, excerpt = self._tail.advance()
            # The table reader accepts an excerpt in memory wherever it accepts a source.
            source = cast(str, excerpt)
            predicted = predict_last_row(self._served, source, self._mapping, is_growing=True)
        except (FullReadNeeded, DataError):
            return None
        return msgspec.json.encode(predicted.now)

    def _load_model(self, arrays: Arrays) -> ServedModel | None:
        if self._file is not None:
            return read_served_model(self._file, self._task)
        parts: dict[str, dict[str, Array]] = {}
        for key, array in arrays.items():
            part, _, name = key.partition("/")
            parts.setdefault(part, {})[name] = array
        model = fit(self._task, parts["statistics"], parts.get("weights"))
        return ServedModel(self._task, {0: ServedTarget(model)}, InputForm([]))

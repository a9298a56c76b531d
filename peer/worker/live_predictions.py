"""The prediction for the newest row of a log, from the lines that are appended to it."""

from __future__ import annotations

from typing import Any, cast

import msgspec
from numpy.typing import NDArray

from protocol.cards.tasks import open_built_in_task
from protocol.tensors import Array, Arrays

from ..learning.errors import DataError
from ..tabular.series.log_tail import FullReadNeeded, LogTail
from .live_logs import decode_state, encode_state, open_live_log
from .prediction import RowPredictor
from .requests import FollowLog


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
    """Predicts the last complete row of a log with the shared model. It has no test rows, and so
    gives no margin.
    """

    def __init__(self, job: FollowLog, encoded_tail: NDArray[Any]) -> None:
        self._predictor = RowPredictor(open_built_in_task(job.card))
        self._mapping = job.mapping
        self._tail = decode_state(encoded_tail, LogTail)
        self.path = self._tail.file.path

    def renew(self, arrays: Arrays) -> bytes | None:
        """Return the prediction as JSON, or None if the log must be read in full. `arrays` are
        those of the task's model.
        """
        parts: dict[str, dict[str, Array]] = {}
        for key, array in arrays.items():
            part, _, name = key.partition("/")
            parts.setdefault(part, {})[name] = array
        try:
            _, excerpt = self._tail.advance()
            model = self._predictor.fit_model(parts["statistics"], parts.get("weights"))
            # The table reader accepts an excerpt in memory wherever it accepts a source.
            source = cast(str, excerpt)
            predicted = self._predictor.predict_last_row(
                model, source, self._mapping, is_growing=True
            )
        except (FullReadNeeded, DataError):
            return None
        return msgspec.json.encode(predicted.now)

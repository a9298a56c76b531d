"""The prediction for the newest row of a log, from the lines that are appended to it."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import msgspec
from numpy.typing import NDArray

from protocol.cards.tasks import open_built_in_task
from protocol.tensors import Array, Arrays

from ..core.model_jobs import InputForm, NewestPredicted
from ..home.served_files import ServedFile
from ..learning.errors import DataError
from ..learning.models import fit
from ..tabular.loader import PredictionInput
from ..tabular.series.log_tail import FullReadNeeded, LogTail
from ..tabular.series.newest_row import NewestRow, find_newest_row
from .live_logs import decode_state, encode_state, open_live_log
from .predictor import Predictor
from .requests import FollowLog
from .served_answers import predict_newest_row, start_run
from .served_model import ServedModel, ServedTarget, read_served_model


def follow_log(job: FollowLog, home: str | None) -> dict[str, NDArray[Any]]:
    """Return the arrays `tail` and `newest` for a `LivePrediction`, or nothing if the log cannot be
    followed.
    """
    card = open_built_in_task(job.card)
    if card.has_submodels:  # The device's own rows select the model.
        return {}
    log, tail = open_live_log(card, home, job.source, job.mapping)
    if tail is None:
        return {}
    newest = find_newest_row(card, PredictionInput(card, log.open(), job.mapping))
    if newest.is_falling:  # Its last lines are not its newest.
        return {}
    return {"tail": encode_state(tail), "newest": encode_state(newest)}


class LivePrediction:
    """Predicts the last row with inputs with the model in `file`, or else with the shared
    one. It must be replaced when that model changes. `last` is the trainer's result for that model,
    whose margins and conventions rest on the training rows.
    """

    def __init__(
        self, job: FollowLog, followed: Arrays, file: ServedFile | None, last: NewestPredicted
    ) -> None:
        self._last = last
        self._task = open_built_in_task(job.card)
        self._file = file
        self._served: ServedModel | None = None
        self._predictor: Predictor | None = None
        self._mapping = job.mapping
        self._tail = decode_state(followed["tail"], LogTail)
        self._newest = decode_state(followed["newest"], NewestRow)
        self.path = self._tail.file.path

    def renew(self, arrays: Arrays) -> bytes | None:
        """Return the prediction as JSON, or None if the log must be read in full. `arrays` are
        those of the task's model.
        """
        self._served = self._served or self._load_model(arrays)
        if self._served is None:
            return None
        if self._predictor is None:
            served = replace(self._served, conventions=self._last.conventions)
            self._predictor = served.build_predictor(self._mapping)
        run = start_run(self._served, self._predictor)
        try:
            known, excerpt = self._tail.advance()
            n_known = sum(len(block.lines) for block in known.open().blocks())
            reader = run.open(excerpt.open())
            for block in reader.inputs.mapped.table.blocks():
                added = block.select([row >= n_known for row in range(len(block.lines))])
                n_known -= len(block.lines)
                if added.lines:
                    self._newest.add(added, reader.inputs)
            predicted = predict_newest_row(self._served, run, reader, self._newest, self._tail.file)
        except FullReadNeeded, DataError:
            return None
        last = self._last
        predicted = msgspec.structs.replace(
            predicted,
            imputed_margins=last.imputed_margins,
            conventions=last.conventions,
        )
        return msgspec.json.encode(predicted)

    def _load_model(self, arrays: Arrays) -> ServedModel | None:
        if self._file is not None:
            served = read_served_model(self._file, self._task)
            return served and served.public
        parts: dict[str, dict[str, Array]] = {}
        for key, array in arrays.items():
            part, _, name = key.partition("/")
            parts.setdefault(part, {})[name] = array
        model = fit(self._task, parts["statistics"], parts.get("weights"))
        last = self._last
        target = ServedTarget(model, margin=last.margin, imputed_margins=last.imputed_margins)
        return ServedModel(self._task, {0: target}, InputForm([]))

"""Scheduling and tracking of model scores on local held-out data, with an alarm that lasts
while the score is clearly below its best.

The trainer computes the scores, for a model supplied by `score_jobs.py`.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from protocol.cards.tasks import Task
from protocol.exchange import Epoch
from protocol.tensors import Arrays

from ....learning.measurement_units import split_unit_suffix
from ....learning.score_fields import Detail, TypicalError
from ...events import Action, Persist, Seconds, TaskId, Trained
from ...jobs import JobFailed, ModelScored, RowsOpened, ScoreModel
from ...notifications import ScoreFell, ScoreRecorded, TaskFailed
from ...persisted_records import AddScore, KeepResult
from ..reporting.status_fields import TaskStatus
from .score_history import BestScore, ScoreFall, ScoreHistory

SCORE_EVERY_S: Final = 1.0
"""Minimum seconds between scoring jobs. Faster updates are unreadable, and a fit costs more than an
exchange.
"""

PAUSE_FACTOR: Final = 3.0
MAX_PAUSE_S: Final = 10.0
"""The pause after scoring weights that are trained by gossip, as a multiple of the time that it
took, and its limit. Without it, a slow trainer would score after every local update.
"""

EXPLAIN_EVERY_S: Final = 60.0
"""Minimum seconds between searches for a better variant of continuously trained weights. Each
may take a second.
"""

ALARM_STANDARD_ERRORS: Final = 3.0
"""Drop, in standard errors, that raises the alarm. It occurs by chance about once in a thousand
scores.
"""

MIN_ALARM_DROP: Final = 0.05
"""Smallest drop that counts. A nearly perfect score has a tiny standard error."""

MIN_ERROR_GROWTH: Final = 2.0
"""Smallest factor by which the unexplained variance must grow. The R² of a log moves with the
seasons by many standard errors, because its rows are not independent.
"""

MAX_SCORES: Final = 1000
"""Maximum number of scores retained per task."""

MAX_SHOWN: Final = 60
"""Number of recent scores in status output, chosen to fit a terminal column."""

NO_SCORES: Final = ModelScored(now=None)

NO_ERROR_METRICS: Final = Detail(error=None, recall=None)


class ScoreTracker:
    """Tracks one task's held-out scores and decides when to score again."""

    def __init__(
        self,
        task_id: TaskId,
        task: Task,
        saved: Sequence[AddScore],
        history: KeepResult | None = None,
    ) -> None:
        self._task_id, self._task = task_id, task
        self.past = list(saved)
        self.history = ScoreHistory(task_id, history, [(s.at, s.now) for s in saved])
        self.now: float | None = self.past[-1].now if self.past else None
        self._detail = NO_SCORES
        """Additional metrics from the last scoring job."""
        self._explained_at = -math.inf
        self.is_due = True
        """True if the model or the held-out data has changed since the last score."""
        self.not_before = 0.0
        self.is_under_way = False
        self._begun_at = 0.0
        self._is_trained_by_gossip = "weights" in task.parts and not task.has_private_sums
        self._epoch: Epoch | None = None
        self._is_final = True
        self._pending_evaluation: tuple[Epoch, Arrays] | None = None

    @property
    def is_wanted(self) -> bool:
        return self.is_due and not self.is_under_way and self._task.metric is not None

    @property
    def alarm(self) -> str | None:
        """The warning that the score is clearly below its best. Each fall has a text of its own,
        by which it is dismissed.
        """
        fall = self.history.fall
        if fall is None:
            return None
        time = datetime.fromtimestamp(fall.at, UTC).strftime("%Y-%m-%d %H:%M")
        return f"the score on this device's own rows fell from {fall.best:.3f} to {fall.score:.3f} at {time} UTC: check whether its data or another device's has changed"

    def defer(self, now: float) -> None:
        """Cancel the pending model evaluation, and allow the next one no sooner than
        `SCORE_EVERY_S` seconds from now.
        """
        self.is_due, self.not_before = False, now + SCORE_EVERY_S

    def begin(self, now: float, epoch: Epoch | None, *, is_final: bool = True) -> None:
        """Mark a model evaluation as running. `epoch` identifies the evaluated model, or is None if
        the score will not be shared. A settled joint model `is_final`.
        """
        self._is_final = is_final
        self.defer(now)
        self.is_under_way, self._epoch = True, epoch
        self._begun_at = now

    def may_explain(self, now: float) -> bool:
        """Return True if the rate limit allows a search for a better variant now, and count it."""
        if self._is_trained_by_gossip and now < self._explained_at + EXPLAIN_EVERY_S:
            return False
        self._explained_at = now
        return True

    def end(self) -> None:
        """Mark the scoring job as finished without recording a score."""
        self.is_under_way = False

    def on_scored(
        self, event: Trained, exchanges: int, opened: RowsOpened | None, now: float
    ) -> list[Action]:
        """Record a model's test score from a finished evaluation job, and return the resulting
        database writes and notifications.

        `exchanges` counts the averaging steps so far. `opened` holds the number of test rows and
        the score of the local-only model.
        """
        self.is_under_way = False
        if self._is_trained_by_gossip:
            pause_s = min(PAUSE_FACTOR * (now - self._begun_at), MAX_PAUSE_S)
            self.not_before = max(self.not_before, now + pause_s)
        scored = event.result
        if isinstance(scored, JobFailed):
            self._pending_evaluation = None
            if self._epoch is not None and self._task.has_private_sums:
                self._pending_evaluation = self._epoch, {}
            return [TaskFailed(self._task.name, scored.error)]
        assert isinstance(event.job, ScoreModel)
        assert isinstance(scored, ModelScored)
        if scored.now is None:
            # This device has no labels for the first of several targets.
            self.now = None
            self._detail = scored
            return []
        current = float(scored.now)
        alone = None if opened is None else opened.alone
        alarm = self._update_alarm(current, 0 if opened is None else opened.test_rows, now)
        # Secure aggregation needs an input from every member, even one without scores.
        if self._epoch is not None and (event.arrays or self._task.has_private_sums):
            self._pending_evaluation = self._epoch, event.arrays
        self.now = current
        self._detail = scored
        score = AddScore(self._task_id, Seconds(now), exchanges, current)
        self.past = [*self.past, score][-MAX_SCORES:]
        if opened is not None:
            self.history.record_extreme_cell(_locate_extreme_cell(opened))
        history = self.history.record_scores(alone, current, now)
        notice = ScoreRecorded(self._task.name, current, alone, exchanges)
        return [Persist((score, history)), notice, *alarm]

    def blames_newest_cell(self, opened: RowsOpened) -> bool:
        """Return True if both the shared and the local model have become much worse since the most
        extreme cell appeared. The local one tells the device with a wrong cell from the others.
        """
        arrival = self.history.arrival
        if arrival is None or arrival.place != _locate_extreme_cell(opened):
            return False
        pairs = ((arrival.alone, opened.alone), (arrival.now, self.now))
        return all(
            _has_halved(*pair) or self._has_fallen(*pair, opened.test_rows) for pair in pairs
        )

    def _has_fallen(self, before: float | None, after: float | None, rows: int) -> bool:
        """Return True if a score on `rows` test rows has fallen by more than chance explains."""
        if before is None or after is None or rows == 0:
            return False
        is_accuracy = self._task.is_classification
        # A regression that explained nothing cannot become useless.
        if not is_accuracy and (before <= 0.0 or 1.0 - after < MIN_ERROR_GROWTH * (1.0 - before)):
            return False
        return before - after > max(compute_noise_margin(before, rows, is_accuracy), MIN_ALARM_DROP)

    def take_evaluation(self) -> tuple[Epoch, Arrays] | None:
        """Remove and return the local evaluation statistics that await sharing, with the identifier
        of the evaluated model, or None.
        """
        pending, self._pending_evaluation = self._pending_evaluation, None
        return pending

    def forget(self) -> None:
        """Delete all scores when the owner erases the task."""
        self.past.clear()
        self.history.forget()
        self.now = None
        self._detail = NO_SCORES

    def curve(self) -> list[list[float]]:
        """Return recent [time, exchange count, score] points for status output."""
        return [[s.at, s.exchanges, s.now] for s in self.past[-MAX_SHOWN:]]

    def describe_metrics(self, opened: RowsOpened | None) -> TaskStatus:
        """Return the typical error, recall and score history for local display only.

        `opened` describes the local dataset.
        """
        alone = NO_ERROR_METRICS
        if opened is not None and opened.detail is not None:
            alone = opened.detail
        now = self._detail.detail or NO_ERROR_METRICS
        errors = TypicalError(
            alone=alone.error,
            now=now.error,
            unit=split_unit_suffix(self._task.target.name)[1] or None,
        )
        status: TaskStatus = {
            "typical_error": errors if errors.now is not None else None,
            "recall_alone": alone.recall,
            "recall": now.recall,
            "assessment": self._detail.assessment,
        }
        if self._task.has_submodels:
            status["submodels"] = self._detail.submodels
        status["history_alone"] = [list(point) for point in self.history.alone]
        status["history_now"] = [list(point) for point in self.history.now]
        status["joined"] = self.history.joined
        return status

    def _update_alarm(self, score: float, rows: int, now: float) -> list[Action]:
        """Raise the alarm if the score is clearly below its best, which suggests bad rows, a
        distribution shift or a Byzantine peer. Clear it once the score has recovered.

        Only a settled joint model sets the best score or ends the alarm. A local model may have an
        easier task, and one in training wavers.
        """
        history = self.history
        if rows == 0:
            return []
        best = history.best
        if best is None or not self._has_fallen(best.score, score, min(best.rows, rows)):
            if self._is_final:
                history.fall = None
                candidates = filter(None, (best, BestScore(score, rows)))
                history.best = max(candidates, key=self._find_lower_bound)
            return []
        # A dismissed alarm returns only after a further fall.
        if history.fall is not None and not self._has_fallen(history.fall.score, score, rows):
            return []
        history.fall = ScoreFall(best.score, score, now)
        return [ScoreFell(self._task.name, usual=best.score, now=score, rows=rows)]

    def _find_lower_bound(self, best: BestScore) -> float:
        """Return a score less its noise, so that luck on a few rows does not stay the best."""
        is_accuracy = self._task.is_classification
        return best.score - compute_noise_margin(best.score, best.rows, is_accuracy)


def _has_halved(before: float | None, after: float | None) -> bool:
    """Return True if a score has lost half. The errors of a weak model cannot double."""
    if before is None or after is None:
        return False
    return before - after > max(before / 2, MIN_ALARM_DROP) and before > 0.0


def _locate_extreme_cell(opened: RowsOpened) -> str:
    """Return the place of the suspect cell that is not gross, or "" if there is none."""
    cells = [cell for cell in opened.suspect_cells if not cell.n_gross]
    return "".join(f"{cell.column} in {cell.location}" for cell in cells)


def compute_noise_margin(reference: float, rows: int, is_accuracy: bool) -> float:
    """Return the largest score drop attributable to sampling noise on `rows` held-out rows.

    The standard error of R² is approximately 2 sqrt(R² / n) (1 - R²) (Cohen 2003, 3.5).
    """
    p = min(max(reference, 1.0 / (rows + 2)), 1.0 - 1.0 / (rows + 2))
    error = (
        math.sqrt(p * (1.0 - p) / rows) if is_accuracy else 2.0 * math.sqrt(p / rows) * (1.0 - p)
    )
    return ALARM_STANDARD_ERRORS * error

"""Leave-one-site-out validation, also known as internal-external cross-validation (SPEC 17.3).

After the task's own model, the cohort trains one further model without each site. The omitted site
adds zeros to those sums, so it receives the model like every other member, and scores it on the
rows that it contributes to the task. Its held-out rows are not used, because the release rule does
not cover them. A last sum gives each site's scores to all members.

Accepting validation therefore turns a site's default test rows into training rows, which the
release rule treats as new. That change is saved with the consent, so an upgrade alone releases
nothing. A site whose owner chose a split keeps it, and does not tell the others, because that would
be a further disclosure.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

import numpy as np

from protocol.cards.site_validation import (
    MAX_VALIDATED_SITES,
    MIN_CLASS_ROWS,
    SCORES_PER_SITE,
    SITE_SCORES,
    count_required_sites,
)
from protocol.cards.task_drafts import replace_task
from protocol.cards.tasks import Task

from ..encoded_dataset import Rows
from ..fitted_models import Classifier
from ..local_statistics import layout
from ..models import fit
from ..models.base import CohortInfo, TrainedParts
from ..site_scores import SiteScores, Status, encode_scores
from ..stats.pooled_moments import NothingLearned
from ..validation import validate_risks
from .lockstep import gather
from .multi_step_algorithm import Algorithm, Step, StepFailed

MAX_BATCH_VALUES: Final = 2**19
"""Number of values in all the models that are trained in the same sums. It keeps an input near
4 MiB.
"""

Trainer = Callable[[Task, Rows, CohortInfo], Algorithm[TrainedParts]]


def train_and_validate(
    train: Trainer, task: Task, rows: Rows, cohort: CohortInfo, peer: bytes | None
) -> Algorithm[TrainedParts]:
    """Train a task's model with `train`, and add the scores of all sites to its statistics.

    `peer` is this device's id. If it is None, the model is returned without scores, which serves a
    run that was interrupted.
    """
    plain_task = replace_task(task, is_validated=None)
    parts = yield from train(plain_task, rows, cohort)
    scores = np.zeros((MAX_VALIDATED_SITES, SCORES_PER_SITE))
    if peer is not None and cohort.size <= MAX_VALIDATED_SITES:
        own = yield from _validate(train, plain_task, rows, cohort, peer)
        slots = np.zeros((cohort.size, SCORES_PER_SITE))
        slots[cohort.position] = encode_scores(own)
        # Only one member fills each row, so the sum of the bit patterns is that member's floats.
        total = yield Step(slots.ravel().view(np.int64))
        scores[: cohort.size] = np.nan_to_num(
            total.view(np.float64), posinf=0.0, neginf=0.0
        ).reshape(slots.shape)
    parts["statistics"][SITE_SCORES] = scores
    return parts


def _validate(
    train: Trainer, task: Task, rows: Rows, cohort: CohortInfo, peer: bytes
) -> Algorithm[SiteScores]:
    """Take part in training the model without each site, and return this site's scores."""
    if cohort.size < count_required_sites(task):
        return SiteScores(peer, Status.TOO_FEW_SITES)
    no_rows = rows.take(np.empty(0, np.intp))
    batch_size = max(MAX_BATCH_VALUES // _count_values(task), 1)
    own_parts = None
    for start in range(0, cohort.size, batch_size):
        omitted = range(start, min(start + batch_size, cohort.size))
        folds = [
            train(task, no_rows if site == cohort.position else rows, cohort) for site in omitted
        ]
        trained = yield from gather([_tolerate_failure(fold) for fold in folds])
        if cohort.position in omitted:
            own_parts = trained[cohort.position - start]
    return _score(task, own_parts, rows, peer)


def _count_values(task: Task) -> int:
    """Return the number of values in a model's statistics and weights."""
    return sum(math.prod(spec.shape) for part in task.parts for spec in layout(task, part).tensors)


def _tolerate_failure(fold: Algorithm[TrainedParts]) -> Algorithm[TrainedParts | None]:
    """Return None if a model cannot be trained. That follows from the totals, so all members stop
    at the same step.
    """
    try:
        return (yield from fold)
    except StepFailed:
        return None


def _score(task: Task, parts: TrainedParts | None, rows: Rows, peer: bytes) -> SiteScores:
    is_event = rows.y == 1
    n_events = int(is_event.sum())
    if min(n_events, len(rows) - n_events) < MIN_CLASS_ROWS:
        return SiteScores(peer, Status.TOO_FEW_ROWS)
    if parts is None:
        return SiteScores(peer, Status.NO_MODEL)
    try:
        model = fit(task, parts["statistics"], parts.get("weights"))
    except NothingLearned:
        return SiteScores(peer, Status.NO_MODEL)
    assert isinstance(model, Classifier)
    if not model.is_known.all():
        return SiteScores(peer, Status.NO_MODEL)
    risks = model.predict_proba(rows.X)[:, 1]
    return SiteScores(peer, Status.SCORED, validate_risks(is_event, risks))

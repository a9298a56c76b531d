"""The comparison of the classes that a shared model knows with those of this device's rows."""

from __future__ import annotations

from ...learning.unsent_statistics import COUNT_TOLERANCE, is_summed_classifier
from .participation import Participation
from .status_fields import ClassCoverage


def describe_classes(participation: Participation) -> ClassCoverage | None:
    """Return the classes that a device has gained and those that wait, or None if it has no joint
    classifier. Noisy counts do not tell which classes have rows.
    """
    task = participation.task
    opened = participation.opened
    result = participation.statistics.result
    if result is None or opened is None or result.facts["peers"] < 1.5:
        return None
    if not task.is_classification or task.epsilon is not None or "counts" not in result.arrays:
        return None
    counts = result.arrays["counts"] * result.facts["peers"]
    if counts.shape != (len(task.target.classes),):
        return None
    pairs = zip(task.target.classes, counts.tolist(), strict=True)
    known = [label for label, count in pairs if count > COUNT_TOLERANCE]
    own = [label for label, n_rows in opened.classes.items() if n_rows]
    return {
        "known": len(known),
        "learned_from_others": [label for label in known if label not in own],
        "waiting": [label for label in own if label not in known],
        "can_personalize": is_summed_classifier(task),
    }

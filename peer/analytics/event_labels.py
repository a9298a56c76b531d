"""The choice of the event among the two values of an outcome.

By default the event is the second value in sorted order, which suits 0/1 and no/yes but not DECEASED/LIVING.
"""

from __future__ import annotations

import re
from typing import Final

from protocol.studies.queries import Comparison, StudyColumn, Variable

from ..expressions.errors import StudyError
from ..expressions.query_text import format_variable

EVENT_WORDS: Final = {
    *("dead", "death", "deaths", "deceased", "died", "expired", "fatal", "event", "case", "relapse", "relapsed", "recurrence"),
    *("recurred", "progression", "progressed", "readmitted", "diseased", "present", "positive", "yes", "true", "churned", "defaulted"),
    *("verstorben", "gestorben", "tot", "mort", "décédé", "décès", "muerto", "fallecido", "óbito", "morto", "deceduto", "overleden"),
}
NO_EVENT_WORDS: Final = {
    *("alive", "living", "live", "lived", "survived", "survivor", "surviving", "censored", "censor", "censoring", "control"),
    *("healthy", "remission", "absent", "negative", "false"),
    *("lebend", "lebt", "vivant", "vivo", "levend"),
}
NEGATIONS: Final = {"no", "not", "non", "none", "never", "without", "free"}

FAILURE_WORDS: Final = {"fail", "failed", "failure", "broken"}
"""These name the event of a survival analysis. In a logistic regression, the event of failure/success is success, as in R."""


def choose_event(variable: Variable, column: StudyColumn, event: str | None, *, is_survival: bool) -> Variable:
    """Return the outcome variable whose value 1 is the event. `event` is the value that the analyst has named, if any.

    The result is an explicit comparison wherever the default does not apply, so every device shows and computes the same event.
    """
    if variable.transform is not None:
        if event is not None:
            raise StudyError(f"{format_variable(variable)} already determines the event, so do not name one as well.")
        return variable
    if event is None:
        levels = column.levels or ()
        if column.is_numeric or column.has_other or len(levels) != 2:
            return variable
        first, second = (_score_label(level, is_survival) for level in levels)
        if first <= second:
            return variable
        event = levels[0]
    if not column.is_numeric:
        return Variable(column.name, "indicator", test=Comparison(column.name, "in", (), (event,)))
    try:
        number = float(event)
    except ValueError:
        raise StudyError(f"{column.name} holds numbers, so its event cannot be {event!r}.") from None
    return Variable(column.name, "indicator", test=Comparison(column.name, "in", (number,), ()))


def _score_label(label: str, is_survival: bool) -> int:
    """Return 1 if a label names an event, -1 if it names its absence, and 0 if it is unknown."""
    separated = re.sub(r"(?<=[a-z])(?=[A-Z])", " ", label).lower()
    separated = re.sub(r"\b(?:non|un)(?=[a-z]{4})|^no(?=event|relapse|recurrence)", "not ", separated)
    words = set(re.findall(r"[^\W\d_]+", separated))
    is_negated = bool(words & NEGATIONS)
    if words & NO_EVENT_WORDS:
        # "Not censored" is an event, but "alive without relapse" is not.
        return 1 if is_negated and words <= NO_EVENT_WORDS | NEGATIONS else -1
    if is_negated:
        return -1
    return int(bool(words & EVENT_WORDS) or (is_survival and bool(words & FAILURE_WORDS)))

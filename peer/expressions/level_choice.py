"""The choice of one of two values as the event or as the treatment, and of a reference category.

One rule serves every role. A value that the analyst names is taken. Otherwise the labels decide, as
1 does against 0, DECEASED against LIVING and drug against placebo. If they do not, the choice is
open, and the question is refused.
"""

from __future__ import annotations

import re
from typing import Final, Literal

from protocol.studies.queries import Comparison, StudyColumn, Variable

from .errors import StudyError
from .query_text import format_variable

Role = Literal["event", "survival event", "treatment"]

CODES: Final = (("0", "1"), ("-1", "1"), ("n", "y"), ("n", "j"), ("f", "t"))
"""Pairs of codes for no and yes. The pair 1 and 2 is used both ways round."""

YES_WORDS: Final = {"yes", "true", "positive", "pos", "present", "ja", "oui", "sí", "si", "sim"}
NO_WORDS: Final = {
    "false",
    "negative",
    "neg",
    "absent",
    "control",
    "controls",
    "nein",
    "nej",
    "nee",
    "não",
}
NEGATIONS: Final = {"no", "not", "non", "none", "never", "without", "free"}

EVENT_WORDS: Final = YES_WORDS | {
    *(
        "dead",
        "death",
        "deaths",
        "deceased",
        "died",
        "expired",
        "fatal",
        "event",
        "case",
        "relapse",
        "relapsed",
        "recurrence",
    ),
    *("recurred", "progression", "progressed", "readmitted", "diseased", "churned", "defaulted"),
    *(
        "verstorben",
        "gestorben",
        "tot",
        "mort",
        "décédé",
        "décès",
        "muerto",
        "fallecido",
        "óbito",
        "morto",
        "deceduto",
        "overleden",
    ),
}
NO_EVENT_WORDS: Final = NO_WORDS | {
    *(
        "alive",
        "living",
        "live",
        "lived",
        "survived",
        "survivor",
        "surviving",
        "censored",
        "censor",
        "censoring",
        "healthy",
        "remission",
    ),
    *("lebend", "lebt", "vivant", "vivo", "levend"),
}

FAILURE_WORDS: Final = {"fail", "failed", "failure", "broken"}
"""These name the event of a survival analysis. In a logistic regression, the event of
failure/success is success, as in R.
"""

TREATED_WORDS: Final = YES_WORDS | {
    *(
        "treated",
        "treatment",
        "treat",
        "trt",
        "drug",
        "active",
        "intervention",
        "experimental",
        "exposed",
        "verum",
        "vaccine",
    ),
    *("vaccinated", "case"),
}
UNTREATED_WORDS: Final = NO_WORDS | {
    *(
        "placebo",
        "pbo",
        "ctrl",
        "sham",
        "vehicle",
        "comparator",
        "reference",
        "usual",
        "standard",
        "soc",
        "conventional",
        "observation",
    ),
    *("obs", "waitlist", "kontrolle", "contrôle", "témoin"),
}

VOCABULARIES: Final[dict[Role, tuple[set[str], set[str]]]] = {
    "event": (EVENT_WORDS, NO_EVENT_WORDS),
    "survival event": (EVENT_WORDS | FAILURE_WORDS, NO_EVENT_WORDS),
    "treatment": (TREATED_WORDS, UNTREATED_WORDS),
}
"""The words that name each role, and those that name its absence."""


def recognize_level(levels: tuple[str, ...], role: Role) -> str | None:
    """Return the one of two labels that has the role, or None if the labels do not settle it."""
    by_code = {level.lower(): level for level in levels}
    for absent, present in CODES:
        if by_code.keys() == {absent, present}:
            return by_code[present]
    first, second = (_score_label(level, role) for level in levels)
    if first == second:
        return None
    return levels[0] if first > second else levels[1]


def recognize_reference(column: StudyColumn) -> str | None:
    """Return the category with which the others are naturally compared, such as placebo or never,
    or None if the labels name none.
    """
    levels = column.levels or ()
    roles: tuple[Role, ...] = ("treatment", "event")
    for role in roles:
        if len(levels) == 2:
            chosen = recognize_level(levels, role)
            candidates = [level for level in levels if chosen not in (None, level)]
        else:
            candidates = [level for level in levels if _score_label(level, role) < 0]
        if len(candidates) == 1:
            return candidates[0]
    return None


def is_open_choice(variable: Variable, column: StudyColumn, role: Role) -> bool:
    """Return True if a variable has two values, and neither the analyst nor the labels say which of
    them has the role.
    """
    if not _has_two_labels(variable, column):
        return False
    return recognize_level(column.levels or (), role) is None


def choose_level(
    variable: Variable, column: StudyColumn, role: Role, named: str | None = None
) -> Variable:
    """Return a variable whose second value has the role. `named` is the value that the analyst has
    named, if any.

    The result is an explicit comparison unless the choice is the second label in sorted order, so
    every device shows and computes the same.
    """
    if named is None:
        if not _has_two_labels(variable, column):
            return variable
        levels = column.levels or ()
        named = recognize_level(levels, role)
        if named != levels[0]:
            return variable
    elif variable.transform is not None:
        raise StudyError(
            f"{format_variable(variable)} already determines the {role}, so do not name one as well."
        )
    if not column.is_numeric:
        return Variable(column.name, "indicator", test=Comparison(column.name, "in", (), (named,)))
    try:
        number = float(named)
    except ValueError:
        raise StudyError(
            f"{column.name} holds numbers, so its {role} cannot be {named!r}."
        ) from None
    return Variable(column.name, "indicator", test=Comparison(column.name, "in", (number,), ()))


def _has_two_labels(variable: Variable, column: StudyColumn) -> bool:
    is_plain = variable.transform in (None, "category") and variable.reference is None
    return is_plain and not column.has_other and len(column.levels or ()) == 2


def _score_label(label: str, role: Role) -> int:
    """Return 1 if a label names the role, -1 if it names its absence, and 0 if it is unknown."""
    present, absent = VOCABULARIES[role]
    separated = re.sub(r"(?<=[a-z])(?=[A-Z])", " ", label).lower()
    separated = re.sub(
        r"\b(?:non|un(?!known))(?=[a-z]{4})|^no(?=event|relapse|recurrence)", "not ", separated
    )
    words = set(re.findall(r"[^\W\d_]+", separated))
    is_negated = bool(words & NEGATIONS)
    if words & absent:
        # "Not censored" is an event, but "alive without relapse" is not.
        return 1 if is_negated and words <= absent | NEGATIONS else -1
    if is_negated:
        return -1
    return int(bool(words & present))

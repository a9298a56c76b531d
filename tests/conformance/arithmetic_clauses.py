"""The clauses that define a computation on which peers must agree. The coverage counts them whether
or not they say MUST.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

ARITHMETIC: Final = (
    *("5.2.8", "5.2.9", "5.3.2", "5.3.3", "5.3.7", "5.3.8", "5.3.10", "5.3.11", "5.4.3"),
    *("5.9.1", "5.9.6", "5.9.7", "5.9.8", "5.9.11", "5.9.13", "5.10.5", "5.11.6"),
    *(
        "7.1.3",
        "7.1.10",
        "7.1.11",
        "7.3.1",
        "7.3.2",
        "7.3.3",
        "7.3.4",
        "7.3.6",
        "7.3.7",
        "7.3.8",
        "7.3.9",
        "7.3.10",
        "7.3.11",
        "7.4.1",
    ),
    *(
        "7.5.1",
        "7.5.2",
        "7.5.4",
        "7.5.5",
        "7.5.10",
        "7.5.11",
        "7.6.3",
        "7.7.1",
        "7.7.2",
    ),
    *("7.8.1", "7.8.2", "7.8.3", "7.8.4", "7.8.5", "7.8.6"),
    *(
        "10.2.1",
        "11.2.1",
        "11.3.1",
        "11.3.2",
        "11.3.3",
        "11.3.4",
        "11.3.5",
        "11.4.2",
        "12.2.2",
        "19.1.4",
    ),
    *("20.1.2", "20.1.3", "20.1.4", "20.1.6", "20.4.1"),
)

ARITHMETIC_SECTIONS: Final = ("22.2", "22.3")
"""Sections in which every clause defines a computation."""

CHECKED_WITH: Final[Mapping[str, str]] = {
    "5.3.2": "5.3.1",
    "5.3.10": "5.3.11",
    "5.9.6": "5.9.8",
    "7.3.6": "7.3.7",
    "7.6.3": "7.6.2",
    "7.7.1": "7.8.1",
    "7.7.2": "7.8.1",
    "7.8.2": "7.8.3",
    "7.8.4": "7.8.3",
    "10.2.1": "10.2.2",
}
"""For a clause without cases of its own, a clause whose cases compare a value that it defines."""

UNCHECKED: Final[Mapping[str, str]] = {
    "5.2.9": "the schedule is optional, and a wrong one only slows convergence",
    "7.1.3": "a fitted model never travels",
    "7.3.8": "no case covers imputation from histograms",
    "7.8.5": "no case goes beyond the second step",
    "7.8.6": "no case goes beyond the second step",
    "11.3.4": "no case combines groups with different moments",
    "20.4.1": "no case resumes a run",
    "22.2": "no case compares the features of a forecast",
    "22.3": "no case compares the statistics of a forecast",
}
"""The arithmetic that the kit does not check, by clause or section, with the reason."""


def is_arithmetic(clause: str) -> bool:
    return clause in ARITHMETIC or clause.rpartition(".")[0] in ARITHMETIC_SECTIONS


def explain_missing_cases(clause: str) -> str | None:
    """Return the reason why an arithmetic clause has no cases of its own, or None if none is
    recorded.
    """
    if clause in CHECKED_WITH:
        return f"checked by those of {CHECKED_WITH[clause]}"
    return UNCHECKED.get(clause) or UNCHECKED.get(clause.rpartition(".")[0])

"""Real trials with their own sites, and the ways in which one site's export may differ.

`../study_references/README.md` credits the trials. They have no dates, so the dates here are made
up around the real ages and durations. So is a dipstick result.
"""

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pandas as pd

REFERENCES = Path(__file__).parents[1] / "study_references"
TRIALS = ("opt", "cgd", "indo_rct")


def load_sites(trial: str) -> list[pd.DataFrame]:
    """Return the three largest sites of a trial, with the same column names for every trial."""
    table = pd.read_csv(REFERENCES / f"{trial}.csv")
    rng = np.random.default_rng(0)
    if trial == "opt":
        is_female = table.arm == "T"
        event = table.weight < 3200
        days = table.days
        amount = table.bmi + 0.25
    elif trial == "cgd":
        is_female = table.sex == "female"
        event = table.status == 1
        days = table.stop - table.start
        amount = table.weight
    else:
        is_female = table.gender == "1_female"
        event = table.outcome == "1_yes"
        days = pd.Series(rng.integers(1, 400, len(table)))
        amount = table.risk
    entered = pd.Timestamp("1989-01-01") + pd.to_timedelta(rng.integers(0, 700, len(table)), "D")
    ended = pd.Series(entered) + pd.to_timedelta(days + 31, "D")
    columns = {
        "born": pd.Series(entered) - pd.to_timedelta((table.age * 365.25).round() + 20, "D"),
        "entered": entered,
        # De-identified extracts often keep only the month, which leaves the order open.
        "ended": ended.dt.to_period("M").dt.to_timestamp(),
        "sex": np.where(is_female, "F", "M"),
        "male": (~is_female).astype(int),
        "event": np.where(event, "yes", "no"),
        "amount": amount.mask(rng.random(len(table)) < 0.1),
        "change": (amount - amount.median()).round(2),
        "protein": rng.choice(["-", "+", "++", None], len(table), p=[0.4, 0.25, 0.2, 0.15]),
    }
    rows = pd.DataFrame(columns)
    return [rows[table.centre == name] for name in table.centre.value_counts().index[:3]]


class Spelling(NamedTuple):
    """A rewriting of some columns, with the options of `to_csv` that go with it."""

    columns: tuple[str, ...]
    rewrite: Callable[[pd.Series], pd.Series] = lambda values: values
    separator: str = ","
    decimal: str = "."
    header: str = "{}"

    def write(self, rows: pd.DataFrame, path: Path) -> None:
        rows = rows.assign(**{name: self.rewrite(rows[name]) for name in self.columns})
        rows = rows.rename(columns={name: self.header.format(name) for name in self.columns})
        rows.to_csv(path, index=False, sep=self.separator, decimal=self.decimal)


def _format_dates(form, columns=("born", "entered", "ended")):
    return Spelling(columns, lambda dates: dates.dt.strftime(form))


def _recode(name, codes):
    return Spelling((name,), lambda values: values.map(lambda value: codes.get(value, value)))


def _mark_missing(name, mark):
    return Spelling((name,), lambda values: values.astype(object).fillna(mark))


def _format_numbers(name, form):
    return Spelling((name,), lambda values: values.map(form, na_action="ignore"))


DATE_FORMS = (
    "%d/%m/%Y", "%m/%d/%Y", "%d.%m.%Y", "%m-%d-%Y", "%Y/%m/%d", "%Y%m%d", "%d %b %Y", "%b %d, %Y",
    "%m/%d/%Y %H:%M", "%d%b%Y",
)  # fmt: skip
SHORT_DATE_FORMS = ("%d/%m/%y", "%m/%d/%y", "%d.%m.%y", "%d-%b-%y", "%y-%m-%d", "%d%b%y")
MISSING_MARKS = (
    "NA",
    "N/A",
    "n/a",
    "#N/A",
    ".",
    "?",
    "NULL",
    "unknown",
    "missing",
    "--",
    -999,
    999,
)
EVENT_CODES = (("Y", "N"), (1, 0), (1, 2), ("TRUE", "FALSE"), ("ja", "nein"), ("x", ""))
EVENT_CODES += (("+", "-"), ("yes", "-"))
SEX_CODES = (("female", "male"), (2, 1), (0, 1), ("W", "M"), ("M", "H"))

SAME_ANSWERS = {
    **{f"dates {form}": _format_dates(form) for form in DATE_FORMS},
    "serial dates": Spelling(
        ("entered", "ended"), lambda dates: (dates - pd.Timestamp("1899-12-30")).dt.days
    ),
    "upper case": Spelling(("event",), lambda values: values.str.upper()),
    "lower case": Spelling(("sex",), lambda values: values.str.lower()),
    "several cases": Spelling(
        ("event",), lambda values: values.where(values.index % 2 == 0, values.str.title())
    ),
    "booleans": _recode("male", {1: "TRUE", 0: "FALSE"}),
    "plus sign": _format_numbers("change", "{:+}".format),
    "typographic minus": _format_numbers("change", lambda value: str(value).replace("-", "−")),
    "decimal comma": Spelling(("amount", "change"), separator=";", decimal=","),
    "quoted decimal comma": Spelling(("amount", "change"), decimal=","),
}
"""The spellings that the file itself settles."""

SAME_OR_TOLD = {
    **{f"dates {form}": _format_dates(form) for form in SHORT_DATE_FORMS},
    "one open order": _format_dates("%m/%d/%Y", ("ended",)),
    "serial birth dates": Spelling(
        ("born",), lambda dates: (dates - pd.Timestamp("1899-12-30")).dt.days
    ),
    **{f"event {y}/{n}": _recode("event", {"yes": y, "no": n}) for y, n in EVENT_CODES},
    **{f"sex {f}/{m}": _recode("sex", {"F": f, "M": m}) for f, m in SEX_CODES},
    "male 1/2": _recode("male", {0: 2}),
    "male 1/-1": _recode("male", {0: -1}),
    "male yes/no": _recode("male", {1: "yes", 0: "no"}),
    "male M/F": _recode("male", {1: "M", 0: "F"}),
    **{f"missing number {mark}": _mark_missing("amount", mark) for mark in (*MISSING_MARKS, "-")},
    **{f"missing label {mark}": _mark_missing("protein", mark) for mark in MISSING_MARKS},
    "negative as a word": _recode("protein", {"-": "neg"}),
    "negative as a dash": _recode("protein", {"-": "–"}),
    "grades with digits": _recode("protein", {"+": "1+", "++": "2+"}),
    "trailing minus": _format_numbers("change", lambda v: f"{abs(v)}{'-' * (v < 0)}"),
    "parentheses": _format_numbers("change", lambda v: f"({-v})" if v < 0 else str(v)),
    "unit in the cells": _format_numbers("amount", lambda value: f"{value * 2.2:.2f} lb"),
    "unit in the header": Spelling(("amount",), lambda values: values * 2.2, header="{} (lb)"),
    "unstated metric prefix": Spelling(("amount",), lambda values: values * 1000),
}

LEFT_TO_THE_ANALYST = {
    "blank for no": _recode("event", {"no": ""}),
    "serial dates from 1904": Spelling(
        ("entered", "ended"), lambda dates: (dates - pd.Timestamp("1904-01-01")).dt.days
    ),
    "exchanged codes": _recode("male", {1: 0, 0: 1}),
    "unstated small factor": Spelling(("amount",), lambda values: values * 1.2),
    "zero for missing": Spelling(("change",), lambda values: values.mask(values.index % 7 == 0, 0)),
}
"""The differences that no file shows. The manual lists them as checks for the analyst."""

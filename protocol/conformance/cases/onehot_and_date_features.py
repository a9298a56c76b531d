"""Conformance tests for the definition and encoding of one-hot and date features (SPEC 2.5.6, 7.1.9
to 7.1.11).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from math import cos, pi, sin
from typing import Final

from protocol.cards.task_requirements import DERIVED_COLUMNS
from protocol.cards.tasks import DATE_PARTS, MAX_LISTED, MAX_TEXTS, Column
from protocol.signed_envelopes import sign_card
from protocol.wire import build

from ..case import Level, add_case, case
from ..fixtures import Kit
from ..peer_test_harness import Trial
from .card_fields import ColumnFields
from .dissemination import RECORDS, check_card_forwarded, check_card_ignored
from .exchange_fixtures import check_arrays_close
from .sample_messages import pack, to_fields
from .task_fixtures import OWNER, accept_task, make_manifest
from .tasks import make_task

# Task card validation.

NAMED: Final[ColumnFields] = {"name": "ward: ICU", "is_gappy": False}
ICU: Final[ColumnFields] = {**NAMED, "source": "ward", "texts": ["ICU"]}
OTHER: Final[ColumnFields] = {
    **ICU,
    "name": "ward: other",
    "texts": ["ICU", "Surgery", ""],
    "is_other": True,
}
MONDAY: Final[ColumnFields] = {
    "name": "booked: monday",
    "is_gappy": True,
    "source": "booked",
    "part": "monday",
}
PARTS: Final[list[ColumnFields]] = [
    {**MONDAY, "name": f"booked: {part}", "part": part} for part in DATE_PARTS
]


def make_category_columns(count: int) -> list[ColumnFields]:
    """Return feature definitions that list `count` category values in total, for testing a task's
    limit on categories.
    """
    texts = list(map(str, range(MAX_TEXTS)))
    return [
        {**ICU, "name": f"c{k}", "texts": texts[: count - k]} for k in range(0, count, MAX_TEXTS)
    ]


def make_card(
    t: Trial, columns: Sequence[ColumnFields], needs: Sequence[str] = (DERIVED_COLUMNS,)
) -> bytes:
    """Return a signed task definition with the given columns."""
    author = t.kit.new_member()
    ordered = [
        {name: column.get(name) for name in Column.__dataclass_fields__ if name in column}
        for column in columns
    ]
    body = {**to_fields(make_task(t, author)), "columns": ordered}
    if needs:
        body["needs"] = needs
    return sign_card("task", pack(body), author.key)


GOOD: Final[Mapping[str, Sequence[ColumnFields]]] = {
    "one-hot columns": [ICU, OTHER],
    "a column for each part of a date": PARTS,
    f"{MAX_LISTED:,} categories": make_category_columns(MAX_LISTED),
}

BAD: Final[Mapping[str, tuple[str, Sequence[ColumnFields]]]] = {
    "a column that has both `texts` and `part`": ("7.1.9", [{**ICU, "part": "monday"}]),
    "a `source` but neither `texts` nor `part`": ("7.1.9", [{**NAMED, "source": "ward"}]),
    "`texts` but no `source`": ("7.1.9", [{**NAMED, "texts": ["ICU"]}]),
    "`part` but no `source`": (
        "7.1.9",
        [{"name": "booked: monday", "is_gappy": True, "part": "monday"}],
    ),
    "`is_other` but no `texts`": ("7.1.9", [{"name": "a", "is_gappy": False, "is_other": False}]),
    "a one-hot column with a range": ("7.1.9", [{**ICU, "low": 0.0, "high": 1.0}]),
    "a one-hot column marked `is_category`": ("7.1.9", [{**ICU, "is_category": True}]),
    "a column derived from the target": ("7.1.9", [{**ICU, "source": "y"}]),
    "a duplicate category": ("7.1.10", [{**ICU, "texts": ["ICU", "ICU"]}]),
    "a nullable one-hot column": ("7.1.10", [{**ICU, "is_gappy": True}]),
    f"{MAX_LISTED + 1:,} categories": ("7.1.10", make_category_columns(MAX_LISTED + 1)),
    "a category name of 65 bytes": ("2.5.6", [{**ICU, "texts": ["x" * 65]}]),
    "an empty category list": ("2.5.6", [{**ICU, "texts": []}]),
    "a column whose source is a number": ("2.5.6", [{**ICU, "source": 1}]),  # type: ignore[typeddict-item]
}
"""Invalid columns and the clause they violate. A peer need not know these rules and may forward
such cards.
"""


def _add_valid_case(what: str, columns: Sequence[ColumnFields]) -> None:
    add_case(
        "4.6.1",
        f"a task with {what} is forwarded",
        lambda t: check_card_forwarded(t, "task", make_card(t, columns)),
        profile=RECORDS,
        level=Level.SHOULD,
    )


def _add_invalid_case(what: str, clause: str, columns: Sequence[ColumnFields]) -> None:
    add_case(
        clause,
        f"a task with {what} is ignored without penalty",
        lambda t: check_card_ignored(t, "task", make_card(t, columns)),
        profile=RECORDS,
    )


for _what, _columns in GOOD.items():
    _add_valid_case(_what, _columns)
for _what, (_clause, _columns) in BAD.items():
    _add_invalid_case(_what, _clause, _columns)


@case(
    "7.1.9",
    "a task with a derived column that omits `made-columns` is ignored without penalty",
    profile=RECORDS,
)
def missing_requirement(t: Trial) -> None:
    check_card_ignored(t, "task", make_card(t, [ICU], needs=()))


# Encoded values.


TOLERANCE: Final = 1e-9
"""Tolerance for rounding in implementations that compute with seconds since an epoch."""


def check_encoding(
    t: Trial,
    columns: Sequence[ColumnFields],
    cells: Sequence[Sequence[str]],
    wanted: Sequence[Sequence[float]],
) -> None:
    """Check that the tested peer converts the raw table rows `cells` to the numeric feature rows
    `wanted`.

    Peers never send rows, so the check compares their sufficient statistics (SPEC 7.3.1).
    """
    rows = [(*features, float(k)) for k, features in enumerate(wanted)]
    table = [(*row, k) for k, row in enumerate(cells)]
    features = tuple(build(Column, dict(column)) for column in columns)
    fixture = accept_task(t, table, columns=features, needs=(DERIVED_COLUMNS,))
    size = len(rows[0])
    arrays = make_manifest(rows=(), starter=(), sums=(size,), second=(size * (size + 1) // 2,))
    one = fixture.make_exchange(
        fixture.part_spec(arrays=arrays), dict(Kit.statistics([(0.0,) * size], starter=1.0))
    )
    check_arrays_close(one.peek_state(), dict(Kit.statistics(rows)), "encoded features", TOLERANCE)


def wards(*texts: str) -> list[tuple[str]]:
    return [(text,) for text in texts]


@case("7.1.10", "listed and unlisted categories are one-hot encoded", profile=OWNER)
def one_hot_encoding(t: Trial) -> None:
    cells = wards(*["ICU", "Surgery", "Oncology"] * 6)
    check_encoding(t, [ICU, OTHER], cells, [(1, 0), (0, 0), (0, 1)] * 6)


@case("7.1.10", "a missing value is a listed category or counts as other", profile=OWNER)
def missing_category(t: Trial) -> None:
    missing: ColumnFields = {**ICU, "name": "ward: missing", "texts": [""]}
    other: ColumnFields = {**OTHER, "texts": ["ICU"]}
    check_encoding(t, [missing, other], wards(*["ICU", ""] * 6), [(0, 0), (1, 1)] * 6)


@case(
    "7.1.10",
    "categories match regardless of case, spacing and a final period",
    profile=OWNER,
    level=Level.SHOULD,
)
def spelling_variants(t: Trial) -> None:
    two_words: ColumnFields = {**ICU, "texts": ["Day Clinic"]}
    check_encoding(
        t,
        [two_words],
        wards(*["Day Clinic", "day clinic", "DAY  CLINIC.", "Dayclinic"] * 6),
        [(1,), (1,), (1,), (0,)] * 6,
    )


@case(
    "7.1.10", "a listed category with four rows counts as itself", profile=OWNER, level=Level.SHOULD
)
def rare_category(t: Trial) -> None:
    check_encoding(
        t, [ICU, OTHER], wards(*["ICU"] * 4, *["Surgery"] * 5), [(1, 0)] * 4 + [(0, 0)] * 5
    )


TIMESTAMPS: Final = (
    "2024-02-29 06:30",
    "1999-12-31 23:15",
    "2000-04-01 07:30",
    "2023-07-03 00:00",
    "2025-10-15 12:45",
)
DAYS: Final = DATE_PARTS[:6]
TIME_FEATURES: Final = [part for part in DATE_PARTS if "day-" in part]
DATE_FEATURES: Final = [part for part in DATE_PARTS if part not in TIME_FEATURES]


def compute_date_features(written: str) -> dict[str, float]:
    """Compute all date features of a date, time or timestamp. Omitted fields default to 2000-01-01
    00:00.
    """
    start = datetime(2000, 1, 1)
    moment = datetime.fromisoformat(written if "-" in written else f"{start.date()} {written}")
    t, h = (moment - start).total_seconds() / 86_400, moment.hour + moment.minute / 60
    angles = {"day": 2 * pi * h / 24, "half-day": 4 * pi * h / 24, "year": 2 * pi * t / 365.25}
    waves = {
        f"{name}-{wave.__name__}": wave(angle)
        for name, angle in angles.items()
        for wave in (sin, cos)
    }
    return (
        {day: float(moment.weekday() == k) for k, day in enumerate(DAYS)}
        | waves
        | {"years": t / 365.25}
    )


def _add_date_case(what: str, cells: Sequence[str], available: Sequence[str]) -> None:
    """Register a conformance test of how the tested peer converts the date or time strings `cells`
    to numeric features.

    `available` names the features that these strings determine. The peer must treat the others as
    missing.
    """

    def run(t: Trial) -> None:
        indicators = [float(part in available) for part in DATE_PARTS]
        features = [
            [compute_date_features(cell)[part] if part in available else 0.0 for part in DATE_PARTS]
            for cell in cells
        ]
        check_encoding(
            t, PARTS, [(cell,) for cell in cells], [[*row, *indicators] for row in features]
        )

    add_case("7.1.11", what, run, profile=OWNER)


_add_date_case("every part of dates with times", TIMESTAMPS, DATE_PARTS)
_add_date_case(
    "a date without a time among timestamps means midnight",
    [*TIMESTAMPS[1:], TIMESTAMPS[0][:10]],
    DATE_PARTS,
)
_add_date_case(
    "dates without times have missing time-of-day features",
    [written[:10] for written in TIMESTAMPS],
    DATE_FEATURES,
)
_add_date_case(
    "times without dates have only time-of-day features",
    [written[11:] for written in TIMESTAMPS],
    TIME_FEATURES,
)

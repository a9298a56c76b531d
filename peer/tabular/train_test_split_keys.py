"""The columns that determine a train/test split, and detection of rows that a random split would
leak into the test set.
"""

from __future__ import annotations

import hashlib
import re
import shlex
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.tasks import Task

from ..learning.encoded_dataset import Rows
from ..learning.errors import DataError
from ..learning.holdout import Hashes, distinguish_duplicates, mix_bits
from ..learning.stats.sufficient_statistics import Floats
from ..text.cell_text import MISSING, find_similar_name
from ..text.user_messages import add_hint
from .dates.date_formats import detect_date_format
from .io.cells.fast_numbers import factorize
from .io.delimited.tokenizer import Block
from .io.table import Table, read_table
from .mapping.column_mapping import resolve_task_mapping

MAX_HASHED_COLUMNS: Final = 12
"""Number of feature columns that identify a row. More would cost time without telling more rows
apart.
"""

SAMPLE_ROWS: Final = 20_000
"""Number of leading rows searched for repeated identifiers and time order."""

MIN_DISTINCT: Final = 10
"""A column with fewer distinct values is a category rather than an identifier or a time axis."""

IDENTIFIER_NAME: Final = re.compile(
    r"(?i:(.*[\W_])?(id|uuid|mrn|pid|usubjid|subjid)|id[\W_].*"
    r"|(patient|pat|subject|participant|person|customer|client|user|household|case|record|serial)(en)?[\W_]?(id|no|nr|number|code|key)?\.?)"
    r"|.*[a-z]I[Dd]"
)
TIME_NAME: Final = re.compile(
    r"(.*[\W_])?(year|date|time|timestamp|day|week|period)", re.IGNORECASE
)

SUBJECT_NUMBER: Final = re.compile(r"([A-Za-z]{1,8}[-_]?)?[0-9]{1,12}")

SUBJECT_SAMPLE_ROWS: Final = 5000

LETTER: Final = re.compile(r"[^\W\d_]")
DIGIT: Final = re.compile(r"\d")

MAX_SUBJECT_SHARE: Final = 0.1
"""The largest share of the rows that one subject has. Categories tend to have a common value."""

MAX_CATEGORY_NAMES: Final = 60
"""The number of distinct words above which a column names subjects, even if they have no digits."""

ADVICE: Final = {
    "split_by": (
        "{} repeats, so related rows are used for both training and testing, and scores may be optimistic.",
        "To keep groups together",
    ),
    "split_time": (
        "The rows form a time series in {}, so scores on random test rows may be optimistic.",
        "To test on the latest rows",
    ),
}


@dataclass(frozen=True, slots=True, eq=False)
class SplitColumns:
    """Each row's content hash, group and time, which determine whether it is a training or a test
    row.

    `identifiers` and `time_axes` name the columns that would suit a grouped or a chronological
    split.
    """

    hashes: Hashes
    groups: Hashes | None
    times: Floats | None
    identifiers: list[str]
    time_axes: list[str]

    def suggest_split(self, target: str) -> dict[str, str]:
        """Suggest columns for a grouped or chronological train/test split, where a random split
        would leak information.

        The result maps "split_by" to an identifier column and "split_time" to a time column, if the
        table has them.
        """
        candidates = {"split_by": self.identifiers, "split_time": self.time_axes}
        return {
            option: name
            for option, names in candidates.items()
            for name in reversed(names)
            if name != target
        }


def format_split_advice(task: str, suggested: Mapping[str, str]) -> list[str]:
    """Return warnings that a random train/test split may leak information, each with the command
    that switches to a grouped or chronological split.
    """
    warnings: list[str] = []
    for option, column in suggested.items():
        problem, purpose = ADVICE[option]
        command = shlex.join(
            ["chinwag", "task", "accept", task, "--" + option.replace("_", "-"), column]
        )
        warnings.append(add_hint(problem.format(column), f"{purpose}: {command}"))
    return warnings


def choose_hashed_columns(
    task: Task, rows: Rows, table: Table, mapping: Mapping[str, str]
) -> list[str]:
    """Choose the file columns whose hash identifies a row in the train/test split: the target and
    the features with most distinct values.

    Dates are omitted because spreadsheets rewrite them.
    """
    by_variety = sorted(
        enumerate(task.columns), key=lambda item: -len(np.unique(rows.X[:SAMPLE_ROWS, item[0]]))
    )
    features = list(dict.fromkeys(column.origin for _, column in by_variety if column.part is None))
    mapping = resolve_task_mapping(task, table, mapping)
    names = [mapping.get(name, name) for name in (*features[:MAX_HASHED_COLUMNS], task.target.name)]
    return [name for name in names if name in table.names] or list(table.names[:MAX_HASHED_COLUMNS])


class SplitColumnReader:
    """Collects the content hash, group (column `by`) and time (column `time`) of each row of a
    table, one block at a time. Raises DataError if either column is absent.
    """

    def __init__(
        self, table: Table, hashed: Sequence[str], by: str | None, time: str | None
    ) -> None:
        self._table = table
        self._hashed = hashed
        self._by = by
        self._time = time
        self._cells: dict[str, list[str]] = {name: [] for name in (by, time) if name}
        self._places = {name: _locate(table, name) for name in (*self._cells, *hashed)}
        self._samples: dict[int, list[str]] = {}
        self._hashes: list[Hashes] = []
        self._n_rows = 0

    def add(self, block: Block) -> None:
        table = self._table
        if self._hashed and not self._n_rows and not self._cells:
            self._samples = {
                k: [] for k, name in enumerate(table.names) if _is_candidate(name, block.columns[k])
            }
        hashes = np.zeros(len(block.lines), dtype=np.uint64)
        for name in self._hashed:
            place = self._places[name]
            hashes = mix_bits(hashes ^ _hash_values(table, place, block.columns[place]))
        self._hashes.append(hashes)
        for name, column in self._cells.items():
            column += block.columns[self._places[name]]
        for place, sample in self._samples.items() if self._n_rows < SAMPLE_ROWS else ():
            sample += block.columns[place]
        self._n_rows += len(hashes)

    def finish(self, is_kept: NDArray[np.bool_]) -> SplitColumns:
        """Return the columns of the rows in the mask `is_kept`. Raises DataError if the groups or
        times are unusable.
        """
        table = self._table
        by = self._by
        time = self._time
        samples = self._samples
        if self._n_rows != len(is_kept):
            raise DataError(f"{table.source.label} changed while it was read.", "try again")
        groups = _hash_groups(self._cells[by])[is_kept] if by else None
        times = (
            _parse_times(table, self._places[time], self._cells[time])[is_kept] if time else None
        )
        if groups is not None and len(np.unique(groups)) < 2:
            raise DataError(
                f"{by} has the same value in every row, so it cannot split them.",
                "choose another column for --split-by",
            )
        if times is not None and len(np.unique(times[np.isfinite(times)])) < 2:
            raise DataError(
                f"{time} does not hold two different dates or numbers.",
                "choose another column for --split-time",
            )
        is_identifier = {k: may_be_identifier(table.names[k], samples[k]) for k in samples}
        identifiers = [
            table.names[k]
            for k, sample in samples.items()
            if is_identifier[k] and _has_repeats(sample)
        ]
        identifiers.sort(key=_has_identifier_name, reverse=True)
        axes = [
            table.names[k]
            for k, sample in samples.items()
            if not is_identifier[k] and _is_ordered(_parse_times(table, k, sample))
        ]
        return SplitColumns(np.concatenate(self._hashes)[is_kept], groups, times, identifiers, axes)


def read_split_columns(
    table: Table,
    is_kept: NDArray[np.bool_],
    hashed: Sequence[str],
    by: str | None,
    time: str | None,
) -> SplitColumns:
    """Return the result of a `SplitColumnReader` from a pass of its own. Raises DataError."""
    reader = SplitColumnReader(table, hashed, by, time)
    for block in table.blocks():
        reader.add(block)
    return reader.finish(is_kept)


def read_groups(table: Table, is_kept: NDArray[np.bool_], by: str, row_hashes: Hashes) -> Hashes:
    """Return the group of each kept row for a split in which no row may move another.

    A row without an identifier is a group of its own. It is placed by its entry in `row_hashes`,
    not by its position among such rows.
    """
    index = _locate(table, by)
    cells = [cell for block in table.blocks() for cell in block.columns[index]]
    if len(cells) != len(is_kept):
        raise DataError(f"{table.source.label} changed while it was read.", "try again")
    groups = _hash_groups(cells)[is_kept]
    is_missing = _mark_missing(cells)[is_kept]
    groups[is_missing] = distinguish_duplicates(row_hashes[is_missing])
    return groups


def find_time_axis(table: Table, target: str) -> str | None:
    """Return the column by which the leading rows of a table are ordered in time, or None."""
    return _suggest_for_leading_rows(table, target).get("split_time")


def find_time_split(source: str, target: str) -> str | None:
    """Return the time axis of a file, unless its rows also form groups."""
    try:
        suggested = _suggest_for_leading_rows(read_table(source), target)
    except DataError:
        return None  # Reading the rows reports this, together with its remedy.
    if "split_by" in suggested:
        return None
    return suggested.get("split_time")


def _suggest_for_leading_rows(table: Table, target: str) -> dict[str, str]:
    reader = SplitColumnReader(table, table.names[:1], None, None)
    n_rows = 0
    for block in table.blocks():
        reader.add(block)
        n_rows += len(block.lines)
        if n_rows >= SAMPLE_ROWS:
            break
    if not n_rows:
        return {}
    return reader.finish(np.ones(n_rows, bool)).suggest_split(target)


def find_subject_column(table: Table, target: str) -> str | None:
    """Return a column other than `target` that identifies subjects with several rows.

    The first one with the name of an identifier is preferred.
    """
    samples: dict[int, list[str]] = {}
    for block in table.blocks():
        samples = samples or {
            place: []
            for place, name in enumerate(table.names)
            if name != target and may_be_identifier(name, block.columns[place])
        }
        for place, sample in samples.items():
            sample += block.columns[place]
        if all(len(sample) >= SAMPLE_ROWS for sample in samples.values()):
            break
    names = [table.names[k] for k, sample in samples.items() if _has_repeats(sample)]
    return max(names, key=_has_identifier_name, default=None)


def _has_identifier_name(name: str) -> bool:
    return IDENTIFIER_NAME.fullmatch(name) is not None


def may_be_identifier(name: str, cells: Sequence[str]) -> bool:
    """Return True if a column's name or first cells suggest that it identifies subjects."""
    if _has_identifier_name(name) or may_identify_subjects(name, cells):
        return True
    return not TIME_NAME.fullmatch(name) and _recurs_like_subjects(cells[:SUBJECT_SAMPLE_ROWS])


def _recurs_like_subjects(cells: Sequence[str]) -> bool:
    """Return True if the cells hold many names that recur in any order, none of them in many rows.

    The names must be codes such as P0017, or too many for a category.
    """
    if not any(map(LETTER.search, cells[:MIN_DISTINCT])):
        return False
    counts = Counter(cell for cell in cells if cell.lower() not in MISSING)
    if not 2 * MIN_DISTINCT <= len(counts) <= 0.6 * counts.total():
        return False
    if max(counts.values()) > MAX_SUBJECT_SHARE * counts.total():
        return False
    if not all(map(LETTER.search, counts)) or detect_date_format(list(counts)) is not None:
        return False
    return len(counts) > MAX_CATEGORY_NAMES or all(map(DIGIT.search, counts))


def _mark_missing(cells: Sequence[str]) -> NDArray[np.bool_]:
    return np.array([cell.lower() in MISSING for cell in cells], dtype=bool)


def _locate(table: Table, name: str) -> int:
    if name not in table.names:
        near = find_similar_name(name, table.names)
        hint = f" Did you mean {near!r}?" if near else ""
        raise DataError(
            f"{table.source.label} has no column {name!r} to split by.{hint}", "chinwag data check"
        )
    return table.names.index(name)


def _hash_texts(cells: Sequence[str]) -> Hashes:
    distinct, indices = factorize(cells)
    digests = [
        hashlib.blake2b(cell.casefold().encode(errors="replace"), digest_size=8).digest()
        for cell in distinct
    ]
    return np.frombuffer(b"".join(digests), "<u8").astype(np.uint64)[indices]


def _hash_values(table: Table, place: int, cells: Sequence[str]) -> Hashes:
    """Return a 64-bit hash of each cell's value.

    Numbers are rounded to float32 first, so the hashes survive a spreadsheet dropping trailing
    digits.
    """
    numbers, invalid = table.parse_numbers(place, cells)
    with np.errstate(over="ignore"):
        hashes = (
            np.where(np.isnan(numbers), np.inf, numbers + 0.0)
            .astype(np.float32)
            .view(np.uint32)
            .astype(np.uint64)
        )
    if invalid:
        rows = np.array(invalid)
        hashes[rows] = _hash_texts(cells)[rows]
    return hashes


def _hash_groups(cells: Sequence[str]) -> Hashes:
    """Hash identifiers so that 007, 7 and 7.0 are equal. Each row without an identifier is a group
    of its own.
    """
    hashes = _hash_texts([cell.removesuffix(".0").lstrip("0") or cell[:1] for cell in cells])
    is_missing = _mark_missing(cells)
    hashes[is_missing] = distinguish_duplicates(hashes[is_missing])
    return hashes


def _parse_times(table: Table, place: int, cells: Sequence[str]) -> Floats:
    """Convert a column of dates or numbers to sort keys for a chronological train/test split.

    A missing time becomes minus infinity, which places its row in the training set.
    """
    form = detect_date_format(cells)
    if form is None:
        numbers = table.parse_numbers(place, cells)[0]
        return np.where(np.isnan(numbers), -np.inf, numbers)
    moments = form.parse(cells)
    return np.where(np.isnat(moments), -np.inf, moments.astype(np.int64))


def _is_candidate(name: str, cells: Sequence[str]) -> bool:
    """Return True if a column's name or first values suggest a subject identifier or a timestamp by
    which to split training and test rows.
    """
    texts = [cell for cell in cells[:MIN_DISTINCT] if not cell.replace(".", "", 1).isdigit()]
    return bool(
        may_be_identifier(name, cells)
        or TIME_NAME.fullmatch(name)
        or detect_date_format(texts or [""])
    )


def may_identify_subjects(name: str, cells: Sequence[str]) -> bool:
    """Return True if a column's first cells look like the numbers of subjects with several rows
    each, whatever its name.

    The rows of each number must be adjacent, or all numbers must be equally frequent, as in a panel
    that is sorted by visit.
    """
    if not cells or not SUBJECT_NUMBER.fullmatch(cells[:1][0]) or TIME_NAME.fullmatch(name):
        return False
    sample = list(cells[:SUBJECT_SAMPLE_ROWS])
    counts = Counter(sample)
    if not 2 * MIN_DISTINCT <= len(counts) <= 0.6 * len(sample) or not all(
        map(SUBJECT_NUMBER.fullmatch, counts)
    ):
        return False
    if all(map(str.isdecimal, counts)):
        low, high = min(map(int, counts)), max(map(int, counts))
        if (low > 1 and high <= 120) or 1900 <= low <= high <= 2100:
            # These are ages, scores or years.
            return False
    n_runs = sum(1 for _ in groupby(sample))
    is_balanced = (
        len(set(counts.values())) == 1
        and len(counts) > len(sample) / len(counts)
        and sample[0] != "0"
    )
    return n_runs == len(counts) or is_balanced


def _has_repeats(cells: Sequence[str]) -> bool:
    present = [cell for cell in cells if cell.lower() not in MISSING]
    return MIN_DISTINCT <= len(set(present)) <= 0.95 * len(present)


def _is_ordered(times: Floats) -> bool:
    """Return True if a column looks like a time axis: it has enough distinct values, and at least
    90% of its row-to-row changes go in one direction.

    The tolerance allows for several time series stacked in one file.
    """
    times = times[np.isfinite(times)]
    steps = np.sign(np.diff(times))
    return len(np.unique(times)) >= MIN_DISTINCT and bool(
        abs(steps.sum()) >= 0.8 * np.count_nonzero(steps)
    )

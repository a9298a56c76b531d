"""Line-by-line conversion of fixed-width reports, ARFF files and doubly quoted CSV to ordinary
delimited text.

Each line yields exactly one line, so line numbers in messages still refer to the original file.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import pairwise
from typing import Final

LineConverter = Callable[[str], str]
"""A function that converts one line, without its newline, to delimited text."""

COLUMN_UNDERLINES: Final = re.compile(r"(?=.*---) *-+( +-+)+\s*")
"""Pattern for the line that marks the extent of each column in the output of SQL clients."""

MIN_ALIGNED_FRACTION: Final = 0.8
"""Fraction of the lines of a fixed-width report that must fit its columns. The others may be a
footer.
"""

ARFF_ATTRIBUTE: Final = re.compile(r"""@attribute\s+('[^']*'|"[^"]*"|[^\s{]+)""", re.IGNORECASE)


def detect_line_converter(head: Sequence[str]) -> LineConverter | None:
    """Detect an ARFF, fixed-width or doubly quoted CSV file from its first lines (`head`).

    Return a function that converts each line to ordinary delimited text, or None for any other
    file.
    """
    lines = [line.rstrip() for line in head if line.strip()]
    names = [found[1].strip("'\"") for line in lines if (found := ARFF_ATTRIBUTE.match(line))]
    if names and "@data" in map(str.lower, lines) and not lines[-1].startswith("{"):
        # Braces enclose sparse rows.
        return partial(_convert_arff_line, names)
    if (
        len(lines) > 1
        and all(map(_is_one_quoted_cell, lines))
        and len(set(map(len, csv.reader(map(_unquote_line, lines))))) == 1
    ):
        return _unquote_line if "," in lines[0] else None
    if at := next((k for k, line in enumerate(lines) if COLUMN_UNDERLINES.fullmatch(line)), 0):
        starts = [run.start() for run in re.finditer("-+", lines[at])][1:]
        aligned = [_is_aligned(starts, line) for line in lines[at - 1 :]]
        if aligned[0] and sum(aligned) >= MIN_ALIGNED_FRACTION * len(aligned):
            return partial(_split_fixed_width_line, starts)
    return None


def _is_one_quoted_cell(line: str) -> bool:
    return len(line) > 1 and line[0] == line[-1] == '"' and '"' not in line[1:-1].replace('""', "")


def _unquote_line(line: str) -> str:
    """Remove the quotes that a spreadsheet adds when it saves a CSV file that it opened as a single
    column.
    """
    line = line.rstrip()
    return line[1:-1].replace('""', '"') if _is_one_quoted_cell(line) else line


def _is_aligned(starts: Sequence[int], line: str) -> bool:
    return len(line) > starts[0] and all(line[start - 1 : start] in ("", " ") for start in starts)


def _split_fixed_width_line(starts: Sequence[int], line: str) -> str:
    if not _is_aligned(starts, line):
        return line
    return _join_cells(line[start:end] for start, end in pairwise([0, *starts, len(line)]))


def _convert_arff_line(names: Sequence[str], line: str) -> str:
    if line.lstrip().startswith(("@", "%")):
        return _join_cells(names) if line.strip().lower() == "@data" else ""
    quote = '"' if re.search(r'(^|,) *"', line) else "'"
    return _join_cells(
        next(csv.reader([line], quotechar=quote, escapechar="\\", skipinitialspace=True))
    )


def _join_cells(cells: Iterable[str]) -> str:
    return "\t".join(
        '"' + cell.replace('"', '""') + '"' if '"' in cell or "\t" in cell else cell
        for cell in map(str.strip, cells)
    )

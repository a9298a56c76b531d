"""Detection of a file's delimiter and header from a sample of its first lines."""

from __future__ import annotations

import hashlib
import re
import zlib
from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from ....learning.errors import DataError
from ....text.user_messages import suggest_options
from ..cells.cell_type_detection import COMMENT, compare_kinds, fits_kinds, mask_row
from ..formats.conversion_to_csv import check_column_count
from ..reading import Layout, get_reading
from ..source_spec import Source, split_names
from ..text_table import (
    EmptyTable,
    MissingHeader,
)
from .header_detection import (
    RARE_SEPARATORS,
    SEPARATORS,
    Header,
    Sample,
    detect_header,
    detect_separator,
)
from .non_data_row_filter import RowPattern
from .tokenizer import Dialect, read_samples

SEP_DIRECTIVE: Final = re.compile(r"sep=(.)", re.IGNORECASE)
"""Excel's first-line directive that declares the delimiter."""

ADD_HEADER_HINT: Final = suggest_options(
    "add --header NAME,NAME,… to name the columns, --header none to number them, or --header LINE if that line names them",
    "name the columns, or give the line of the header",
    "header",
)

MARKUP: Final = re.compile(r"<(!doctype|html|head|body|table|meta|\?xml)", re.IGNORECASE)

MAX_CACHED_LAYOUTS: Final = 16
"""Number of layouts that are remembered. Loading a task opens its file five times, and detection is
most of the time for a small file.
"""


_layouts: dict[tuple[object, ...], tuple[int, Header, RowPattern]] = {}
"""The index of the chosen sample, the header and the row pattern for the inputs of recent calls of
`_find_layout`.
"""


class DetectedLayout(NamedTuple):
    """The sample of the chosen delimiter, the header, and the appearance of data rows if some lines
    may be none. `record` is what the file's dataset stores of these.
    """

    sample: Sample
    header: Header
    pattern: RowPattern | None
    record: Layout | None = None


def detect_layout(source: Source, dialect: Dialect, only_column: str | None) -> DetectedLayout:
    """Return the layout of a file. Rows that were appended since its dataset stored one change
    neither the delimiter nor the header. Raises DataError.
    """
    stored = get_reading(source).layout
    if stored is None or stored.size_bytes >= dialect.end:
        return _infer_layout(source, dialect, only_column)
    try:
        found = _infer_layout(source, dialect, only_column)
    except DataError:
        earlier = _recall_layout(source, dialect, stored)
        if earlier is None:
            raise
        return earlier
    if found.record is None or found.record.has_same_table(stored):
        return found
    return _recall_layout(source, dialect, stored) or found


def follow_layout(source: Source, dialect: Dialect, like: DetectedLayout) -> DetectedLayout | None:
    """Return the layout of a file that plainly continues another one of its folder, or None.

    Detection takes most of the time for a small file. It has nothing to decide if the first line is
    the same header, and every other one is a complete row with values of the same kinds.
    """
    pattern = like.pattern
    is_plain = like.header.above == 1 and like.sample.lines[0] == 1 and not like.header.notes
    if pattern is None or not is_plain or dialect.converted or "header" in source.layout:
        return None
    [sample] = read_samples(source, dialect, [like.sample.separator])
    if len(sample.rows) < 2 or sample.rows[0] != like.sample.rows[0] or sample.lines[0] != 1:
        return None
    names, *rows = sample.rows
    for cells in {mask_row(cells): cells for cells in rows}.values():
        values, labels = compare_kinds(cells, pattern.kinds)
        if len(cells) != len(names) or labels or not values:
            return None
    return DetectedLayout(
        sample, like.header, RowPattern.learn(pattern.kinds, names, [names], rows)
    )


def _recall_layout(source: Source, dialect: Dialect, stored: Layout) -> DetectedLayout | None:
    """Return the stored layout, or None if the file has lost the lines that showed it."""
    try:
        earlier = _infer_layout(source, replace(dialect, end=stored.size_bytes), None)
    except DataError:
        return None
    return earlier if earlier.record == stored else None


def _infer_layout(source: Source, dialect: Dialect, only_column: str | None) -> DetectedLayout:
    samples = _sample_file(source, dialect)
    converted = dialect.converted
    if converted is not None and converted.has_schema and len(samples[0].rows[0]) > 1:
        return DetectedLayout(samples[0], Header(tuple(samples[0].rows[0]), 1), None)
    if only_column is not None and _has_one_column(samples, only_column):
        sample = _choose_one_column_sample(source.label, samples)
        return DetectedLayout(sample, Header((sample.rows[0][0],), 1), None)
    declared = source.layout.get("header")
    sample, header, pattern = _get_layout(
        source.label, samples, declared, starts_at_header=find_header_line(source) is not None
    )
    header_checksum = _hash_text(repr(header.names))
    record = Layout(
        sample.separator, header.above, header_checksum, dialect.end, _hash_text(sample.text)
    )
    return DetectedLayout(sample, header, pattern, record)


def find_header_line(source: Source) -> int | None:
    """Return the line that a source's option "header" names, if it names one."""
    declared = source.layout.get("header", "")
    return int(declared) if re.fullmatch(r"[1-9][0-9]{0,8}", declared) else None


def _hash_text(text: str) -> int:
    return zlib.crc32(text.encode("utf-8", "surrogatepass"))


def _sample_file(source: Source, dialect: Dialect) -> list[Sample]:
    """Parse a file's first rows once with each candidate delimiter, and return these samples.

    Raises DataError for empty files, HTML and XML.
    """
    name = source.label
    known = dialect.converted.separator if dialect.converted else None
    samples = [
        sample
        for sample in read_samples(source, dialect, known or [*SEPARATORS, *RARE_SEPARATORS])
        if sample.rows
    ]
    if not samples:
        raise EmptyTable(
            f"{name} is empty{f' below line {dialect.above}' if dialect.above else ''}."
        )
    first = samples[0].separator.join(samples[0].rows[0])
    if MARKUP.match(first):
        raise DataError(
            f"{name} is a web page or XML, not a text table.",
            "open it in a spreadsheet and save it as CSV",
        )
    if directive := SEP_DIRECTIVE.match(first):
        separators = directive[1] if directive[1] != '"' else SEPARATORS
        return read_samples(source, replace(dialect, above=samples[0].lines[0]), separators)
    for sample in samples:
        if sample.separator != " ":
            check_column_count(name, min(map(len, sample.rows)))
    return samples


def _has_one_column(samples: Sequence[Sample], name: str) -> bool:
    """Return True if a file's first line is the given column name, or if no delimiter splits its
    lines.
    """
    if any(
        len(sample.rows[0]) == 1 and sample.rows[0][0].casefold() == name.casefold()
        for sample in samples
    ):
        return True
    return detect_separator(samples) is None


def _choose_one_column_sample(name: str, samples: Sequence[Sample]) -> Sample:
    """Return the sample of a delimiter that splits no line. If commas split some, they are decimal
    commas.
    """
    unsplit = {
        sample.separator: sample
        for sample in samples
        if all(len(cells) == 1 for cells in sample.rows)
    }
    for separator in ",;\t":
        if separator in unsplit:
            return unsplit[separator]
    raise DataError(
        f"{name} has one column name, but some of its lines have several values.",
        "add the other names to its header",
    )


def _get_layout(
    name: str, samples: Sequence[Sample], declared: str | None, *, starts_at_header: bool
) -> tuple[Sample, Header, RowPattern]:
    """Return the result of `_find_layout`, which is computed again only if the sampled text or the
    options have changed.
    """
    first = samples[0]
    digest = hashlib.sha256(first.text.encode("utf-8", "surrogatepass")).digest()
    separators = tuple(sample.separator for sample in samples)
    key = (digest, first.start, separators, declared, starts_at_header)
    layout = _layouts.get(key)
    if layout is None:
        sample, header, pattern = _find_layout(
            name, samples, declared, starts_at_header=starts_at_header
        )
        layout = (separators.index(sample.separator), header, pattern)
        if len(_layouts) >= MAX_CACHED_LAYOUTS:
            _layouts.clear()
        _layouts[key] = layout
    index, header, pattern = layout
    return samples[index], header, pattern


def _find_layout(
    name: str, samples: Sequence[Sample], declared: str | None, *, starts_at_header: bool
) -> tuple[Sample, Header, RowPattern]:
    """Find the delimiter, the header and the pattern of the data rows. Raises DataError if there is
    no table or no header.
    """
    if (found := detect_separator(samples)) is None:
        separators = ", ".join(SEPARATORS.values())
        raise DataError(
            f"{name} has one column only; a table needs a target and something to predict it from, separated by {separators}."
        )
    sample, body, at = found
    check_column_count(name, body.width)
    at = 0 if starts_at_header else None if declared == "none" else at
    if at is not None:
        header = detect_header(sample, body, at, is_declared=starts_at_header)
    else:
        first = body.find_first_row(sample.rows)
        if (
            not declared
            and first == 1
            and body.width / 2 < (count := len(sample.rows[0])) < body.n_used
        ):
            cause = f"line {sample.lines[0]} has {count} cells, but the rows have {body.width}"
            raise DataError(f"{name} has no header for all columns: {cause}.", ADD_HEADER_HINT)
        if not declared:
            raise MissingHeader(
                f"{name} has no header: line {sample.lines[first]} looks like the rows below it.",
                ADD_HEADER_HINT,
            )
        header = Header(
            ("",) * body.width,
            first,
            (f"The rows start at line {sample.lines[first]}.",) if first else (),
        )
    if declared and declared != "none" and not starts_at_header:
        names = split_names(declared)
        first = body.find_first_row(sample.rows)
        has_notes_below = any(
            COMMENT.match(cells[0]) for cells in sample.rows[header.above : first]
        )
        if has_notes_below or len(header.names) != len(names) == body.width:
            # The line that was taken for the header is a remark, or its words do not line up with
            # the columns.
            at = None
            header = Header(
                ("",) * body.width, first, (f"The rows start at line {sample.lines[first]}.",)
            )
        if len(names) != len(header.names):
            raise DataError(
                f"{name} has {len(header.names)} columns, but --header names {len(names)}.",
                ADD_HEADER_HINT,
            )
        header = replace(header, names=tuple(names))
    written = header.names if at is None else sample.rows[at]
    # Later copies of these lines are dropped, so a preamble line that could also be a data row must
    # not be among them.
    above = [
        cells
        for k, cells in enumerate(sample.rows[: header.above])
        if k >= (at or 0) or not fits_kinds(cells, body.kinds)
    ]
    return sample, header, RowPattern.learn(body.kinds, written, above, sample.rows[header.above :])

"""Reading of the data frames and files on which a study is rehearsed. Both pass through the reader
that a device uses.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np

from peer.analytics.dataset_snapshots import infer_columns, read_frame
from peer.analytics.site_mappings import require_site_answers
from peer.expressions.errors import StudyError
from peer.expressions.local_table import Frame
from peer.expressions.query_parser import describe_unknown_column
from peer.learning.errors import DataError
from peer.tabular.io.cells.fast_numbers import NumberCells
from peer.tabular.io.memory_source import MemorySource
from peer.text.reading_doubt import list_doubts
from peer.text.user_messages import get_plain_text
from protocol.studies.queries import NUMBER, StudyColumn
from protocol.studies.study_definition import StudyCard

from ..caller_warnings import warn_caller
from ..dataframe_encoding import build_memory_source, is_category_column


class SiteFileError(DataError, StudyError):
    """A rehearsal cannot read a site's file. Earlier releases raised only the first base class."""


def infer_site_columns(
    sites: Sequence[Any], names: Sequence[str], person: str | None
) -> list[StudyColumn]:
    """Infer the types of a study's columns. A file proposes its numbers and categories by default,
    and a data frame all its columns.
    """
    if isinstance(sites[0], str | Path):
        return infer_columns(str(sites[0]), names, person)
    frames = [site for site in sites if hasattr(site, "columns")]
    names = [name for name in names or map(str, frames[0].columns) if name != person]
    return [_infer_column(name, frames) for name in names]


def _infer_column(name: str, frames: Sequence[Any]) -> StudyColumn:
    """Infer a column's type from its dtype or, if it holds text, from the first frame that has
    values in it.
    """
    sources = [_open_frame(frame, [name], number) for number, frame in enumerate(frames, 1)]
    if any(
        is_category_column(frame[key])
        for frame in frames
        for key in frame.columns
        if str(key) == name
    ):
        return StudyColumn(name, False)
    texts = [
        source
        for source in sources
        if not isinstance(source.columns[name], NumberCells) and any(source.columns[name])
    ]
    if not texts:
        return StudyColumn(name, True)
    try:
        return infer_columns(texts[0], [name], None)[0]
    except DataError:  # Times of day cannot be analysed as dates, but they can label groups.
        return StudyColumn(name, False)


def read_site(card: StudyCard, site: Any, number: int, mapping: Mapping[str, str]) -> Frame:
    """Read the study's columns from the data frame or file of the site with the given number, and
    warn of the reader's assumptions.
    """
    if isinstance(site, str | Path):
        frame, notes = read_frame(card, str(site), mapping)
    else:
        source = _open_frame(
            site, [*(column.name for column in card.columns), *filter(None, [card.person])], number
        )
        try:
            frame, notes = read_frame(card, source, mapping)
        except DataError as error:
            raise StudyError(error.sentence) from None
    require_site_answers(number, list_doubts(notes))
    for note in notes:
        # The commands that the notes suggest apply only to real devices.
        assumption = get_plain_text(note)
        warn_caller(f"Site {number}: {assumption}", UserWarning)
    return frame


def _open_frame(frame: Any, names: Sequence[str], number: int) -> MemorySource:
    source = build_memory_source(frame, names, f"data frame {number}")
    for name in names:
        if name not in source.columns:
            raise StudyError(describe_unknown_column(name, list(map(str, frame.columns))))
        cells = source.columns[name]
        if isinstance(cells, NumberCells) and (np.abs(cells.values) > NUMBER.high).any():
            raise StudyError(f"{name} has a value that is infinite or beyond {NUMBER.high:g}.")
    return source

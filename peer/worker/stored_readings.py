"""The upkeep of a dataset's reading: it is stored when work first uses the rows, and extended when
the files change.

A dataset of release 0.16.0 or an earlier one has no record. Its first one holds what that release
has read, so that an upgrade edits no row.
"""

from __future__ import annotations

import hashlib
from dataclasses import replace
from pathlib import Path

import msgspec

from ..home.dataset_mappings import list_recodes
from ..home.datasets import Dataset, is_feed_table
from ..home.readings import TableReading, edit_reading, load_reading
from ..learning.embeddings import parse_embedding
from ..learning.errors import DataError
from ..tabular.io.reading import (
    ANSWER_OPTIONS,
    FORMER_READING,
    Reading,
    attach_reading,
    get_reading,
)
from ..tabular.io.source_spec import Source, format_selector
from ..tabular.io.table import process_table
from ..tabular.profiling.reading_inference import extend_reading


def restore_reading(
    home: Path, dataset: Dataset, source: Source, *, may_extend: bool, is_used: bool = False
) -> Source:
    """Return a source that carries the reading of its dataset. Raises ControlError.

    If it `may_extend` the record, the files are read once after each change. A dataset without a
    record gets one if it `is_used` by work, or was registered by an earlier release.
    """
    if parse_embedding(dataset.columns[:1]) is not None:
        return source  # The features of pictures, sounds and text are computed, and hold no codes.
    record = load_reading(home, dataset.id)
    options = ("header", "pivot", "carry", *ANSWER_OPTIONS)
    layout = format_selector(None, {name: source.layout.get(name) for name in options})
    stored = record.layouts.get(layout)
    if stored is not None:
        reading = stored.reading
    else:
        reading = Reading() if dataset.has_reading else FORMER_READING
    is_guessed = get_reading(source).is_encoding_guessed
    reading = msgspec.structs.replace(
        reading, answers=record.answers, is_encoding_guessed=is_guessed
    )
    recodes = list_recodes(dataset.mapping)
    inputs = (source.stat(), source.layout.get("encoding"), record.answers, recodes)
    state = hashlib.sha256(msgspec.json.encode(inputs)).hexdigest()[:16]
    if stored is None:
        is_due = is_used or (may_extend and not dataset.has_reading)
    else:
        is_due = may_extend and stored.state != state
    # A part of a log that exceeds the size limit lacks the earlier rows.
    if is_due and source.newest_bytes is None:
        extended = _extend(home, attach_reading(source, reading), recodes, stored, state)
        if extended is not None:
            with edit_reading(home, dataset.id) as latest:
                # Another process may have extended the same record meanwhile.
                if latest.layouts.get(layout) == stored:
                    latest.layouts[layout] = extended
            reading = extended.reading
    if reading == Reading():
        return replace(source, reading="")
    return attach_reading(source, reading)


def _extend(
    home: Path, source: Source, recodes: dict[str, str], stored: TableReading | None, state: str
) -> TableReading | None:
    """Return the extended record, or None if the file is unreadable, which its work reports."""
    ends = () if stored is None else stored.ends
    can_be_replaced = not is_feed_table(home, source.spelling)
    try:
        inferred = process_table(
            source,
            lambda table: extend_reading(table, recodes, ends, can_be_replaced=can_be_replaced),
        )
    except DataError:
        return None
    return TableReading(inferred.reading, state, inferred.ends)


def separate_answers(source: str) -> tuple[str, dict[str, str]]:
    """Split the options that a dataset's record stores from a source."""
    parsed = Source.parse(source)
    answers = {name: value for name, value in parsed.layout.items() if name in ANSWER_OPTIONS}
    if not answers and not parsed.reading:
        return source, {}
    layout = {name: value for name, value in parsed.layout.items() if name not in answers}
    return replace(parsed, layout=layout).spelling, answers


def store_answers(home: Path, dataset: Dataset, answers: dict[str, str]) -> None:
    """Store the owner's answers about a whole dataset. An empty one deletes the stored one. Raises
    ControlError.
    """
    if answers:
        with edit_reading(home, dataset.id) as record:
            merged = record.answers | answers
            record.answers = {name: value for name, value in merged.items() if value}

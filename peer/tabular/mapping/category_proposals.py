"""Detection of the classes and frequent categories in a local table that a task card lacks.

A label that is probably another spelling or coding of a known class is held back unless the owner
insists, because adding "Yes" and "No" beside "1" and "0" would silently train a wrong model.
Categories need no such caution: a feature of their own is more informative than "other".
"""

from __future__ import annotations

import difflib
import re
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import msgspec

from protocol.cards.task_drafts import NO_TARGET, draft_task
from protocol.cards.task_notices import MAX_NOTICE_BYTES
from protocol.cards.task_revisions import (
    accepts_classes,
    extend_task,
    list_categories,
    list_extra_classes,
)
from protocol.cards.tasks import Column, Task
from protocol.signed_envelopes import MAX_BODY_BYTES
from protocol.tensors import BadManifest
from protocol.wire import WireError

from ...learning.embeddings import find_embedding, parse_embedding
from ...learning.errors import DataError
from ...learning.local_statistics import layout
from ...text.cell_text import MISSING, parse_float
from ..encoding.encoders import select_overrides
from ..io.cells.label_text import find_spelling
from ..io.table import process_table
from ..loader import prepare_table, read_rows_to_join
from ..profiling.column_profile import MAX_INTEGER_CLASSES, category_sort_key
from ..profiling.column_types import MIN_CATEGORY_ROWS, group_spellings, is_valid_category
from .class_label_mapping import NO, YES, card_key, class_key, strip_ordinals
from .mapped_table import MappedTable

MIN_SIMILARITY: Final = 0.8
"""Similarity ratio from which a value may be a misspelling: one wrong letter in five."""

RESERVED_BYTES: Final = 640
"""Room in a notice or a card for its signature and for the fields that are set later."""


@dataclass(frozen=True, slots=True)
class Proposal:
    """The local class labels and feature categories that this device proposes to add to a task's
    definition.

    `doubtful` lists unknown labels that are not proposed, because they may be other spellings of
    existing classes. `rare` counts the rows of each label that is not proposed, because so few have
    it that it could identify a person. `omitted` names the columns for whose values the card has no
    room.
    """

    classes: list[str] = field(default_factory=list)
    categories: dict[str, list[str]] = field(default_factory=dict)
    doubtful: list[str] = field(default_factory=list)
    rare: dict[str, int] = field(default_factory=dict, compare=False)
    omitted: list[str] = field(default_factory=list)


def find_proposal(
    task: Task,
    source: str,
    mapping: Mapping[str, str],
    *,
    is_forced: bool = False,
    named: Collection[str] = (),
    has_one_owner: bool = False,
) -> Proposal:
    """Find the class labels and frequent categories in a local data file that the task does not
    define yet, and return them as proposed additions.

    A rare label is proposed only if the owner has `named` it, or if one person owns all devices
    (`has_one_owner`). A named label is never doubtful. Raises DataError if the file would not fit
    the task even with the additions.
    """
    target = task.target.name
    known = list_categories(task) if task.is_extensible else {}
    targets = list_extra_classes(task) if task.is_extensible else {}
    if accepts_classes(task):
        targets[target] = task.target.classes
    added = {}
    rare: dict[str, int] = {}
    named_keys = {card_key(label) for label in named}
    unseen = dict.fromkeys(named)
    doubtful = []
    for name, classes in targets.items():
        labels = _count_labels(task, source, mapping, name, classes)
        added[name] = _list_unknown(labels, classes, min_rows=1)
        if (embedding := find_embedding(task)) is not None:
            added[name] = [label for label in added[name] if not find_spelling(label, classes)]
        if embedding is not None and embedding.text_column is None:
            known_or_added = {*classes, *added[name]}
            added[name] += [
                label for label in labels if _is_number(label) and label not in known_or_added
            ]
        unseen = {text: None for text in unseen if card_key(text) not in map(card_key, labels)}
        unnamed = [label for label in added[name] if card_key(label) not in named_keys]
        frequent = [label for label in unnamed if labels[label] >= MIN_CATEGORY_ROWS]
        slips = []
        if not is_forced:
            if frequent and _are_doubtful(frequent, labels, classes, has_one_owner):
                return Proposal(doubtful=unnamed)
            # A slip in a few rows does not hold back the other classes.
            slips = [
                label for label in unnamed if _are_doubtful([label], labels, classes, has_one_owner)
            ]
            doubtful += slips
        scarce = (
            [] if has_one_owner else [each for each in unnamed if each not in (*frequent, *slips)]
        )
        rare |= {label: labels[label] for label in scarce}
        added[name] = [label for label in added[name] if label not in (*slips, *scarce)]
    if unseen:
        raise DataError(f"No row has the label {next(iter(unseen))!r}.", "correct --class")
    counts = _count_values(task, source, mapping, known) if known else {}
    added |= {name: _list_unknown(counts[name], known[name], MIN_CATEGORY_ROWS) for name in counts}
    # The classes of further targets are proposed like categories, under the target's name.
    new_classes = added.pop(target, [])
    categories = {name: values for name, values in added.items() if values}
    omitted = []
    for name in sorted(categories, key=lambda name: -len(added[name])):
        if name in known and not _has_room(task, new_classes, categories):
            del categories[name]
            omitted.append(name)
    proposal = Proposal(new_classes, categories, doubtful, rare, omitted)
    if proposal.classes or proposal.categories:
        try:
            extended = extend_task(task, proposal.classes, proposal.categories)
            read_rows_to_join(extended, source, mapping)
        except WireError as error:
            raise DataError(
                f"{task.name} has no room for this device's classes ({error})."
            ) from None
    return proposal


def _has_room(task: Task, classes: Sequence[str], categories: Mapping[str, Sequence[str]]) -> bool:
    """Return True if a proposal fits one notice, and leaves the card and its arrays valid."""
    try:
        extended = extend_task(task, classes, categories)
        for part in extended.parts:
            layout(extended, part)
    except WireError, BadManifest:
        return False
    notice = msgspec.msgpack.encode([classes, categories])
    spare_bytes = min(MAX_NOTICE_BYTES - len(notice), MAX_BODY_BYTES - len(extended.encode()))
    return spare_bytes >= RESERVED_BYTES


def _count_labels(
    task: Task, source: str, mapping: Mapping[str, str], target: str, classes: Sequence[str]
) -> dict[str, int]:
    """Count the rows per label of one target. In a task with several targets, a file need not have
    them all.
    """
    try:
        counts = _count_values(task, source, mapping, {target: classes})[target]
    except DataError:
        if not task.extra_targets:
            raise
        return {}
    return {label: rows for label, rows in counts.items() if label}


def _count_values(
    task: Task, source: str, mapping: Mapping[str, str], known: Mapping[str, Sequence[str]]
) -> dict[str, dict[str, int]]:
    """Count the rows per category in the columns of a data file that `known` names, and return
    {column: {category: count}}.

    Values are first renamed according to `mapping`, and missing values count under "".
    """
    # Reading the target as one more categorical feature lets the loader accept any label.
    columns = tuple(Column(f"{k}", False, source=name, texts=("",)) for k, name in enumerate(known))
    probe = draft_task(
        columns, NO_TARGET, "standard-scaling", name=task.name, definitions=task.definitions
    )
    return process_table(
        source,
        lambda table: _count_cells(
            prepare_table(probe, table, mapping, purpose="scoring").mapped, known
        ),
    )


def _count_cells(
    mapped: MappedTable, known: Mapping[str, Sequence[str]]
) -> dict[str, dict[str, int]]:
    cells: dict[str, Counter[str]] = {name: Counter() for name in known}
    for block in mapped.table.blocks():
        for name, counter in cells.items():
            counter.update(mapped.get_cells(block, name))
    embedding = parse_embedding(mapped.table.names[:1])
    counts = {}
    for name, counter in cells.items():
        numbered = {}
        if embedding is not None and embedding.text_column is None:
            # The folders 1.1 and 1.10 are different classes, unless the owner has mapped them.
            names = [cell for cell in counter if f"{name}:{cell}" not in mapped.mapping]
            numbered = {cell: counter.pop(cell) for cell in names if _is_number(cell)}
        has_comma = mapped.table.has_decimal_comma
        counts[name] = (
            _group_cells(name, counter, known[name], mapped.mapping, has_comma) | numbered
        )
    return counts


def _is_number(label: str) -> bool:
    return label.lower() not in MISSING and parse_float(label) is not None


def _group_cells(
    name: str,
    cells: Mapping[str, int],
    known: Sequence[str],
    mapping: Mapping[str, str],
    has_decimal_comma: bool,
) -> dict[str, int]:
    listed = {card_key(text) for text in known}
    overrides = select_overrides(mapping, name)
    meanings = {card_key(cell, has_decimal_comma): text for cell, text in overrides.items()}
    counts: Counter[str] = Counter()
    for cell, rows in cells.items():
        text = meanings.get(card_key(cell, has_decimal_comma), class_key(cell, has_decimal_comma))
        counts["" if text.lower() in MISSING and card_key(text) not in listed else text] += rows
    return {text: sum(spellings.values()) for text, spellings in group_spellings(counts).items()}


def _list_unknown(counts: Mapping[str, int], known: Sequence[str], min_rows: int) -> list[str]:
    listed = {card_key(text) for text in known}
    unknown = [
        text
        for text, rows in counts.items()
        if rows >= min_rows and card_key(text) not in listed and is_valid_category(text)
    ]
    return sorted(unknown, key=category_sort_key)


def _are_doubtful(
    unknown: Sequence[str], counts: Mapping[str, int], classes: Sequence[str], has_one_owner: bool
) -> bool:
    """Return True if `unknown` labels are probably not new classes, but variants of the existing
    `classes` or numeric measurements.
    """
    local = {card_key(text): rows for text, rows in counts.items()}
    listed = {card_key(text) for text in classes}
    is_respelled = any(_is_respelled(card_key(label), local, listed) for label in unknown)
    labels = {*local, *listed}
    is_quantity = len(labels) > MAX_INTEGER_CLASSES and None not in map(parse_float, labels)
    return is_respelled or _is_recoded(local.keys(), listed, has_one_owner) or is_quantity


def _is_recoded(local: Collection[str], listed: Collection[str], has_one_owner: bool) -> bool:
    """Return True if the `local` labels look like the task's classes (`listed`) under another
    coding, such as a translation or 1/2 instead of 0/1.

    One owner is unlikely to translate three or more names, but may have replaced them by numbers.
    """
    ours, theirs = ({parse_float(text) for text in texts} for texts in (local, listed))
    if 2 <= len(local) == len(listed) and set(local).isdisjoint(listed):
        mixes_names_and_numbers = (None in ours) != (None in theirs)
        return not has_one_owner or len(local) == 2 or mixes_names_and_numbers
    shifted = ({value + step for value in ours if value is not None} for step in (-1, 1))
    return (
        len(ours) > 1
        and None not in ours
        and any(theirs == values for values in shifted)
        and 0 in ours | theirs
    )


def _is_respelled(key: str, local: Mapping[str, int], listed: Collection[str]) -> bool:
    """Return True if a label looks like a synonym, initial or misspelling of one of the task's
    classes.

    Numbered labels such as "stage 2" and "stage 3" count as distinct.
    """
    if len(listed) <= 3 and any(
        key in words and not words.isdisjoint(listed) for words in (YES, NO)
    ):
        return True
    candidates = [
        text for text in listed if text and (text not in local or local[key] < MIN_CATEGORY_ROWS)
    ]
    candidates = [text for text in candidates if strip_ordinals(text) != strip_ordinals(key)]
    is_initial = key.isalpha() and any(
        len(text + key) > 3 and (key == text[0] or text == key[0]) for text in candidates
    )
    is_abridged = any(
        key in re.split(r"\W+", text)[1:] or text in re.split(r"\W+", key)[1:]
        for text in candidates
    )
    return (
        is_initial
        or is_abridged
        or bool(difflib.get_close_matches(key, candidates, 1, MIN_SIMILARITY))
    )

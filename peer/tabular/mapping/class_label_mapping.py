"""Mapping of the labels in a local target column to the classes on a task card.

Labels match by normalized text or by a user mapping (`target:label=class`). They never match by
order, because files that number their classes independently could train opposite models. Unknown
labels are collected so that one command can fix them all.
"""

from __future__ import annotations

import difflib
import math
import re
import shlex
from collections import Counter
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Final

from protocol.cards.task_revisions import accepts_classes
from protocol.cards.tasks import MAX_CLASSES, Task

from ...learning.embeddings import find_embedding
from ...learning.errors import DataError
from ...learning.unknown_labels import UnknownLabel, suggest_addition
from ...text.cell_text import (
    MISSING,
    canonicalize_label,
    canonicalize_number,
    normalize_label,
    parse_float,
)
from ...text.formatting import format_list
from ..io.cells.label_text import find_spelling, fold_label, shorten_label
from ..io.text_table import Table, capitalize_first, quote_cell

NO_CLASS: Final = -1
NO_LABEL: Final = -2
"""Sentinel indices for an unknown label, which `check` later rejects, and for a missing label."""

MIN_SIMILARITY: Final = 0.75
"""Similarity ratio from which a label may be a misspelling: one wrong letter in four."""

MAX_MISSPELLED_SHARE: Final = 0.25
"""Largest ratio of a misspelling's rows to those of its class. "warm" is no slip for "worm"
if both are frequent.
"""

YES: Final = frozenset({"1", "yes", "y", "true", "positive"})
NO: Final = frozenset({"0", "-1", "no", "n", "false", "negative"})
"""Common synonyms for binary labels. They are suggested to the user but never applied
automatically.
"""


class LabelMapper:
    """Encoder from a file's labels to class indices. Call `index` for each label, then `check` to
    report unknown ones.

    With `is_noisy`, an unknown label counts as missing, and `notes` reports it instead.
    """

    def __init__(
        self,
        task: Task,
        table: Table,
        mapping: Mapping[str, str],
        missing_words: frozenset[str] = frozenset(),
        *,
        is_noisy: bool = False,
    ) -> None:
        self._task = task
        self._table = table
        self._is_noisy = is_noisy
        embedding = find_embedding(task)
        self._is_media = embedding is not None
        self._has_folder_names = embedding is not None and embedding.text_column is None
        self._exact = {c: i for i, c in enumerate(task.target.classes)}
        self._classes = {class_key(c): i for i, c in reversed(list(enumerate(task.target.classes)))}
        counts = Counter(map(fold_label, task.target.classes))
        self._folded = {
            fold_label(c): i
            for i, c in enumerate(task.target.classes)
            if counts[fold_label(c)] == 1
        }
        prefix = label_key(task, "")
        mapped = {
            key.removeprefix(prefix): class_name
            for key, class_name in mapping.items()
            if key.startswith(prefix) and task.target.classes
        }
        self._overrides = {
            class_key(local_label, table.has_decimal_comma): self._resolve_override(
                local_label, class_name
            )
            for local_label, class_name in mapped.items()
        }
        self._seen_classes: set[int] = set()
        self._missing_words = missing_words
        self._renumbered: dict[str, tuple[int, str]] = {}
        """Labels that match a class only by numeric value, with its index and their first
        location.
        """
        self._unknown: dict[str, str] = {}
        """Unknown labels and the location of their first occurrence."""

    def index(self, cell: str, line: int) -> int:
        """Return the label's class index, NO_CLASS if it is unknown, or NO_LABEL if it is
        missing.
        """
        key = class_key(cell, self._table.has_decimal_comma)
        if (mapped := self._overrides.get(key)) is not None:
            return mapped
        index = self._find_class(cell, key)
        if index is None and self._is_media:
            index = self._exact.get(find_spelling(key, self._exact) or "")
        if index is not None and self._is_renumbered_folder(cell):
            self._renumbered.setdefault(cell, (index, self._table.describe_line(line)))
            return index
        if index is not None:
            self._seen_classes.add(index)
            return index
        if cell.lower() in MISSING or cell in self._missing_words:
            return NO_LABEL
        if (equal := find_equal_number(key, self._classes)) is not None:
            return self._renumbered.setdefault(
                key, (self._classes[equal], self._table.describe_line(line))
            )[0]
        if len(self._unknown) <= MAX_CLASSES:
            self._unknown.setdefault(cell, self._table.describe_line(line))
        if self._is_noisy:
            return NO_LABEL
        if len(self._unknown) > MAX_CLASSES:
            self.check()
        return NO_CLASS

    def notes(self) -> list[str]:
        """Return notes on the labels that were matched to a class by numeric value, such as 007 to
        7, or that were left out.
        """
        name = self._task.target.name
        notes = []
        pairs = [
            f"{label} counts as {self._task.target.classes[index]}"
            for label, (index, _) in self._renumbered.items()
        ]
        if pairs:
            notes.append(f"{name}: {format_list(pairs)}.")
        if self._is_noisy and self._unknown:
            labels = format_list([quote_cell(label) for label in self._unknown])
            notes.append(
                f"{name}: the task has no class {labels}, so those rows are left out. Run: {self._suggest_fix()}"
            )
        return notes

    @property
    def can_skip_unknown(self) -> bool:
        """False if no label is known or spellings collide. Under noise, `index` skips them."""
        return bool(self._seen_classes) and not self._is_noisy and not self._find_collisions()

    def list_unknown(self, counts: Mapping[str, int]) -> list[UnknownLabel]:
        """Return the unknown labels, given the number of rows with each label."""
        target = self._task.target.name
        return [
            UnknownLabel(target, label, counts[label], self._guess_meaning(label, counts))
            for label in self._unknown | self._find_collisions()
        ]

    def _guess_meaning(self, label: str, counts: Mapping[str, int]) -> str | None:
        """Return the class that a label seems to misspell. "stage 3" is no slip for "stage 2"."""
        candidates = [
            name
            for name in self._task.target.classes
            if strip_ordinals(name.lower()) != strip_ordinals(label.lower())
            and abs(len(name) - len(label)) <= 1
            and counts[label] <= MAX_MISSPELLED_SHARE * counts.get(name, math.inf)
        ]
        similar = difflib.get_close_matches(label, candidates, 1, MIN_SIMILARITY)
        return similar[0] if similar else self._find_synonym(label)

    def _find_collisions(self) -> dict[str, str]:
        """Return the labels that equal a class as numbers, although it has another spelling too."""
        spellings = Counter(
            [*self._seen_classes, *(index for index, _ in self._renumbered.values())]
        )
        return {
            label: where
            for label, (index, where) in self._renumbered.items()
            if spellings[index] > 1
        }

    def check(self, addition: str | None = None) -> None:
        """Raise DataError with a suggested fix if any unknown labels were seen. `addition` replaces
        the step that would add them to this target alone.
        """
        if self._is_noisy:
            return
        self._unknown |= self._find_collisions()
        if not self._unknown:
            return
        target, classes = self._task.target.name, self._task.target.classes
        first, *others = self._unknown
        near = difflib.get_close_matches(first.casefold(), [c.casefold() for c in classes], 1)
        if near and not others:
            suggestion = f"; is {next(c for c in classes if c.casefold() == near[0])!r} meant?"
        else:
            suggestion = "."
        message = f"{capitalize_first(self._unknown[first])}: the target {target} is {quote_cell(first)}, which is none of the task's classes"
        if self._is_amount():
            command = ["chinwag", "task", "new", f"{target}-number", "--target", target]
            command += ["--kind", f"{target}=number", "--data", str(self._table.source)]
            raise DataError(
                f"{message} ({format_list(classes)}). The task treats {target} as class labels; to predict a number, create a new task.",
                shlex.join(command),
            )
        if self._is_media and accepts_classes(self._task):
            # The owner does not know the table of vectors, and `status` shows only the sentence.
            labels = format_list([quote_cell(label) for label in self._unknown])
            accept = suggest_addition(self._task, self.list_unknown(Counter()))
            raise DataError(
                f"The task has no class {labels}. To add the classes of your training examples, "
                f"run `{accept}`.",
                f"{self._suggest_mapping()}   if it is another name for a class of the task",
            )
        if others:
            nor = f" Nor {'is' if len(others) == 1 else 'are'} {format_list([quote_cell(o) for o in others])}."
        else:
            nor = ""
        raise DataError(
            f"{message} ({format_list(classes)}){suggestion}{nor}", self._suggest_fix(addition)
        )

    def _is_renumbered_folder(self, cell: str) -> bool:
        """Return True for a folder such as 1.10 that equals a class only as a number."""
        return self._has_folder_names and cell not in self._exact and parse_float(cell) is not None

    def _find_class(self, text: str, key: str) -> int | None:
        """Return the index of the task's class that matches a label exactly or, if unambiguous,
        apart from case and spacing.

        Return None if there is none.
        """
        return self._exact.get(text, self._classes.get(key, self._folded.get(fold_label(key))))

    def _resolve_override(self, local_label: str, class_name: str) -> int:
        """Return the index of the class that the user mapped a label to. Raises DataError if the
        class does not exist.
        """
        index = self._find_class(class_name, class_key(class_name))
        if index is None and class_name.lower() in MISSING:
            return NO_LABEL
        if index is None:
            name, target = self._task.name, self._task.target.name
            other = self._find_class(local_label, class_key(local_label))
            if other is not None:
                corrected = label_key(self._task, class_name) + "=" + local_label
            else:
                corrected = label_key(self._task, local_label) + "=CLASS"
            classes = format_list(self._task.target.classes)
            raise DataError(
                f"{quote_cell(local_label)} is mapped to {quote_cell(class_name)}, which is none of the classes of {name} ({classes}).",
                shlex.join(["chinwag", "data", "map", name, f"{target}:{local_label}=", corrected]),
            )
        return index

    def _is_amount(self) -> bool:
        """Return True if a classification target looks like a regression target: it has more than
        two classes, and all labels are numeric.
        """
        classes = self._task.target.classes
        return len(classes) > 2 and all(
            parse_float(class_key(text)) is not None for text in (*classes, *self._unknown)
        )

    def _suggest_mapping(self) -> str:
        """Return a `chinwag data map` command for the unknown labels."""
        pairs = [
            f"{label_key(self._task, label)}={self._find_synonym(label) or 'CLASS'}"
            for label in self._unknown
        ]
        return shlex.join(["chinwag", "data", "map", self._task.name, *pairs])

    def _suggest_fix(self, addition: str | None = None) -> str:
        """Return the suggested mapping, and how to add a label that has no obvious class."""
        command = self._suggest_mapping()
        if all(self._find_synonym(label) for label in self._unknown):
            return command
        addition = addition or suggest_addition(self._task, self.list_unknown(Counter()))
        return (
            f"{command}   if it is another name for one of them; for a class of its own: {addition}"
        )

    def _find_synonym(self, label: str) -> str | None:
        """Return the class of a binary task that means the same as a yes/no label, such as "true"
        for "yes", or None.
        """
        classes = self._task.target.classes
        for answer in (YES, NO) if len(classes) == 2 else ():
            same = [i for i, c in enumerate(classes) if normalize_label(class_key(c)) in answer]
            if (
                normalize_label(class_key(label)) in answer
                and len(same) == 1
                and same[0] not in self._seen_classes
            ):
                return classes[same[0]]
        return None


def label_key(task: Task, local_label: str) -> str:
    """Return the key, "<target column>:<label>", under which the user's settings map a local label
    to one of the task's classes.
    """
    return f"{task.target.name}:{local_label}"


@lru_cache(maxsize=4096)  # Every block of a long table repeats the same categories.
def class_key(text: str, has_decimal_comma: bool = False) -> str:
    """Return the canonical form of a label as a task card lists it."""
    return shorten_label(canonicalize_label(text, has_decimal_comma))


def find_equal_number(key: str, listed: Iterable[str]) -> str | None:
    """Return the one label in `listed` that is numerically equal to `key`, such as "7" for "007",
    or None if there is no unique match.

    This recovers labels that have lost their leading zeros. Callers must report such a match to the
    user.
    """
    if not key[:1].isdecimal():
        return None
    number = canonicalize_number(key, key.replace("_", ""))
    equal = [
        text
        for text in listed
        if canonicalize_number(text, text) == number and number in (key, text)
    ]
    return equal[0] if len(equal) == 1 else None


def card_key(cell: str, has_decimal_comma: bool = False) -> str:
    """Return a key like `category_key` that also matches a long category to its shortened form on a
    task card.
    """
    return fold_label(canonicalize_label(cell, has_decimal_comma))


def strip_ordinals(text: str) -> str:
    """Remove numbers, Roman numerals and single letters from a label, so that "stage 2" and "stage
    3" compare equal.
    """
    return re.sub(r"[0-9]+|\b[ivx]+\b|\b\w\b", "", text.replace("_", " "))

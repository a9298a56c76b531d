"""The datasets that owners edit in `approval_histories.py`. All hold numbered rows with a label.

A CSV file and taught examples pass through the production code, and only the encoder is replaced.
A table in memory skips the file reader, which would take half of the time.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, cast

import numpy as np
from numpy.typing import NDArray

from peer.feeds.media_table import MediaTable
from peer.feeds.storage import Feed, MediaSettings
from peer.feeds.taught_examples import TaughtExamples
from peer.learning.embeddings import Embedding
from peer.learning.secagg.table_cell_hashes import SOURCE_PREFIX, Cells, SourceRows, hash_numbers
from peer.media.encoders import Encoded
from peer.worker.dataset_snapshots import SnapshotFolder, SnapshotStore
from peer.worker.task_snapshots import open_split
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target, Thresholds

MIN_ROWS: Final = 5

LABELS: Final = ("a", "b", "c")

EMBEDDING: Final = Embedding("image", "numbers", "0" * 16)

Labels = Mapping[int, str]
"""The label of each row, by the row's number."""

Values = NDArray[np.float64]
"""The first feature and the label of each row that is summed."""


class MemoryTable:
    """A table whose revisions stay in memory, each under the name of its content."""

    classes: tuple[str, ...] = LABELS

    def __init__(self, home: Path) -> None:
        self.store = SnapshotStore()
        self._revisions: dict[str, Values] = {}
        self._name = ""

    def write(self, labels: Labels) -> None:
        self._name = repr(labels)
        rows = [(number, self.classes.index(label)) for number, label in labels.items()]
        self._revisions[self._name] = np.array(rows, dtype=np.float64)

    def open(self, scope: bytes, holdout: float) -> tuple[Values, str]:
        """Return the training rows of the current revision, and the id of their view."""
        return self.store.open(scope, {"source": self._name, "holdout": holdout}, self._read)

    def load(self, view: str) -> Values:
        return self.store.load(view)

    def _read(self, settings: Mapping[str, Any]) -> tuple[Values, Cells]:
        table = self._revisions[settings["source"]]
        draws = np.array([zlib.crc32(number.tobytes()) / 2**32 for number in table[:, 0]])
        positions = np.flatnonzero(draws >= settings["holdout"])
        held_out = np.flatnonzero(draws < settings["holdout"])
        names = (f"{SOURCE_PREFIX}number", f"{SOURCE_PREFIX}label")
        hashes = {name: hash_numbers(column) for name, column in zip(names, table.T, strict=True)}
        source = SourceRows(Cells.from_hashes(hashes), names, positions, held_out)
        rows = table[positions]
        cells = Cells.from_columns({"number": rows[:, 0], "label": rows[:, 1]})
        return rows, replace(cells, source=source, class_columns=("label",))


class CsvTable:
    """A CSV file that is rewritten after every edit."""

    columns: tuple[str, ...] = ("number", "x")
    classes: tuple[str, ...] = LABELS

    def __init__(self, home: Path) -> None:
        home.mkdir()
        self.store = SnapshotFolder(home / "snapshots")
        self._path = home / "rows.csv"
        self._plans = home / "splits.json"
        self._task = draft_task(
            tuple(Column(name, True) for name in self.columns),
            Target("label", LABELS),
            "lda",
            privacy="sums",
            updates="batched",
            thresholds=Thresholds(MIN_ROWS, 3),
        )

    def write(self, labels: Labels) -> None:
        lines = [f"{number},{number * 37 % 101},{label}\n" for number, label in labels.items()]
        self._path.write_text("number,x,label\n" + "".join(lines))

    def open(self, scope: bytes, holdout: float) -> tuple[Values, str]:
        """Return the training rows of the current file, and the id of their view."""
        settings = {"source": str(self._path), "holdout": holdout, "plans": str(self._plans)}
        task = replace(self._task, target=Target("label", self.classes))
        split, view = open_split(self.store, scope, task, settings)
        return _list_values(split), view

    def load(self, view: str) -> Values:
        return _list_values(self.store.load(view))


class NumberEncoder:
    """Encodes a file that holds a number. The first value of the vector is that number."""

    width = 3
    batch_size = 1

    def encode(self, contents: Sequence[Path]) -> Iterator[Encoded]:
        for index, path in enumerate(contents):
            number = int(path.read_text())
            angle = 2.4 * number
            vector = np.array([number, 9000 * np.cos(angle), 9000 * np.sin(angle)])
            yield Encoded(index, vector.astype(np.int16))


class TaughtTable(CsvTable):
    """Examples that are taught as in the web page, and the table of their vectors."""

    columns = tuple(EMBEDDING.name_columns(NumberEncoder.width))

    def __init__(self, home: Path) -> None:
        super().__init__(home)
        self._upload = home / "upload"
        self._examples = TaughtExamples.of_upload(home, "uploads-00000000")
        self._stored: dict[int, str] = {}
        self._keys: dict[int, str] = {}
        feed = Feed(home / "feeds" / "media-examples")
        feed.folder.mkdir(parents=True)
        settings = MediaSettings(
            source=str(self._examples.folder),
            target="label",
            embedding=EMBEDDING,
            encoder_folder="",
            layout=2,
        )
        self._table = MediaTable(feed, settings)
        self._path = feed.table

    def write(self, labels: Labels) -> None:
        """Delete, teach and relabel examples until they match `labels`."""
        for number in self._stored.keys() - labels.keys():
            path = self._examples.find(self._keys[number])
            assert path is not None
            self._examples.delete(path)
        for number, label in labels.items():
            if self._stored.get(number) != label:
                self._upload.write_text(str(number))
                self._keys[number] = self._examples.add(self._upload, label, ".png")
        self._stored = dict(labels)
        self._table.update(cast(Any, NumberEncoder))


def _list_values(split: Any) -> Values:
    return np.column_stack([split.train.X[:, 0], split.train.y])

"""The two kinds of dataset that owners edit in `approval_histories.py`: a table, and examples that
are taught as in the web page.

Both hold numbered rows with a label. Only the encoder of the examples is replaced.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, cast

import numpy as np

from peer.feeds.media_table import MediaTable
from peer.feeds.storage import Feed, MediaSettings
from peer.feeds.taught_examples import TaughtExamples
from peer.learning.embeddings import Embedding
from peer.media.encoders import Encoded

LABELS: Final = ("a", "b", "c")

EMBEDDING: Final = Embedding("image", "numbers", "0" * 16)

Labels = Mapping[int, str]
"""The label of each row, by the row's number."""


class EditedTable:
    """A CSV file that is rewritten after every edit."""

    columns: Final = ("number", "x")

    def __init__(self, home: Path) -> None:
        self.path = home / "rows.csv"

    def write(self, labels: Labels) -> None:
        lines = [f"{number},{number * 37 % 101},{label}\n" for number, label in labels.items()]
        self.path.write_text("number,x,label\n" + "".join(lines))


class NumberEncoder:
    """Encodes a file that holds a number. The first value of the vector is that number."""

    width = 3

    def encode(self, contents: Sequence[Path]) -> Iterator[Encoded]:
        for index, path in enumerate(contents):
            number = int(path.read_text())
            angle = 2.4 * number
            vector = np.array([number, 9000 * np.cos(angle), 9000 * np.sin(angle)])
            yield Encoded(index, vector.astype(np.int16))


class EditedExamples:
    """Uploaded examples, and the table of vectors that the production code derives from them."""

    columns: Final = tuple(EMBEDDING.name_columns(NumberEncoder.width))

    def __init__(self, home: Path) -> None:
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
        self.path = feed.table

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

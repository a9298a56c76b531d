"""The pictures, sounds and texts that a model from `load_model` takes."""

from __future__ import annotations

import os
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from peer.client.models import ExportedModel, StoredModel
from peer.feeds.media_sources import find_media_settings, require_encoder
from peer.learning.embeddings import NOUNS, VECTOR_UNITS, Embedding
from peer.learning.errors import DataError
from peer.learning.stats.sufficient_statistics import Floats
from peer.media.examples import Content, Skipped, expand_folders
from peer.media.losses import describe_losses
from peer.text.shell_quoting import append_next_step

from .caller_warnings import warn_caller

if TYPE_CHECKING:
    from peer.media.encoders import Encoder


@dataclass(frozen=True)
class MediaInputs:
    """Turns examples into a model's features. It holds no encoder, so that it can be pickled.

    `folder` is the encoder's folder if the user named one. `text_column` is this device's name for
    the column of texts.
    """

    embedding: Embedding
    home: Path
    folder: Path | None
    text_column: str | None

    @classmethod
    def for_model(
        cls,
        stored: StoredModel | ExportedModel,
        embedding: Embedding,
        home: Path,
        encoder: str | Path | None,
    ) -> MediaInputs:
        """Return the inputs of a loaded model. Raises DataError if `encoder` is not its encoder."""
        folder = None
        if encoder is not None:
            folder = require_encoder(home, embedding, Path(encoder).expanduser().absolute())
        source = stored.table.source if isinstance(stored, StoredModel) else None
        own = find_media_settings(home, source or "")
        return cls(embedding, home, folder, None if own is None else own.text_column)

    def encode(self, X: Any) -> Floats | None:
        """Return the vectors of the examples in X, or None if X holds vectors already.

        Raises ValueError if an example cannot be read, or the encoder is not on this device.
        """
        try:
            contents = self._list_contents(X)
            if contents is None:
                return None
            encoder = _load_encoder(self.embedding, self.home, self.folder)
        except DataError as error:
            raise ValueError(append_next_step(error.sentence, error.next)) from None
        vectors = np.empty((len(contents), encoder.width))
        losses = []
        for result in encoder.encode(contents):
            content = contents[result.index]
            name = str(content) if isinstance(content, Path) else f"example {result.index}"
            if result.vector is None:
                raise ValueError(f"{name} {result.problem}")
            vectors[result.index] = result.vector / VECTOR_UNITS
            if result.problem:
                losses.append(Skipped(name, result.problem))
        for line in describe_losses(losses, self.embedding.medium):
            warn_caller(line)
        return vectors

    def _list_contents(self, X: Any) -> list[Content] | None:
        if hasattr(X, "columns"):
            X = self._select_texts(X)
        if X is None:
            return None
        items: list[Any] = [X] if isinstance(X, str | bytes | os.PathLike) else list(X)
        if items and all(np.ndim(item) == 1 for item in items):
            return None
        medium = self.embedding.medium
        contents: list[Content] = []
        for index, item in enumerate(items):
            if isinstance(item, bytes) or (isinstance(item, str) and medium == "text"):
                contents.append(item)
            elif isinstance(item, str | os.PathLike):
                contents += expand_folders([Path(item).expanduser()], medium)
            else:
                expected = "a text" if medium == "text" else f"the path of a {NOUNS[medium]}"
                raise ValueError(f"example {index} is not {expected} or the bytes of a file")
        return contents

    def _select_texts(self, frame: Any) -> Any:
        """Return a data frame's column of texts, or None if the frame holds vectors."""
        if self.embedding.name_columns(1)[0] in frame.columns:
            return None
        names = [name for name in (self.text_column, self.embedding.text_column) if name]
        for name in names:
            if name in frame.columns:
                return frame[name]
        raise ValueError(f"pass the column of X that holds the {NOUNS[self.embedding.medium]}s")


@lru_cache(maxsize=1)
def _load_encoder(embedding: Embedding, home: Path, folder: Path | None) -> Encoder:
    found = require_encoder(home, embedding, folder)
    from peer.media.encoders import load_encoder

    return load_encoder(found, embedding)

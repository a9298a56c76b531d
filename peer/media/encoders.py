"""Frozen pretrained encoders, which turn examples into vectors of length 1.

A network runs in NumPy if its architecture is that of a default encoder, and otherwise in
Transformers. Either holds its weights in memory, so the daemon leaves this module to a child
process. A change to the vectors needs a new version in `encoder_files.PREPROCESSING_VERSIONS`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from types import ModuleType
from typing import Any, ClassVar, Final

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from protocol.cards.task_record import MAX_COLUMNS

from ..learning.embeddings import NOUNS, VECTOR_UNITS, Embedding, Medium
from ..learning.errors import DataError
from .decoding import Decoded, decode_text, read_picture, read_sound
from .encoder_files import DEFAULT_ENCODERS, check_digest, check_self_contained, require_torch
from .examples import Content
from .groups import Fingerprint
from .limits import UnreadableError
from .numpy_networks import Bert, Dinov2, Tensor, UnsupportedModelError, Whisper

MAX_UNKNOWN_SHARE: Final = 1 / 3
"""The share of lost letters above which a text is reported. A foreign name stays below it."""

Vector = NDArray[np.int16]
"""A vector of length 1, in multiples of 1 / VECTOR_UNITS."""


@dataclass(frozen=True, slots=True)
class Encoded:
    """The vector of the input at `index`, or else the `problem` that made it unreadable.

    A `problem` beside a vector says what the vector lacks of its input. In both cases it completes
    a sentence that begins with the input's name.
    """

    index: int
    vector: Vector | None
    problem: str = ""
    fingerprint: Fingerprint | None = None


class Encoder(ABC):
    """A loaded encoder. `width` is the number of values in its vectors."""

    batch_size: ClassVar[int]

    def __init__(self, folder: Path, version: int, *, uses_torch: bool) -> None:
        self._version = version
        self._load_network(folder, uses_torch=uses_torch)
        self.width = len(self._encode_batch([self._create_probe()])[0])

    def encode(self, contents: Sequence[Content]) -> Iterator[Encoded]:
        """Yield the result for each input as soon as it is known, in any order."""
        order = self._order_inputs(contents)
        for start in range(0, len(order), self.batch_size):
            decoded = {}
            for index in order[start : start + self.batch_size]:
                try:
                    decoded[index] = self._decode(contents[index])
                except UnreadableError as error:
                    yield Encoded(index, None, str(error))
            if not decoded:
                continue
            vectors = self._encode_batch([each.value for each in decoded.values()])
            for index, vector in zip(decoded, vectors, strict=True):
                if vector.any():
                    yield Encoded(index, vector, decoded[index].loss, decoded[index].fingerprint)
                else:
                    yield Encoded(index, None, "has values that the encoder cannot process")

    def _encode_batch(self, batch: list[Any]) -> Vector:
        with np.errstate(all="ignore"):  # An overflow gives a vector of zeros, which is reported.
            features = self._compute_features(batch)
            # A task has at most MAX_COLUMNS columns, so adjacent values of more are averaged.
            width = features.shape[1]
            starts = np.arange(0, width, -(-width // MAX_COLUMNS))
            means = np.add.reduceat(features, starts, axis=1) / np.diff(starts, append=width)
            vectors = np.nan_to_num(means / np.linalg.norm(means, axis=1, keepdims=True))
        rounded: Vector = (vectors * VECTOR_UNITS).round().astype(np.int16)
        return rounded

    def _order_inputs(self, contents: Sequence[Content]) -> list[int]:
        return list(range(len(contents)))

    @abstractmethod
    def _load_network(self, folder: Path, *, uses_torch: bool) -> None: ...

    @abstractmethod
    def _create_probe(self) -> Any:
        """Return a decoded input with which to test the model."""

    @abstractmethod
    def _decode(self, content: Content) -> Decoded[Any]: ...

    @abstractmethod
    def _compute_features(self, batch: list[Any]) -> Tensor:
        """Return the features of decoded inputs, with shape (n_inputs, n_features)."""


class ImageEncoder(Encoder):
    """Encodes the whole of a picture, or in version 1 of the preprocessing its centre."""

    batch_size = 8

    def _load_network(self, folder: Path, *, uses_torch: bool) -> None:
        self._network = _import_torch().ImageNetwork(folder) if uses_torch else Dinov2(folder)

    def _create_probe(self) -> Image.Image:
        return self._network.create_probe()

    def _decode(self, content: Content) -> Decoded[Image.Image]:
        picture = read_picture(_locate(content), self._version)
        if self._version == 1:
            image = self._network.crop_centre(picture.value)
        else:
            image = picture.value.resize(self._network.size, Image.Resampling.BICUBIC)
        return replace(picture, value=image)

    def _compute_features(self, batch: list[Image.Image]) -> Tensor:
        return self._network.compute_features(batch)


class SoundEncoder(Encoder):
    """Encodes a sound as the mean of the model's hidden states over time and over its layers.

    The last layer of a speech model keeps little but the words. The earlier ones describe other
    sounds better.
    """

    batch_size = 4

    def _load_network(self, folder: Path, *, uses_torch: bool) -> None:
        self._network = _import_torch().SoundNetwork(folder) if uses_torch else Whisper(folder)

    def _create_probe(self) -> list[Tensor]:
        return [np.zeros(self._network.rate, np.float32)]

    def _decode(self, content: Content) -> Decoded[list[Tensor]]:
        return read_sound(_locate(content), self._network.rate, self._version)

    def _compute_features(self, batch: list[list[Tensor]]) -> Tensor:
        excerpts = [excerpt for sound in batch for excerpt in sound]
        features = self._network.compute_features(excerpts)
        ends = np.cumsum([len(sound) for sound in batch])
        return np.vstack([part.mean(axis=0) for part in np.split(features, ends[:-1])])


class TextEncoder(Encoder):
    """Encodes a text as the mean of the last hidden states of its tokens."""

    batch_size = 32

    def _load_network(self, folder: Path, *, uses_torch: bool) -> None:
        from .tokenization import Tokenizer

        self._network = _import_torch().TextNetwork(folder) if uses_torch else Bert(folder)
        self._tokenizer = Tokenizer(folder)

    def _create_probe(self) -> list[int]:
        return self._tokenizer.tokenize("probe")

    def _order_inputs(self, contents: Sequence[Content]) -> list[int]:
        """Order texts by their length, so that a batch needs little padding."""
        lengths = [len(content) if isinstance(content, str) else 0 for content in contents]
        return sorted(range(len(contents)), key=lengths.__getitem__)

    def _decode(self, content: Content) -> Decoded[list[int]]:
        text = decode_text(content)
        tokens = self._tokenizer.tokenize(text)
        if self._tokenizer.compute_unknown_share(text, tokens) > MAX_UNKNOWN_SHARE:
            return Decoded(tokens, "is largely in characters that the encoder does not know")
        return Decoded(tokens)

    def _compute_features(self, batch: list[list[int]]) -> Tensor:
        return self._network.compute_features(batch)


ENCODERS: Final[dict[Medium, type[Encoder]]] = {
    "image": ImageEncoder,
    "sound": SoundEncoder,
    "text": TextEncoder,
}


def load_encoder(folder: Path, embedding: Embedding) -> Encoder:
    """Load the encoder in a folder, after checking its digest. Raises DataError."""
    version = check_digest(folder, embedding)
    create = ENCODERS[embedding.medium]
    try:
        check_self_contained(folder)
        try:
            return create(folder, version, uses_torch=False)
        except UnsupportedModelError, KeyError:  # Transformers has defaults for absent settings.
            require_torch(embedding.encoder)
        return create(folder, version, uses_torch=True)
    except DataError:
        raise
    except Exception as error:  # An unsuitable model can fail anywhere inside transformers.
        reason = str(error).strip().partition("\n")[0].partition(". ")[0].rstrip(".")
        raise DataError(
            f"{embedding.encoder} cannot encode {NOUNS[embedding.medium]}s: {reason}.",
            f"choose another --encoder, such as {DEFAULT_ENCODERS[embedding.medium]}",
        ) from None


def _import_torch() -> ModuleType:
    from . import torch_networks

    return torch_networks


def _locate(content: Content) -> Path | bytes:
    return Path(content) if isinstance(content, str) else content

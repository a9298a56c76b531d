"""The requests that the daemon sends to its encoder process, and the answers."""

from __future__ import annotations

import msgspec

from ..learning.embeddings import Embedding, Medium
from .storage import FeedState, MediaSettings


class EncodedContent(msgspec.Struct, frozen=True):
    """The vector of an example, what it lacks of the example, and the fields of its fingerprint."""

    vector: list[int]
    loss: str
    fingerprint: tuple[float | None, str, bytes] | None


class Update(msgspec.Struct, frozen=True, tag=True):
    """Bring the table of the feed in `folder` up to date, or work on that for a few seconds.

    `encoded` holds the contents that need not be encoded again, by their hash.
    """

    folder: str
    settings: MediaSettings
    encoded: dict[bytes, EncodedContent] = {}


class Encode(msgspec.Struct, frozen=True, tag=True):
    """Encode a text, or else the file at `path`. Errors call the example `name`."""

    embedding: Embedding
    name: str
    path: str = ""
    text: str | None = None


class Identify(msgspec.Struct, frozen=True, tag=True):
    """Name the examples from which some vectors in a feed's `table` were made."""

    table: str
    vectors: list[list[int]]


class Render(msgspec.Struct, frozen=True, tag=True):
    """Make a thumbnail of a picture, or an excerpt of a sound."""

    medium: Medium
    path: bytes


class Locate(msgspec.Struct, frozen=True, tag=True):
    """Find the encoder of an `embedding` on this device, or else the default one for a new task."""

    medium: Medium
    embedding: Embedding | None


class Prepare(msgspec.Struct, frozen=True, tag=True):
    """Work for a moment on the table of a new dataset, and register it once it is complete."""

    settings: MediaSettings


Request = Update | Encode | Identify | Render | Locate | Prepare


class Located(msgspec.Struct, frozen=True):
    """The folder of an encoder and its embedding."""

    folder: str
    embedding: Embedding


class Prepared(msgspec.Struct, frozen=True):
    """A registered table with vectors of `width` values, its rows per label, and notes."""

    table: str
    width: int
    classes: dict[str, int]
    notes: list[str]


class FoundExample(msgspec.Struct, frozen=True):
    """The name of an example, and its path unless it is a row of a table."""

    name: str
    path: bytes | None


class Answer(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result of a request, or the `error` that it caused with the advice `next`.

    `state` is None after an update that is not complete yet, and so is `prepared`. `progress` then
    counts the examples that this request has encoded, and those that were left before it.
    """

    error: str | None = None
    next: str | None = None
    state: FeedState | None = None
    encoded: EncodedContent | None = None
    examples: list[FoundExample | None] = []
    content: bytes = b""
    located: Located | None = None
    prepared: Prepared | None = None
    progress: tuple[int, int] = (0, 0)

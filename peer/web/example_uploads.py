"""The reception of pictures, clips and texts with their labels, and the disposal of unused ones."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final
from unicodedata import normalize

from starlette.requests import Request

from ..feeds.storage import find_feed
from ..feeds.taught_examples import MAX_EXAMPLE_BYTES, TaughtExamples, find_taught_examples
from ..learning.embeddings import Medium
from ..learning.errors import DataError
from ..media.examples import get_medium
from ..tabular.mapping.class_label_mapping import class_key
from ..tabular.profiling.column_types import is_valid_category
from ..text.cell_text import MISSING, parse_float
from ..text.errors import ControlError, Exit
from .auth import RequestRefused
from .routes.models import receive_named_file

if TYPE_CHECKING:
    from ..daemon.process_lifecycle import Daemon

DEFAULT_SUFFIXES: Final[dict[Medium, str]] = {"image": ".jpg", "sound": ".wav", "text": ".txt"}
"""The suffix of an upload whose name has none. The decoders go by the content."""

MAX_LABEL_BYTES: Final = 64
"""The longest label. Even with every character escaped, it fits the name of a folder."""


@asynccontextmanager
async def receive_example(daemon: Daemon, request: Request, name: str) -> AsyncIterator[Path]:
    """Yield the request body as a temporary file. Raises ControlError if it is too large."""
    problem = f"{name[:200]} is larger than {MAX_EXAMPLE_BYTES >> 20} MiB, the limit for an upload."
    too_large = RequestRefused(413, problem, None, Exit.USAGE)
    length = request.headers.get("content-length", "")
    if length.isascii() and length.isdigit() and int(length) > MAX_EXAMPLE_BYTES:
        raise too_large
    async with receive_named_file(daemon, request, name) as source:
        if Path(source).stat().st_size > MAX_EXAMPLE_BYTES:
            raise too_large
        yield Path(source)


def list_readers(daemon: Daemon, examples: TaughtExamples) -> list[str]:
    """Return the names of the tasks and studies whose dataset includes these examples."""
    uses = daemon.datasets.list_uses()
    return [use.name for use in uses if _includes(daemon, use.source, examples)]


async def discard_upload(daemon: Daemon, examples: TaughtExamples) -> None:
    """Delete an upload with its dataset and its vectors. Raises ControlError if it is in use."""
    for dataset in daemon.datasets.registry.list_current():
        if _includes(daemon, dataset.source, examples):
            await daemon.data_file.remove(dataset.id)
    examples.delete_all()


def _includes(daemon: Daemon, source: str, examples: TaughtExamples) -> bool:
    feed = find_feed(daemon.home.path, source)
    return feed is not None and find_taught_examples(feed) == examples


def choose_suffix(name: str, medium: Medium) -> str:
    """Return the suffix with which an upload is stored."""
    path = Path(name)
    return path.suffix.lower() if get_medium(path) == medium else DEFAULT_SUFFIXES[medium]


def parse_label(text: str) -> str:
    """Return a typed label as a task lists it. Raises ControlError if it cannot name a class."""
    label = " ".join(normalize("NFC", text).split())
    if len(label.encode(errors="replace")) > MAX_LABEL_BYTES:
        raise ControlError("The name of the class is too long.", None, Exit.USAGE)
    label = spell_class(label)
    if label.lower() in MISSING or not is_valid_category(label):
        raise ControlError(f"{label!r} cannot be the name of a class.", None, Exit.USAGE)
    return label


def spell_class(label: str) -> str:
    """Return a label as a task lists it. Numbers such as 1.1 and 1.10 stay different classes."""
    return class_key(label) if parse_float(label) is None else label


@contextmanager
def report_data_errors() -> Iterator[None]:
    """Turn a DataError into the ControlError that becomes a response."""
    try:
        yield
    except DataError as error:
        raise ControlError(error.sentence, error.next, Exit.SCHEMA) from None

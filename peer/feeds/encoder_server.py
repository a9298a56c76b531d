"""The daemon's child process for pictures, sounds and text.

It answers one line of JSON for each line on standard input, and exits when that is closed. It holds
one encoder at a time, and imports PyTorch only once it has something to encode.
"""

from __future__ import annotations

import os
import sys
from dataclasses import astuple
from pathlib import Path
from typing import TYPE_CHECKING, Final, assert_never

import msgspec

from ..learning.embeddings import Embedding
from ..learning.errors import DataError
from ..media.encoder_files import DEFAULT_ENCODERS, find_cached, find_encoder, require_media_extra
from ..media.examples import Example, describe_skipped
from ..media.limits import UnreadableError
from ..text.errors import ControlError
from .encoder_requests import (
    Answer,
    Encode,
    EncodedContent,
    FoundExample,
    Identify,
    Locate,
    Located,
    Prepare,
    Prepared,
    Render,
    Request,
    Update,
)
from .media_datasets import EncodedDataset, create_embedding, report_write_errors
from .media_sources import (
    attach_label_table,
    choose_layout,
    choose_media_feed,
    find_media_settings,
    list_encoder_folders,
    require_encoder,
)
from .media_table import MediaTable, OutOfTimeError
from .storage import Feed

if TYPE_CHECKING:
    from ..media.encoders import Encoder

UPDATE_SLICE_S: Final = 10.0
"""The time after which a long update pauses, so that a prediction on the page gets its turn."""

PREPARE_SLICE_S: Final = 2.0
"""The time after which the page learns how far a new dataset has got."""

MAX_NAMED_SKIPPED: Final = 5


class EncoderServer:
    """Answers the requests of the daemon of one home folder."""

    def __init__(self, home: Path) -> None:
        self._home = home
        self._digest = ""
        self._encoder: Encoder | None = None

    def answer(self, request: Request) -> Answer:
        try:
            match request:
                case Update():
                    return self._update(request)
                case Encode():
                    return self._encode(request)
                case Identify():
                    return self._identify(request)
                case Render():
                    return Answer(content=_render(request))
                case Locate():
                    return Answer(located=self._locate(request))
                case Prepare():
                    return self._prepare(request)
                case _:
                    assert_never(request)
        except (DataError, ControlError) as error:
            return Answer(error=error.sentence, next=error.next)

    def _update(self, request: Update) -> Answer:
        table = MediaTable(Feed(Path(request.folder)), request.settings)
        try:
            update = table.update(
                lambda: self._load(request.settings.embedding),
                time_limit_s=UPDATE_SLICE_S,
                encoded=request.encoded,
                is_in_use=True,
            )
        except OutOfTimeError:
            return Answer()
        return Answer(state=update.state)

    def _locate(self, request: Locate) -> Located | None:
        require_media_extra()
        embedding = request.embedding
        if embedding is None:
            name = DEFAULT_ENCODERS[request.medium]
            folder = find_cached(name, request.medium)
            if folder is None:
                return None
            return Located(str(folder), create_embedding(folder, name, request.medium, None))
        folder = find_encoder(embedding, list_encoder_folders(self._home))
        if folder is None and find_cached(embedding.encoder, embedding.medium) is None:
            return None
        # A copy that differs from the task's is refused, because a download would not replace it.
        return Located(str(require_encoder(self._home, embedding, folder)), embedding)

    def _prepare(self, request: Prepare) -> Answer:
        settings = choose_layout(self._home, attach_label_table(request.settings))
        feed = choose_media_feed(self._home, settings)
        with report_write_errors(feed):
            feed.create_folder()
        progress = [(0, 0)]
        try:
            update = MediaTable(feed, settings).update(
                lambda: self._load(settings.embedding),
                lambda done, total: progress.append((done, total)),
                time_limit_s=PREPARE_SLICE_S,
            )
        except OutOfTimeError:
            return Answer(progress=progress[-1])
        EncodedDataset(feed, settings, update).register(self._home)
        width = self._load(settings.embedding).width
        notes = describe_skipped(update.skipped, MAX_NAMED_SKIPPED)
        if update.state.warning is not None:
            notes.append(update.state.warning)
        return Answer(prepared=Prepared(str(feed.table), width, dict(update.classes), notes))

    def _encode(self, request: Encode) -> Answer:
        content = Path(request.path) if request.text is None else request.text
        [result] = self._load(request.embedding).encode([content])
        if result.vector is None:
            raise DataError(f"{request.name} {result.problem}.")
        fingerprint = None if result.fingerprint is None else astuple(result.fingerprint)
        return Answer(encoded=EncodedContent(result.vector.tolist(), result.problem, fingerprint))

    def _identify(self, request: Identify) -> Answer:
        settings = find_media_settings(self._home, request.table)
        if settings is None:
            return Answer()
        table = MediaTable(Feed(Path(request.table).parent), settings)
        examples = table.find_examples(request.vectors)
        return Answer(examples=[_describe_example(each) for each in examples])

    def _load(self, embedding: Embedding) -> Encoder:
        if self._encoder is None or self._digest != embedding.digest:
            self._encoder = None  # Free its memory before the next one is loaded.
            folder = require_encoder(self._home, embedding)
            from ..media.encoders import load_encoder

            self._encoder = load_encoder(folder, embedding)
            self._digest = embedding.digest
        return self._encoder


def _describe_example(example: Example | None) -> FoundExample | None:
    if example is None:
        return None
    if isinstance(example.content, str):
        return FoundExample(example.name, None)
    return FoundExample(example.name, os.fsencode(example.content))


def _render(request: Render) -> bytes:
    require_media_extra()
    from ..media.decoding import render_excerpt, render_thumbnail

    render = render_thumbnail if request.medium == "image" else render_excerpt
    try:
        return render(Path(os.fsdecode(request.path)))
    except UnreadableError as error:
        raise DataError(f"The file {error}.") from None


def main() -> None:
    # Libraries may print, so the answers get a descriptor of their own.
    answers = os.fdopen(os.dup(sys.stdout.fileno()), "wb")
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    if sys.platform != "win32":
        os.nice(10)
    server = EncoderServer(Path(sys.argv[1]))
    for line in sys.stdin.buffer:
        answer = server.answer(msgspec.json.decode(line, type=Request))
        answers.write(msgspec.json.encode(answer, enc_hook=str) + b"\n")
        answers.flush()


if __name__ == "__main__":
    main()

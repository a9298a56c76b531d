"""A stand-in for a pretrained encoder, for the tests that run without PyTorch."""

from contextlib import contextmanager
from dataclasses import dataclass
from unittest.mock import patch

import numpy as np

from peer.feeds.encoder_process import EncoderProcess
from peer.feeds.encoder_server import EncoderServer
from peer.feeds.media_sources import choose_media_feed
from peer.feeds.media_table import MediaTable
from peer.feeds.storage import MediaSettings
from peer.learning.embeddings import Embedding

EMBEDDING = Embedding("image", "tests/numbers", "0123456789abcdef")


@dataclass
class Result:
    index: int
    vector: np.ndarray | None
    problem: str = ""
    fingerprint: object = None


class NumberEncoder:
    """Reads an example that consists of three integers as its vector, and counts its calls."""

    width = 3
    batch_size = 1

    def __init__(self):
        self.n_encoded = 0

    def encode(self, contents):
        for index, content in enumerate(contents):
            self.n_encoded += 1
            words = (content if isinstance(content, str) else content.read_text()).split()
            if len(words) == self.width:
                yield Result(index, np.array(words).astype(np.int16))
            else:
                yield Result(index, None, "is damaged")


def write_files(folder, files):
    for name, content in files.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content)


def create_table(home, source, **fields):
    """Return the feed, the settings and the table of a folder or a file of texts."""
    defaults = {"target": "class", "embedding": EMBEDDING, "encoder_folder": ""}
    settings = MediaSettings(source=str(source), **defaults | fields)
    feed = choose_media_feed(home, settings)
    feed.create_folder()
    return feed, settings, MediaTable(feed, settings)


@contextmanager
def serve_in_process(encoder):
    """Have daemons answer their encoder requests with `encoder`, without a child process."""

    async def exchange(process, request):
        return EncoderServer(process._home).answer(request)

    with (
        patch.object(EncoderProcess, "_exchange", exchange),
        patch.object(EncoderServer, "_load", lambda server, embedding: encoder),
        patch("peer.feeds.encoder_server._render", lambda request: b"preview of " + request.path),
    ):
        yield

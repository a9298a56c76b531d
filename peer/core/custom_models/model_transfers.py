"""Chunked, flow-controlled transfers of model weights between peers (SPEC 14.4).

The first chunk holds the `Progress`, and the others hold single-precision values. The receiver
requests one window at a time, so a model of any size occupies only a few megabytes of a link's
queue.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import numpy as np

from protocol.custom_models.messages import MAX_MAGNITUDE, ModelRefusal, ModelRequest, Progress
from protocol.custom_models.task_definition import OPTIMIZER_SLOTS
from protocol.membership.identity import PeerId
from protocol.tensors import MAX_CHUNK_BYTES
from protocol.wire import WireError, decode

from ..events import Action, Seconds
from ..overlay.connection_table import Link
from ..overlay.reputation import RateLimit
from .checkpoints import Checkpoint
from .peer_messaging import Channel
from .training_run import CustomRun

CHUNK_VALUES: Final = MAX_CHUNK_BYTES // 4
WINDOW_VALUES: Final = 32 * CHUNK_VALUES
"""The number of values per request. With 8 MiB, even loopback stays below the message rate
limit.
"""

RETRY_S: Final = 2.0
STALLED_RETRY_S: Final = 45.0
"""Seconds before a source is asked again after a refusal and after a timeout. The link to a
sleeping device closes within the latter.
"""

UPLOAD_IDLE_S: Final = 600.0
"""Seconds for which an unfinished upload keeps its model. One window takes almost this long at the
slowest supported rate.
"""


@dataclass(slots=True)
class Transfer:
    """The progress of one upload or download."""

    xid: bytes
    link: Link
    part: str
    expires_at: float
    model: Checkpoint | None = None
    offset: int = 0


class Transfers:
    """Uploads and downloads the model weights of one custom task.

    After each download, `on_model` receives the sender, the kind of model ("checkpoint",
    "update" or "best") and the model.
    """

    def __init__(
        self, run: CustomRun, channel: Channel, on_model: Callable[[PeerId, str, Checkpoint], bool]
    ) -> None:
        self._run, self._channel, self._on_model = run, channel, on_model
        self.downloads: dict[PeerId, Transfer] = {}
        self._uploads: dict[PeerId, Transfer] = {}
        self._retry_at: dict[PeerId, float] = {}
        self._served: dict[tuple[PeerId, str], Progress] = {}
        self._repeats = RateLimit(1 / RETRY_S, 8)
        self._timeout_s = run.definition.training.deadline

    @property
    def next_deadline(self) -> float:
        transfers = [*self.downloads.values(), *self._uploads.values()]
        return min(
            [*self._retry_at.values(), *(transfer.expires_at for transfer in transfers)],
            default=math.inf,
        )

    def is_available(self, peer: PeerId) -> bool:
        """Return False if a download from this peer has failed recently."""
        return peer not in self._retry_at

    def expire(self, now: Seconds) -> None:
        """End the transfers that have stalled or whose peer has gone."""
        self._retry_at = {
            peer: at
            for peer, at in self._retry_at.items()
            if at > now and peer in self._channel.peers
        }
        for peer, download in list(self.downloads.items()):
            if self._has_ended(download, now):
                self._fail(peer, now + (STALLED_RETRY_S if now >= download.expires_at else RETRY_S))
        for peer, upload in list(self._uploads.items()):
            if self._has_ended(upload, now):
                self._end_upload(peer)

    def _has_ended(self, transfer: Transfer, now: Seconds) -> bool:
        return now >= transfer.expires_at or not self._channel.is_usable(transfer.link)

    # Downloads

    def request(self, peer: PeerId, part: str, now: Seconds) -> list[Action]:
        """Start downloading model weights from a peer, and return the action that sends the
        request.

        `part` is "checkpoint" for the model of the peer's last completed round, "update" for its
        locally trained model, or "best".
        """
        xid = self._channel.context.random.randbytes(16)
        download = self.downloads[peer] = Transfer(
            xid, self._channel.links[peer], part, now + self._timeout_s
        )
        self._channel.expect(peer, xid, MAX_CHUNK_BYTES + 4 * math.prod(self._shape))
        return self._request_window(download)

    def on_refusal(self, peer: PeerId, refusal: ModelRefusal, now: Seconds) -> None:
        if peer in self.downloads and self.downloads[peer].xid == refusal.xid:
            self._fail(peer, now + RETRY_S)

    def on_chunk(self, peer: PeerId, xid: bytes, data: bytes, now: Seconds) -> list[Action] | None:
        """Store a received chunk of model weights and request more if needed. Return None if it
        matches no active download.
        """
        download = self.downloads.get(peer)
        if download is None or download.xid != xid:
            return None
        download.expires_at = now + self._timeout_s
        try:
            model = self._store_chunk(download, data)
        except WireError:
            self._fail(peer, now + STALLED_RETRY_S)
            return []
        if download.offset < _count_values(model):
            if download.offset and download.offset % WINDOW_VALUES == 0:
                return self._request_window(download)
            return []
        self._channel.extension.expected_bytes.pop((download.link.id, xid), None)
        del self.downloads[peer]
        if not self._on_model(peer, download.part, model):
            self._retry_at[peer] = now + RETRY_S
        return []

    @property
    def _shape(self) -> tuple[int, int]:
        task = self._run.definition
        return 1 + OPTIMIZER_SLOTS[task.training.optimizer], task.size

    def _store_chunk(self, download: Transfer, data: bytes) -> Checkpoint:
        if download.model is None:
            progress = decode(Progress, data)
            if (
                progress.round + (download.part == "checkpoint" and not progress.stopped)
                > self._run.definition.training.rounds
            ):
                raise WireError("the model is beyond the last round")
            n_rows, n_columns = self._shape
            shape = (1 if download.part == "best" else n_rows, n_columns)
            download.model = Checkpoint(progress, np.zeros(shape, np.float32))
            return download.model
        count = min(CHUNK_VALUES, _count_values(download.model) - download.offset)
        if (
            len(data) != 4 * count
            or not np.abs(values := np.frombuffer(data, "<f4")).max() <= MAX_MAGNITUDE**2
        ):
            raise WireError("a chunk has the wrong size or is not finite")
        download.model.state.reshape(-1)[download.offset : download.offset + count] = values
        download.offset += count
        return download.model

    def _request_window(self, download: Transfer) -> list[Action]:
        request = ModelRequest(
            xid=download.xid, task=self._run.task_id, part=download.part, offset=download.offset
        )
        return [self._channel.extension.send(download.link, request)]

    def _fail(self, peer: PeerId, retry_at: float) -> None:
        del self.downloads[peer]
        self._retry_at[peer] = retry_at

    # Uploads

    def serve(
        self, link: Link, request: ModelRequest, model: Checkpoint | None, now: Seconds
    ) -> list[Action]:
        """Answer a peer's download request with the next block of `model`'s weights, or with a
        refusal.
        """
        peer, extension = link.peer, self._channel.extension
        assert peer is not None
        if (
            request.offset == 0
            and model is not None
            and self._may_start(peer, request.part, model, now)
        ):
            self._end_upload(peer)
            self._uploads[peer] = Transfer(request.xid, link, request.part, now, model)
            model.readers += 1
        upload = self._uploads.get(peer)
        refusal = self._channel.refuse(link, request.xid)
        if (
            upload is None
            or upload.model is None
            or (upload.xid, upload.offset) != (request.xid, request.offset)
        ):
            return [refusal]
        values = upload.model.state.reshape(-1)[: _count_values(upload.model)]
        upload.offset = min(request.offset + WINDOW_VALUES, len(values))
        upload.expires_at = now + UPLOAD_IDLE_S
        payloads = [] if request.offset else [upload.model.progress.encode()]
        payloads += [
            bytes(values[start : start + CHUNK_VALUES].data)
            for start in range(request.offset, upload.offset, CHUNK_VALUES)
        ]
        is_allowed = all(
            self._channel.release(peer, upload.part, upload.model.progress.round, payload, now)
            for payload in payloads
        )
        if not is_allowed or upload.offset == len(values):
            self._end_upload(peer)
        if not is_allowed:
            return [refusal]
        actions: list[Action] = []
        for payload in payloads:
            actions += extension.send_chunks(link, upload.xid, payload)
        return actions

    def _may_start(self, peer: PeerId, part: str, model: Checkpoint, now: Seconds) -> bool:
        """Return True if a peer may start downloading a model. It must take part in the task, and
        repeat downloads are rate-limited.
        """
        if peer not in self._channel.peers:
            return False
        previous, self._served[peer, part] = self._served.get((peer, part)), model.progress
        return previous is not model.progress or self._repeats.spend(peer, 1, now)

    def _end_upload(self, peer: PeerId) -> None:
        if (upload := self._uploads.pop(peer, None)) is not None and upload.model is not None:
            upload.model.readers -= 1


def _count_values(model: Checkpoint) -> int:
    """Return the number of floats to send for a model checkpoint: its weights, plus the optimizer
    state while training is under way.
    """
    if model.progress.round and not model.progress.stopped:
        return model.state.size
    return int(model.state.shape[1])

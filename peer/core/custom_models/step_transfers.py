"""Flow-controlled transfers of the replies and stored steps of a replicated app (SPEC 14.7).

A transfer is a stream of bytes whose first eight give the length of the rest. The receiver requests
one window at a time. Stored steps are too large to keep in memory, so the worker process reads each
window from disk.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from protocol.custom_models.app_steps import StepRequest
from protocol.custom_models.messages import MAX_STEP_BYTES
from protocol.membership.identity import PeerId
from protocol.tensors import MAX_CHUNK_BYTES

from ..events import Action, Seconds, Train, Trained
from ..jobs import ReadAppStep
from ..overlay.connection_table import Link
from .model_transfers import RETRY_S, STALLED_RETRY_S, Transfer, Transfers
from .payload_transfers import WINDOW_BYTES
from .peer_messaging import Channel
from .training_run import CustomRun

LENGTH_BYTES: Final = 8


class StepTransfers(Transfers):
    """Uploads and downloads the replies and steps of one app. `on_data` receives the step number (0
    for a reply) and the whole stream.
    """

    def __init__(
        self, run: CustomRun, channel: Channel, on_data: Callable[[int, bytearray], bool]
    ) -> None:
        super().__init__(run, channel, lambda peer, part, model: False)
        self._on_data = on_data
        self._buffers: dict[PeerId, tuple[int, bytearray]] = {}
        self._reading: dict[PeerId, tuple[Link, StepRequest]] = {}
        """The request of each peer for which the worker is reading a file."""

    def expire(self, now: Seconds) -> None:
        super().expire(now)
        self._buffers = {
            peer: entry for peer, entry in self._buffers.items() if peer in self.downloads
        }

    # Downloads

    def request_step(self, peer: PeerId, step: int, now: Seconds) -> list[Action]:
        """Start downloading a stored step from a peer, or its pending reply if `step` is 0."""
        xid = self._channel.context.random.randbytes(16)
        self.downloads[peer] = Transfer(
            xid, self._channel.links[peer], "step", now + self._timeout_s
        )
        self._buffers[peer] = (step, bytearray())
        return self._request_next_window(peer)

    def on_chunk(self, peer: PeerId, xid: bytes, data: bytes, now: Seconds) -> list[Action] | None:
        download = self.downloads.get(peer)
        if download is None or download.xid != xid:
            return None
        download.expires_at = now + self._timeout_s
        step, buffer = self._buffers[peer]
        buffer += data
        size = LENGTH_BYTES + int.from_bytes(buffer[:LENGTH_BYTES], "little")
        if size > MAX_STEP_BYTES + MAX_CHUNK_BYTES or len(buffer) > size:
            self._fail(peer, now + STALLED_RETRY_S)
            return []
        if len(buffer) < size:
            return self._request_next_window(peer) if len(buffer) % WINDOW_BYTES == 0 else []
        self._channel.extension.expected_bytes.pop((download.link.id, xid), None)
        del self.downloads[peer]
        del self._buffers[peer]
        if not self._on_data(step, buffer):
            self._retry_at[peer] = now + RETRY_S
        return []

    def _request_next_window(self, peer: PeerId) -> list[Action]:
        download = self.downloads[peer]
        step, buffer = self._buffers[peer]
        self._channel.expect(peer, download.xid, WINDOW_BYTES)
        request = StepRequest(
            xid=download.xid, task=self._run.task_id, step=step, offset=len(buffer)
        )
        return [self._channel.extension.send(download.link, request)]

    # Uploads

    def serve_reply(
        self, link: Link, request: StepRequest, reply: bytes | None, version: object, now: Seconds
    ) -> list[Action]:
        """Answer a request for this device's pending reply. `version` identifies the step for the
        owner's rate limit.
        """
        if reply is None or link.peer not in self._channel.peers:
            return [self._channel.refuse(link, request.xid)]
        stop = request.offset + WINDOW_BYTES - LENGTH_BYTES
        if request.offset == 0:
            window = len(reply).to_bytes(LENGTH_BYTES, "little") + reply[:stop]
        else:
            window = reply[request.offset - LENGTH_BYTES : stop]
        return self._send_window(link, request, "reply", version, window, now)

    def serve_step(self, link: Link, request: StepRequest, stored_steps: int) -> list[Action]:
        """Answer a request for a stored step by starting the job that reads it. A peer has at most
        one such job at a time.
        """
        peer = link.peer
        if (
            peer is None
            or peer not in self._channel.peers
            or peer in self._reading
            or request.step > stored_steps
        ):
            return [self._channel.refuse(link, request.xid)]
        self._reading[peer] = (link, request)
        return [Train(self._run.task_id, ReadAppStep(request.step, request.offset, WINDOW_BYTES))]

    def on_job_done(self, result: Trained, now: Seconds) -> list[Action]:
        """Send the window that the worker has read. Jobs finish in order, so it belongs to the
        oldest request.
        """
        if not self._reading:
            return []
        link, request = self._reading.pop(next(iter(self._reading)))
        if link.id not in self._channel.extension.links:
            return []
        if result.error is not None:
            return [self._channel.refuse(link, request.xid)]
        return self._send_window(
            link, request, "checkpoint", request.step, result.arrays["window"].tobytes(), now
        )

    def _send_window(
        self,
        link: Link,
        request: StepRequest,
        part: str,
        version: object,
        window: bytes,
        now: Seconds,
    ) -> list[Action]:
        assert link.peer is not None
        if not window or not self._channel.release(link.peer, part, version, window, now):
            return [self._channel.refuse(link, request.xid)]
        return self._channel.extension.send_chunks(link, request.xid, window)

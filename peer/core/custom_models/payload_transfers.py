"""Flow-controlled transfers of the encoded models of asynchronous gossip (SPEC 14.10).

The first chunk holds a header, and the others hold the payload. The receiver requests one window at
a time, so a model of any size occupies only a few megabytes of a link's queue.
"""

from __future__ import annotations

from typing import Final

from protocol.custom_models.gossip_messages import PayloadRequest
from protocol.membership.identity import PeerId
from protocol.tensors import MAX_CHUNK_BYTES

from ..events import Action, Seconds
from ..overlay.connection_table import Link
from .model_transfers import UPLOAD_IDLE_S
from .peer_messaging import Channel

WINDOW_BYTES: Final = 32 * MAX_CHUNK_BYTES
"""The size of the answer to one request. With 8 MiB, even loopback stays below the message rate
limit.
"""


class Download:
    """An incoming payload of `size` bytes. It fails after `timeout_s` seconds without a chunk."""

    def __init__(
        self, channel: Channel, peer: PeerId, part: str, size: int, timeout_s: float
    ) -> None:
        self.peer = peer
        self.xid = channel.context.random.randbytes(16)
        self.link = channel.links[peer]
        self.header = b""
        self.payload = bytearray()
        self.expires_at = 0.0
        self.is_refused = False
        self._channel = channel
        self._part = part
        self._size = size
        self._timeout_s = timeout_s

    @property
    def is_complete(self) -> bool:
        return len(self.payload) == self._size

    def has_failed(self, now: Seconds) -> bool:
        if self.is_complete:
            return False
        return self.is_refused or now >= self.expires_at or not self._channel.is_usable(self.link)

    def start(self, now: Seconds) -> Action:
        self.expires_at = now + self._timeout_s
        self._channel.expect(self.peer, self.xid, MAX_CHUNK_BYTES + self._size)
        return self.request()

    def request(self) -> Action:
        """Request the next window, or acknowledge the payload if it is complete."""
        request = PayloadRequest(self.xid, self._channel.task_id, self._part, len(self.payload))
        return self._channel.extension.send(self.link, request)

    def receive(self, data: bytes, now: Seconds) -> list[Action]:
        """Store a chunk, and request more at the end of a window."""
        self.expires_at = now + self._timeout_s
        if not self.header:
            self.header = bytes(data)
            return []
        if len(data) != min(MAX_CHUNK_BYTES, self._size - len(self.payload)):
            self.is_refused = True
            return []
        self.payload += data
        if self.is_complete:
            self._channel.extension.expected_bytes.pop((self.link.id, self.xid), None)
        elif len(self.payload) % WINDOW_BYTES == 0:
            return [self.request()]
        return []


class Upload:
    """An outgoing payload that the egress gate has allowed. Create it with `open_upload`."""

    def __init__(
        self, channel: Channel, link: Link, xid: bytes, header: bytes, payload: bytes
    ) -> None:
        self.link = link
        self.xid = xid
        self.payload = payload
        self.expires_at = 0.0
        self.is_acknowledged = False
        self._channel = channel
        self._header = header
        self._offset = 0

    @property
    def is_sent(self) -> bool:
        return self._offset == len(self.payload)

    def has_failed(self, now: Seconds) -> bool:
        return now >= self.expires_at or not self._channel.is_usable(self.link)

    def serve(self, request: PayloadRequest, now: Seconds) -> list[Action]:
        """Answer a request with the next window, or with a refusal if it is out of order."""
        is_in_order = request.xid == self.xid and request.offset == self._offset
        if not is_in_order or not self._channel.is_usable(self.link):
            return [self._channel.refuse(self.link, request.xid)]
        if self.is_sent:
            self.is_acknowledged = True
            return []
        extension = self._channel.extension
        actions = []
        if self._offset == 0:
            actions += extension.send_chunks(self.link, self.xid, self._header)
        window = self.payload[self._offset : self._offset + WINDOW_BYTES]
        self._offset += len(window)
        self.expires_at = now + UPLOAD_IDLE_S
        return actions + extension.send_chunks(self.link, self.xid, window)


def open_upload(
    channel: Channel,
    link: Link,
    request: PayloadRequest,
    header: bytes,
    payload: bytes,
    now: Seconds,
) -> Upload | None:
    """Pass a payload and its header through the egress gate. Return None if it denies them."""
    assert link.peer is not None
    if not channel.release(link.peer, request.part, header, header + payload, now):
        return None
    return Upload(channel, link, request.xid, header, payload)

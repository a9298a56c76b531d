"""The circuits that begin or end at this device, and the choice of their routes (SPEC 13.7).

An analyst uses a few of its connections as *first hops*. It reaches the device at the other end of
each directly, and all other sites through one of those devices, chosen at random. A circuit that
fails is opened again over another route.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, Protocol

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from protocol.membership.identity import PeerId
from protocol.messages import Message
from protocol.studies.circuits import (
    Cell,
    Cells,
    CircuitCipher,
    build_accept_purpose,
    build_open_purpose,
)
from protocol.studies.credentials import (
    Credential,
    VerifiedKey,
    issue_credential,
    verify_credential,
)
from protocol.studies.messages import CIRCUIT_ID_PREFIX
from protocol.wire import OutOfBounds, WireError, decode

from ..events import Action, LinkId, Seconds
from ..overlay.connection_table import Link
from ..overlay.reputation import TokenBucket
from ..protocol_extension import NodeContext
from .cell_queues import CellQueue
from .circuit_relay import MAX_BACKLOG_BYTES, MAX_RELAYED_PER_LINK, CircuitRelay

MAX_FIRST_HOPS: Final = 16
"""The number of connections that carry an analyst's circuits. Each serves 17 devices, and 32
connections remain for other work.
"""

MIN_OPENING_S: Final = 5.0
MAX_OPENING_S: Final = 60.0
"""Bounds on the time that a relay is given to reach a site. It doubles with each failure, so that
absent devices cause little traffic.
"""

HANDSHAKES_PER_S: Final = 4.0
HANDSHAKES_BURST: Final = 32.0
"""Rate limit on the circuits that one connection may open to this device. Each costs up to 1 ms."""


@dataclass(slots=True, eq=False)
class Circuit:
    """One end of a circuit to `peer`, whose cells travel on `link`. It can carry messages once it
    has a `cipher`.
    """

    id: bytes
    peer: PeerId
    link: Link
    private_key: X25519PrivateKey = field(repr=False)
    open_by: float = 0.0
    cipher: CircuitCipher | None = None


Channel = Link | Circuit
"""The route of a study's messages: a circuit if the study is large, and otherwise a connection."""


class CircuitListener(Protocol):
    """The receiver of the events of established circuits."""

    def on_circuit_changed(self, circuit: Circuit, now: Seconds) -> None:
        """Handle the start or end of a circuit. Earlier messages may have been lost."""

    def on_circuit_message(self, circuit: Circuit, message: Message, now: Seconds) -> list[Action]:
        """Handle a decrypted message."""


class CircuitRouter:
    """Opens, accepts and relays circuits. Outgoing cells are queued until `flush`, so they follow
    the writes of the same event.
    """

    def __init__(self, context: NodeContext, listener: CircuitListener) -> None:
        self._context = context
        self._listener = listener
        self._links: dict[LinkId, Link] = {}
        """The connections to devices that support circuits."""
        self._queues: dict[LinkId, CellQueue] = {}
        self._handshakes: dict[LinkId, TokenBucket] = {}
        self._relay = CircuitRelay(self._queues.__getitem__)
        self._circuits: dict[bytes, Circuit] = {}
        self._to_sites: dict[PeerId, Circuit] = {}
        self._to_analysts: dict[PeerId, Circuit] = {}
        self._failures: Counter[PeerId] = Counter()
        self._is_idle = True
        """True if no cell can be waiting. Most devices never see a circuit, and then `flush` costs
        nothing.
        """

    # Queries

    def get_circuit(self, peer: PeerId, *, is_analyst: bool) -> Circuit | None:
        """Return the established circuit to `peer` on which this device is the analyst, or the one
        on which it is the site.
        """
        circuits = self._to_sites if is_analyst else self._to_analysts
        circuit = circuits.get(peer)
        if circuit is None or circuit.cipher is None:
            return None
        return circuit

    def list_site_circuits(self) -> list[Circuit]:
        return [circuit for circuit in self._to_sites.values() if circuit.cipher is not None]

    @property
    def wanted(self) -> set[PeerId]:
        return self._relay.wanted

    @property
    def pinned(self) -> set[PeerId]:
        """The neighbours whose connections carry a circuit."""
        peers = self._relay.pinned | {circuit.link.peer for circuit in self._circuits.values()}
        return {peer for peer in peers if peer is not None}

    def verify(self, credential: Credential, purpose: bytes, now: Seconds) -> VerifiedKey:
        """Check that a confirmed member, which is not revoked, signed a key for `purpose`. Raises
        WireError.
        """
        membership = self._context.membership
        verified = verify_credential(credential, purpose, membership.identity.root, now)
        if (
            membership.is_revoked(verified.certificate)
            or verified.certificate.peer in membership.guests
        ):
            raise OutOfBounds("the device is revoked or not confirmed")
        return verified

    # Sending

    def send(self, circuit: Circuit, message: Message) -> None:
        assert circuit.cipher is not None
        self._enqueue(circuit.link, Cell(circuit.id, "data", circuit.cipher.encrypt(message)))

    def flush(self, now: Seconds) -> list[Action]:
        """Return the actions that send as many queued cells as the rate limits allow."""
        if self._is_idle:
            return []
        actions: list[Action] = []
        for key, queue in self._queues.items():
            for message in queue.take_messages(now):
                actions.append(self._context.links.send_message(self._links[key], message))
        self._is_idle = not any(queue.size_bytes for queue in self._queues.values())
        return actions

    def next_deadline(self) -> float | None:
        if self._is_idle:
            return None
        deadlines = [queue.next_deadline() for queue in self._queues.values()]
        return min((deadline for deadline in deadlines if deadline is not None), default=None)

    def _enqueue(self, link: Link, cell: Cell) -> None:
        self._is_idle = False
        self._queues[link.id].append(cell)

    # Opening and closing

    def maintain(self, sites: Sequence[PeerId], now: Seconds) -> None:
        """Keep a circuit to each of `sites` and to no other site. If there is not room for all, the
        first ones are preferred.
        """
        wanted = set(sites)
        for circuit in list(self._to_sites.values()):
            is_late = circuit.cipher is None and now >= circuit.open_by
            if is_late or circuit.peer not in wanted:
                self._close(circuit, now)
        missing = [site for site in sites if site not in self._to_sites]
        if not missing:
            return
        hops = self._choose_first_hops()
        load = Counter(
            circuit.link.id
            for circuit in self._to_sites.values()
            if circuit.link.peer != circuit.peer
        )
        for site in missing:
            direct = [link for link in hops if link.peer == site]
            relays = [link for link in hops if load[link.id] < MAX_RELAYED_PER_LINK]
            if direct:
                self._open(site, direct[0], now)
            elif relays:
                relay = self._context.random.choice(relays)
                load[relay.id] += 1
                self._open(site, relay, now)

    def _choose_first_hops(self) -> list[Link]:
        """Return the connections that carry circuits already, and further ones up to the limit.
        Those over MQTT come last.
        """
        used = {circuit.link.id for circuit in self._to_sites.values()}
        links = sorted(
            self._links.values(), key=lambda link: (link.id not in used, link.is_relayed)
        )
        return links[:MAX_FIRST_HOPS]

    def _open(self, site: PeerId, link: Link, now: Seconds) -> None:
        timeout_s = min(MIN_OPENING_S * 2 ** min(self._failures[site], 8), MAX_OPENING_S)
        self._failures[site] += 1
        circuit_id = (
            CIRCUIT_ID_PREFIX + self._context.random.randbytes(16)[len(CIRCUIT_ID_PREFIX) :]
        )
        circuit = Circuit(circuit_id, site, link, self._generate_key(), now + timeout_s)
        self._circuits[circuit.id] = circuit
        self._to_sites[site] = circuit
        credential = self._certify_key(circuit, build_open_purpose(circuit.id, site))
        destination = None if link.peer == site else site
        self._enqueue(link, Cell(circuit.id, "open", credential, destination))

    def _certify_key(self, circuit: Circuit, purpose: bytes) -> bytes:
        identity = self._context.membership.identity
        return issue_credential(identity, circuit.private_key, purpose).encode()

    def _accept(self, link: Link, cell: Cell, now: Seconds) -> None:
        """Become the site's end of a circuit. Raises WireError if the analyst's credential is
        invalid.
        """
        verified = self.verify(
            decode(Credential, cell.data), build_open_purpose(cell.circuit, self._context.me), now
        )
        analyst = verified.certificate.peer
        private_key = self._generate_key()
        cipher = CircuitCipher(private_key, verified.key)
        circuit = Circuit(cell.circuit, analyst, link, private_key, cipher=cipher)
        if analyst in self._to_analysts:
            self._close(self._to_analysts[analyst], now)
        self._circuits[circuit.id] = circuit
        self._to_analysts[analyst] = circuit
        credential = self._certify_key(circuit, build_accept_purpose(analyst, verified.key))
        self._enqueue(link, Cell(circuit.id, "accept", credential))
        self._listener.on_circuit_changed(circuit, now)

    def _establish(self, circuit: Circuit, cell: Cell, now: Seconds) -> None:
        """Complete a circuit that this device opened. Raises WireError if the reply is not the
        site's.
        """
        own_key = circuit.private_key.public_key().public_bytes_raw()
        verified = self.verify(
            decode(Credential, cell.data), build_accept_purpose(self._context.me, own_key), now
        )
        if verified.certificate.peer != circuit.peer:
            raise OutOfBounds("another device accepted the circuit")
        circuit.cipher = CircuitCipher(circuit.private_key, verified.key)
        del self._failures[circuit.peer]
        self._listener.on_circuit_changed(circuit, now)

    def _close(self, circuit: Circuit, now: Seconds) -> None:
        del self._circuits[circuit.id]
        if self._to_sites.get(circuit.peer) is circuit:
            del self._to_sites[circuit.peer]
        else:
            del self._to_analysts[circuit.peer]
        self._enqueue(circuit.link, Cell(circuit.id, "close", b""))
        if circuit.cipher is not None:
            self._listener.on_circuit_changed(circuit, now)

    def close_barred(self, now: Seconds) -> None:
        """Close the circuits of devices whose membership has been revoked since they opened."""
        for circuit in list(self._circuits.values()):
            if self._context.membership.is_barred(circuit.peer):
                self._close(circuit, now)

    def _generate_key(self) -> X25519PrivateKey:
        return X25519PrivateKey.from_private_bytes(self._context.random.randbytes(32))

    # Events of connections

    def on_link_up(self, link: Link, now: Seconds) -> None:
        self._links[link.id] = link
        self._queues[link.id] = CellQueue(now)
        self._handshakes[link.id] = TokenBucket.full(HANDSHAKES_PER_S, HANDSHAKES_BURST, now)
        self._relay.on_link_up(link)
        self._is_idle = False

    def on_link_down(self, link: Link, now: Seconds) -> None:
        if link.id not in self._links:
            return
        self._relay.on_link_down(link)
        for circuit in list(self._circuits.values()):
            if circuit.link is link:
                self._close(circuit, now)
        del self._links[link.id]
        del self._queues[link.id]
        del self._handshakes[link.id]
        self._is_idle = False

    def receive(self, link: Link, message: Cells, now: Seconds) -> list[Action]:
        """Handle cells from a neighbour. An invalid cell closes its circuit, but not the
        connection, whose relay may be innocent.
        """
        if link.id not in self._links:
            return []
        self._is_idle = False
        actions: list[Action] = []
        for cell in message.cells:
            circuit = self._circuits.get(cell.circuit)
            if circuit is None and cell.kind == "open":
                self._receive_opening(link, cell, now)
            elif circuit is None:
                self._relay.forward(link, cell)
            elif circuit.link is link:
                actions += self._receive_own(circuit, cell, now)
        return actions

    def _receive_opening(self, link: Link, cell: Cell, now: Seconds) -> None:
        if self._queues[link.id].size_bytes > MAX_BACKLOG_BYTES:
            # Every opening is answered, so a neighbour could otherwise make the queue grow without
            # bound.
            return
        if cell.destination is not None and cell.destination != self._context.me:
            onward = (k for k in reversed(self._links.values()) if k.peer == cell.destination)
            self._relay.open(link, cell, next(onward, None))
            return
        if self._handshakes[link.id].spend(1, now):
            with suppress(WireError):
                self._accept(link, cell, now)
                return
        self._enqueue(link, Cell(cell.circuit, "close", b""))

    def _receive_own(self, circuit: Circuit, cell: Cell, now: Seconds) -> list[Action]:
        message = None
        with suppress(WireError):
            if cell.kind == "accept" and circuit.cipher is None:
                self._establish(circuit, cell, now)
                return []
            if cell.kind == "data" and circuit.cipher is not None:
                message = circuit.cipher.decrypt(cell.data)
        if message is None:
            self._close(circuit, now)
            return []
        return self._listener.on_circuit_message(circuit, message, now)

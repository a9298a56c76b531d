"""Real cores on a virtual LAN, with only as much of a daemon as membership needs.

Messages arrive at once, and every two devices that are awake try to connect, as they do with mDNS.
"""

from collections import deque
from copy import deepcopy
from dataclasses import dataclass, field, replace
from itertools import combinations, count
from random import Random

from peer.core import events as ev
from peer.core.node import HOUSEKEEPING_S, Node, NodeConfig
from peer.core.persisted_records import (
    FORMER_LEAVES,
    FORMER_REVOCATIONS,
    KeepAuthority,
    KeepLeaf,
    KeepRevocation,
    StoreValue,
)
from protocol.frames import message_frame
from protocol.membership.identity import BadCertificate, Identity, found_network, is_renewable
from protocol.membership.joining import Invite, Joiner, RecoveryJoiner
from protocol.membership.recovery import refound_network
from protocol.messages import Renew
from protocol.signed_envelopes import card_id
from scenarios.sim.disk import Disk

START = 1_800_000_000.0
DAY_S = 86_400
RENEW_FRAME = message_frame(Renew())


@dataclass(eq=False)
class Device:
    """One device, which is asleep while it has no `node`. `heard` holds every revocation that it
    has stored in its then network.
    """

    name: str
    identity: Identity = field(repr=False)
    disk: Disk = field(default_factory=Disk, repr=False)
    node: Node | None = field(default=None, repr=False)
    clock_error_s: float = field(default=0.0, repr=False)
    heard: set = field(default_factory=set, repr=False)
    asked: set = field(default_factory=set, repr=False)
    notices: list = field(default_factory=list, repr=False)

    @property
    def peer(self):
        return self.identity.peer

    @property
    def address(self):
        return f"{self.name}.local", 8786


class Network:
    """The devices and their connections. `on_identity` is called with each device that has obtained
    a certificate.
    """

    def __init__(self, on_identity=lambda device: None):
        self.now = START
        self.devices = []
        self._on_identity = on_identity
        self._random = Random(0)
        self._link_ids = count(1)
        self._links = {}
        self._queue = deque()
        self._add_device(
            found_network(self._draw_seed(), self._draw_seed(), self._draw_seed(), START - DAY_S)
        )

    def read_clock(self, device):
        return self.now + device.clock_error_s

    def list_neighbours(self, device):
        return {other for ends in self._links.values() if device in ends for other in ends} - {
            device
        }

    # Power and storage

    def wake(self, device):
        if device.node is None:
            device.node = Node(
                device.identity, NodeConfig(device.name), device.disk.saved(), Random(device.name)
            )
            device.notices.clear()
            self.run(device, ev.Tick())

    def sleep(self, device):
        if device.node is None:
            return
        device.disk.commit(device.node.take_pending_writes())
        device.node = None
        for link, ends in list(self._links.items()):
            if device in ends:
                self._disconnect(device, link)
        self._deliver()

    def set_clock(self, device, error_s):
        """Step the clock. The core restarts, as it does in the daemon after a step back."""
        self.sleep(device)
        device.clock_error_s = error_s
        self.wake(device)

    def pass_days(self, days):
        awake = [device for device in self.devices if device.node]
        for device in awake:
            self.sleep(device)
        self.now += days * DAY_S
        for device in awake:
            self.wake(device)

    def back_up(self, device):
        return device.identity, deepcopy(device.disk), set(device.heard)

    def restore(self, device, backup):
        self.sleep(device)
        device.identity, disk, heard = backup
        device.disk = deepcopy(disk)
        device.heard = set(heard)
        self._on_identity(device)
        self.wake(device)

    # Commands

    def run(self, device, event):
        """Handle an event and all the messages that follow from it. Return False if the device
        refuses it.
        """
        actions = self._handle(device, event)
        self._deliver()
        return not any(
            isinstance(action, ev.Notify) and action.kind == "command.refused" for action in actions
        )

    def command(self, device, verb, **arguments):
        return self.run(device, ev.ExtensionCommand("membership", verb, arguments))

    def invite(self, device, devices=1):
        """Open an invite, or a recovery link if `devices` is None."""
        token = self._random.randbytes(16)
        expires = int(self.read_clock(device)) + 7 * DAY_S
        self.run(device, ev.OpenInvite(token, expires, False, False, devices))
        return Invite(
            ("10.0.0.1:8786",),
            device.peer,
            token,
            expires,
            former_networks=device.identity.former_networks or None,
        )

    def join(self, inviter, invite):
        """Return the new device, or None if it was refused."""
        joiner = Joiner(
            invite, inviter.identity.leaf, "new", self._draw_seed(), self._draw_seed(), self.now
        )
        identity = self._request_membership(inviter, joiner, self.now)
        return identity and self._add_device(identity)

    def recover(self, device):
        self._enter_network(
            device,
            refound_network(
                device.identity, self._draw_seed(), self._draw_seed(), self.read_clock(device)
            ),
        )

    def follow(self, device, founder):
        """Follow a new recovery link of `founder`, and return True if both sides agreed."""
        membership = device.node.membership
        if membership.is_self_revoked:
            return False
        now = self.read_clock(device)
        link = self.invite(founder, None)
        joiner = RecoveryJoiner(
            link, founder.identity.leaf, device.name, device.identity, membership.register, now
        )
        identity = self._request_membership(founder, joiner, now)
        if identity is None:
            return False
        if identity.network != device.identity.network:
            self._enter_network(device, identity)
        elif not is_renewable(device.identity.certificate, now):
            self.sleep(device)
            self._persist(device, [KeepLeaf(identity.leaf, identity.inviter)])
            self.wake(device)
        return True

    def settle(self):
        """Run the timers once, and connect the devices until no certificate changes any more."""
        self.now += HOUSEKEEPING_S
        awake = [device for device in self.devices if device.node]
        for device in awake:
            self.run(device, ev.Tick())
        identities = None
        while identities != [device.identity for device in awake]:
            identities = [device.identity for device in awake]
            for one, other in combinations(awake, 2):
                if (
                    other not in self.list_neighbours(one)
                    and self._passes_tls(one, other)
                    and self._passes_tls(other, one)
                ):
                    self._connect(one, other)
                    self._deliver()

    def dial_each_other(self, one, other, random):
        """Open a connection in each direction at once, and interleave their events at random."""
        self._connect(one, other)
        self._connect(other, one)
        while self._queue:
            streams = [(device, event.link) for device, event in self._queue]
            position = streams.index(random.choice(streams))
            device, event = self._queue[position]
            del self._queue[position]
            self._handle(device, event)

    # The daemon's part

    def _draw_seed(self):
        return self._random.randbytes(32)

    def _add_device(self, identity):
        device = Device(f"h{len(self.devices)}", identity)
        self.devices.append(device)
        self._on_identity(device)
        self.wake(device)
        return device

    def _enter_network(self, device, identity):
        """Do to the simulated disk what `peer.home.recovered_state` does to the database."""
        self.sleep(device)
        disk = device.disk
        already_former = set(disk.values.get(FORMER_LEAVES, {}).values())
        for peer, leaf in disk.certificates.items():
            if leaf not in already_former:
                disk.commit(
                    [StoreValue(FORMER_LEAVES, (device.identity.network + peer).hex(), leaf)]
                )
        disk.commit(
            [StoreValue(FORMER_REVOCATIONS, card_id(card).hex(), card) for card in disk.revocations]
        )
        disk.revocations.clear()
        disk.invites.clear()
        device.identity = identity
        self._on_identity(device)
        self.wake(device)

    def _request_membership(self, inviter, joiner, now):
        link = next(self._link_ids)
        event = ev.Connected(link, None, None, ("127.0.0.1", link))
        while joiner.identity is None and joiner.error is None:
            actions = self._handle(inviter, event)
            data = b"".join(
                action.data
                for action in actions
                if isinstance(action, ev.Send) and action.link == link
            )
            assert data
            event = ev.Received(link, joiner.receive(data, now))
        self.run(inviter, ev.Disconnected(link, "closed"))
        return joiner.identity

    def _passes_tls(self, verifier, other):
        """Apply the checks of `peer.links.tls`."""
        if verifier.identity.network != other.identity.network:
            return False
        if verifier.identity.may_invite:
            return is_renewable(other.identity.certificate, self.read_clock(verifier))
        try:
            other.identity.verify(self.read_clock(verifier))
        except BadCertificate:
            return False
        return True

    def _connect(self, dialler, listener):
        link = next(self._link_ids)
        self._links[link] = (dialler, listener)
        self._queue.append(
            (
                dialler,
                ev.Connected(
                    link, listener.identity.certificate, listener.address, listener.address
                ),
            )
        )
        self._queue.append(
            (listener, ev.Connected(link, dialler.identity.certificate, None, dialler.address))
        )

    def _get_other_end(self, device, link):
        [other] = set(self._links[link]) - {device}
        return other

    def _disconnect(self, device, link):
        self._queue.append((self._get_other_end(device, link), ev.Disconnected(link, "closed")))
        del self._links[link]

    def _deliver(self):
        while self._queue:
            device, event = self._queue.popleft()
            # Consecutive frames arrive in one read, as they do over TCP.
            while isinstance(event, ev.Received) and self._is_next_read(device, event.link):
                event = ev.Received(event.link, event.data + self._queue.popleft()[1].data)
            self._handle(device, event)

    def _is_next_read(self, device, link):
        if not self._queue:
            return False
        receiver, event = self._queue[0]
        return receiver is device and isinstance(event, ev.Received) and event.link == link

    def _handle(self, device, event):
        actions = device.node.handle(event, self.read_clock(device))
        for action in actions:
            match action:
                case ev.Persist(records):
                    self._persist(device, records)
                case ev.Send(link, data) if link in self._links:
                    other = self._get_other_end(device, link)
                    self._queue.append((other, ev.Received(link, data)))
                    if data == RENEW_FRAME:
                        device.asked.add(other.peer)
                case ev.Disconnect(link) if link in self._links:
                    self._disconnect(device, link)
                case ev.Notify(kind=kind):
                    assert kind != "card.refused", action
                    device.notices.append(kind)
        return actions

    def _persist(self, device, records):
        device.disk.commit(records)
        for record in records:
            match record:
                case KeepLeaf(leaf, inviter):
                    device.identity = replace(device.identity, leaf=leaf, inviter=inviter)
                    self._on_identity(device)
                case KeepAuthority(key, authority):
                    device.identity = replace(
                        device.identity, authority_key=key, authority=authority
                    )
                case KeepRevocation(card):
                    device.heard.add(card)

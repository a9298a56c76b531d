"""Joining another network, and recovering from the loss of a network's founder."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

import msgspec

from protocol.membership.identity import Identity, PeerId, format_short_id, is_renewable
from protocol.membership.joining import GUEST_WAIT_S, Invite
from protocol.membership.peer_records import format_address
from protocol.membership.recovery import refound_network

from ..background_loops import start_loop
from ..core.events import Address, AddressSource
from ..core.node import Node
from ..discovery.inviter_locator import InviterLocator
from ..home.config import Home
from ..home.mqtt_settings import load_brokers
from ..home.pending_join import PendingJoin, load_pending_join, save_pending_join
from ..home.static_addresses import save_static_addresses
from ..links.join_client import parse_inviter_addresses, parse_link, rejoin
from ..relay.inviter_connection import connect_to_inviter
from ..text.errors import ControlError, Exit
from .data_sources import DataSources
from .join_requests import prepare_request, request_membership
from .runtime_supervisor import RuntimeSupervisor

POLL_S: Final = 1.0
SLOW_POLL_S: Final = 5.0
ATTENDED_S: Final = 600.0
"""Seconds between the requests of a guest, while two people probably compare their screens, and
afterwards. Each costs the inviter a TLS handshake.
"""


class NetworkChanges:
    """The operations that give this device a new identity, and restart its runtime with it."""

    def __init__(
        self,
        home: Home,
        sources: DataSources,
        runtimes: RuntimeSupervisor,
        publish: Callable[[str, Mapping[str, Any]], None],
    ) -> None:
        self._home = home
        self._sources = sources
        self._runtimes = runtimes
        self._publish = publish
        self._waiting: asyncio.Task[None] | None = None

    @property
    def _identity(self) -> Identity:
        return self._runtimes.active.identity

    @property
    def _node(self) -> Node:
        return self._runtimes.active.node

    async def join(
        self, link: str, name: str | None, leave_network: bool, at: Sequence[str] = ()
    ) -> PendingJoin | None:
        """Join the network of an invite link and restart the runtime with the new identity.

        If the inviter's owner must first confirm this device, return the request, which then goes
        on in the background.

        `at` holds further addresses of the inviter, which are saved as static ones. Raises
        ControlError on failure, in which case the device stays in its current network.
        """
        self._runtimes.check_idle()
        async with self._runtimes.lock:
            # A recovery link must not be answered with the advice to leave the network.
            parse_inviter_addresses(at, parse_link(link, "join"))
            request = prepare_request(self._home.path, link, at, leave_network=leave_network)
            self._check_may_join(request)
            if name is not None:
                self._sources.rename(name)
            outcome = await self._request_membership(request)
            if isinstance(outcome, Identity):
                await self._complete_join(request, outcome)
                return None
            save_pending_join(self._home.path, outcome)
            self.resume_waiting()
            return outcome

    def resume_waiting(self) -> None:
        """Repeat any stored request for membership in the background, until it is answered."""
        self.stop_waiting()
        request = load_pending_join(self._home.path)
        if request is not None and request.refusal is None:
            self._waiting = start_loop("joining", partial(self._await_confirmation, request))
            self._publish("join.changed", {})

    def stop_waiting(self) -> None:
        if self._waiting is not None:
            self._waiting.cancel()

    def cancel_join(self) -> None:
        """Withdraw a request that waits, or dismiss its refusal. Raises OSError."""
        save_pending_join(self._home.path, None)
        self._publish("join.changed", {})

    async def _await_confirmation(self, request: PendingJoin) -> None:
        while load_pending_join(self._home.path) == request:
            waited_s = time.time() - request.since
            try:
                self._check_may_join(request)
                outcome = await self._request_membership(request)
            except ControlError as error:
                if error.exit == Exit.UNREACHABLE and waited_s < GUEST_WAIT_S:
                    await asyncio.sleep(SLOW_POLL_S)
                    continue
                refusal = "This device was turned away, or nobody has confirmed it within a day."
                save_pending_join(
                    self._home.path, msgspec.structs.replace(request, refusal=refusal)
                )
                self._publish("join.changed", {})
                return
            if isinstance(outcome, Identity) and load_pending_join(self._home.path) == request:
                async with self._runtimes.lock:
                    await self._complete_join(request, outcome)
                return
            await asyncio.sleep(POLL_S if waited_s < ATTENDED_S else SLOW_POLL_S)

    def _check_may_join(self, request: PendingJoin) -> None:
        status = self._node.status(self._runtimes.clock.now())
        is_alone = self._identity.root_key is not None and status["known_peers"] == 0
        if not request.leave_network and not is_alone:
            sentence = "This device is in a network with others; it can be in one network only."
            raise ControlError(sentence, "chinwag join LINK --leave-network", Exit.REFUSED)

    async def _request_membership(self, request: PendingJoin) -> Identity | PendingJoin:
        addresses = parse_inviter_addresses(request.at, parse_link(request.link, "join"))
        name = self._sources.config.peer.name
        locator = self._make_locator(addresses)
        return await request_membership(
            self._home.path, request, name, locator, self._identity.peer
        )

    async def _complete_join(self, request: PendingJoin, identity: Identity) -> None:
        invite = parse_link(request.link, "join")
        await self._enter_network(identity, invite, parse_inviter_addresses(request.at, invite))
        save_pending_join(self._home.path, None)
        self._publish(
            "network.joined", {"network": identity.network.hex(), "peer": identity.peer.hex()}
        )

    async def refound_network(self) -> None:
        """Replace the network's root with a new one that this device holds, keeping all its state.
        Raises ControlError.
        """
        self._check_may_recover()
        async with self._runtimes.lock:
            identity = refound_network(
                self._identity, os.urandom(32), os.urandom(32), self._runtimes.clock.now()
            )
            await self._enter_network(identity, None)
            self._publish(
                "network.recovered",
                {"network": identity.network.hex(), "founder": self._sources.config.peer.name},
            )

    async def follow_recovery(self, link: str) -> PeerId:
        """Move to the root of a recovery link, keeping all state, and return the new founder's id.
        Repeating this is harmless.

        Raises ControlError on failure, in which case the device stays in its current network.
        """
        invite = parse_link(link, "recover")
        founder = PeerId(invite.inviter)
        if founder == self._identity.peer:
            return founder
        self._check_may_recover()
        async with self._runtimes.lock:
            register = self._node.membership.register
            if not register.may_lead(founder):
                remedy = "chinwag recover   on a member that was not revoked"
                raise ControlError(
                    "The device that made this link was revoked.", remedy, Exit.REFUSED
                )
            name = self._sources.config.peer.name
            identity = await rejoin(
                invite,
                name,
                self._identity,
                register,
                load_brokers(self._home.path),
                connect_to_inviter,
                self._make_locator(),
            )
            if identity.network != self._identity.network:
                names = {
                    peer["id"]: peer["name"]
                    for peer in self._node.peers(self._runtimes.clock.now())
                }
                founder_name = names.get(founder.hex()) or format_short_id(founder)
                await self._enter_network(identity, invite)
                self._publish(
                    "network.recovered",
                    {"network": identity.network.hex(), "founder": founder_name},
                )
            elif not is_renewable(self._identity.certificate, self._runtimes.clock.now()):
                # The device first followed while both clocks were wrong, so no member accepts its
                # certificate.
                await self._enter_network(
                    replace(self._identity, leaf=identity.leaf, inviter=identity.inviter), invite
                )
        return founder

    def _check_may_recover(self) -> None:
        self._runtimes.check_idle()
        if self._node.membership.is_self_revoked:
            remedy = "chinwag join LINK --leave-network   with a new invite"
            raise ControlError(
                "This device's membership was revoked, so it cannot take part in a recovery.",
                remedy,
                Exit.REFUSED,
            )

    def _make_locator(self, at: tuple[Address, ...] = ()) -> InviterLocator:
        settings = self._sources.config.peer
        return InviterLocator(settings.interfaces, "mdns" in settings.discovery, at)

    async def _enter_network(
        self, identity: Identity, invite: Invite | None, at: tuple[Address, ...] = ()
    ) -> None:
        """Restart the runtime with a new identity, and connect to the device that made the link, if
        there is one. `at` holds the addresses that the owner has given for it.
        """
        if invite is not None and invite.broker is not None:
            from ..relay.broker_probe import save_inviter_broker

            await save_inviter_broker(self._home.path, invite)
        await self._runtimes.switch_identity(identity)
        if invite is None:
            return
        # Without multicast, the invite and the owner are the only sources of peer addresses.
        for address in self._make_locator(at).list_known(invite.addresses):
            source = AddressSource.SETTINGS if address in at else AddressSource.INVITE
            self._runtimes.active.add_candidate(source, address)
        if at:
            await asyncio.to_thread(save_static_addresses, self._home, map(format_address, at))

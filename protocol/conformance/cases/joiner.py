"""Cases in which the tested peer joins with the test harness's invite link and must verify the
inviter and its reply (SPEC 6.3).
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from cryptography.exceptions import InvalidSignature

from protocol.frames import encode_frame
from protocol.membership.identity import Identity, public_key
from protocol.membership.joining import Invite, invite_link
from protocol.messages import Close, CloseCode, Join, Joined, Ping

from ..case import Level, Role, case
from ..fixtures import Kit, issue_leaf_by
from ..peer_test_harness import Trial, Wire
from ..transports import JoinAttempt, JoinerLauncher, get_peer_certificate
from ..verdicts import Failed, Unclean, Unimplemented
from .dialing import expect_no_data
from .framing import frame_header

JOIN: Final = "join"

INVITE_LIFETIME_S: Final = 600


@dataclass(slots=True)
class InvitingKit:
    """A simulated network member that invites the program under test, to check how that program
    joins a network.
    """

    trial: Trial
    invite: Invite
    bid: JoinAttempt

    def accept(self, me: Identity | None = None) -> Wire:
        """Accept the tested peer's connection without sending anything."""
        return self.trial.attach(self.bid.accept(me or self.trial.kit.founder))

    def receive_join(self) -> tuple[Wire, Join]:
        """Accept the tested peer's connection, send HELLO, and return the connection with the
        peer's request to join the network.
        """
        wire = self.accept()
        wire.send_messages(self.trial.kit.hello())
        first = wire.next()
        if not isinstance(first, Join):
            raise Failed(f"HELLO was answered with {type(first).__name__}")
        return wire, first

    def make_joined(self, join: Join, **changes: Any) -> Joined:
        """Build a valid reply that admits the tested peer to the network, with optional field
        overrides.
        """
        founder = self.trial.kit.founder
        leaf = _leaf(founder, join, self.trial.wall())
        return Joined(
            **{"root": founder.root, "inviter": founder.authority, "leaf": leaf, **changes}
        )

    def expect_joined(self, wire: Wire) -> None:
        with suppress(Unclean):  # Sending CLOSE is only a SHOULD (SPEC 3.8.1).
            wire.expect_close(CloseCode.NORMAL)
        if not self.bid.has_joined():
            raise Failed("the target reports that it has not become a member")

    def expect_not_joined(self) -> None:
        if self.bid.has_joined():
            raise Failed("the target reports that it has become a member")


def start_joiner(t: Trial, transform: Callable[[str], str] = lambda link: link) -> InvitingKit:
    """Start the program under test with an invite link, optionally altered by `transform`, and
    return the simulated inviter.
    """
    if not isinstance(t.connector, JoinerLauncher):
        raise Unimplemented("the target is not a join program")
    invites: list[Invite] = []

    def link_to(address: str) -> str:
        invites.append(
            Invite(
                addresses=(address,),
                inviter=t.kit.founder.peer,
                token=t.kit.xid(),
                expires=int(t.wall()) + INVITE_LIFETIME_S,
            ),
        )
        return transform(invite_link(invites[0]))

    bid = t.connector.launch(link_to)
    return InvitingKit(t, invites[0], bid)


joiner_case = partial(case, profile=JOIN, role=Role.JOINER)


@joiner_case("6.3.3", "a joiner connects without a certificate")
def without_a_certificate(t: Trial) -> None:
    if get_peer_certificate(start_joiner(t).accept().link) is not None:
        raise Failed("the target presented a certificate")


@joiner_case("6.3.3", "the joiner disconnects silently if another member answers")
def wrong_inviter(t: Trial) -> None:
    host = start_joiner(t)
    wire = host.accept(t.kit.new_member())
    wire.send_messages(t.kit.hello())
    wire.expect_disconnect()
    host.expect_not_joined()


@joiner_case("3.1.6", "the joiner disconnects from an unexpected peer without waiting for HELLO")
def silent_wrong_inviter(t: Trial) -> None:
    host = start_joiner(t)
    host.accept(t.kit.new_member()).expect_disconnect(t.timeout_s + 10.0)
    host.expect_not_joined()


@joiner_case("3.3.2", "a joiner sends nothing before the listener's HELLO")
def waits_for_hello(t: Trial) -> None:
    wire = start_joiner(t).accept()
    expect_no_data(wire, 2.0)
    wire.send_messages(t.kit.hello())
    wire.expect(Join)


@joiner_case("3.3.3", "a joiner answers HELLO with JOIN, not with HELLO")
def answers_with_join(t: Trial) -> None:
    start_joiner(t).receive_join()


@joiner_case("3.3.4", "an inviter without a common version")
def no_common_version(t: Trial) -> None:
    host = start_joiner(t)
    host.accept().expect_rejection(t.kit.hello(versions=(9,)), CloseCode.VERSION)
    host.expect_not_joined()


@joiner_case("3.4.1", "PING before HELLO: the joiner disconnects without CLOSE")
def ping_first(t: Trial) -> None:
    host = start_joiner(t)
    wire = host.accept()
    wire.send_messages(Ping())
    wire.expect_disconnect()
    host.expect_not_joined()


@joiner_case("3.4.1", "HELLO twice")
def hello_twice(t: Trial) -> None:
    host = start_joiner(t)
    wire, _ = host.receive_join()
    wire.expect_rejection(t.kit.hello(), CloseCode.BAD_STATE)
    host.expect_not_joined()


@joiner_case("3.6.1", "more than 16,384 bytes before HELLO, to a joiner")
def too_much_before_hello(t: Trial) -> None:
    host = start_joiner(t)
    wire = host.accept()
    wire.send(frame_header(0x80, 16_381))
    wire.expect_disconnect()
    host.expect_not_joined()


@joiner_case("3.4.2", "a refused JOIN is not retried")
def no_retry(t: Trial) -> None:
    host = start_joiner(t)
    wire, _ = host.receive_join()
    wire.send_messages(Close(code=int(CloseCode.INVITE_REFUSED)))
    wire.expect_disconnect()
    host.expect_not_joined()
    if host.bid.wait_for_dial():
        raise Failed("the target has dialled again")


@joiner_case("6.3.11", "an unconfirmed joiner keeps its key if it asks again")
def unconfirmed(t: Trial) -> None:
    host = start_joiner(t)
    wire, first = host.receive_join()
    wire.send_messages(Close(code=int(CloseCode.UNCONFIRMED)))
    wire.expect_disconnect()
    # A program may also end, and leave the request to its daemon.
    if host.bid.wait_for_dial():
        wire, second = host.receive_join()
        if second.key != first.key:
            raise Failed("the target has asked again with another key")
        wire.send_messages(Close(code=int(CloseCode.INVITE_REFUSED)))
        host.expect_not_joined()


@joiner_case("6.3.4", "JOIN has the token of the invite")
def right_token(t: Trial) -> None:
    host = start_joiner(t)
    _, join = host.receive_join()
    if join.token != host.invite.token:
        raise Failed("the token is not the invite's")


@joiner_case("6.3.5", "the proof is for this token and this listener, by the key that JOIN names")
def right_proof(t: Trial) -> None:
    host = start_joiner(t)
    _, join = host.receive_join()
    try:
        public_key(join.key).verify(
            join.proof, b"chinwag/1 join\0" + host.invite.token + host.invite.inviter
        )
    except InvalidSignature:
        raise Failed("the proof does not verify") from None


@joiner_case("6.3.9", "a valid JOINED makes the target a member")
def becomes_a_member(t: Trial) -> None:
    host = start_joiner(t)
    wire, join = host.receive_join()
    wire.send_messages(host.make_joined(join))
    host.expect_joined(wire)


@joiner_case("3.2.4", "HELLO and JOINED byte by byte")
def byte_by_byte(t: Trial) -> None:
    host = start_joiner(t)
    wire, join = host.receive_join()
    wire.send_bytewise(encode_frame(Joined.TYPE, host.make_joined(join).encode()), 0.001)
    host.expect_joined(wire)


Corruption = Callable[[Trial, Join], dict[str, bytes | None]]


def _add_rejected_case(what: str, corrupt: Corruption) -> None:
    def run(t: Trial) -> None:
        host = start_joiner(t)
        wire, join = host.receive_join()
        wire.send_messages(host.make_joined(join, **corrupt(t, join)))
        host.expect_not_joined()

    joiner_case("6.3.9", f"JOINED with {what}")(run)


def _leaf(by: Identity, join: Join, at: float) -> bytes:
    return issue_leaf_by(by, public_key(join.key), at)


def _by_another_holder(t: Trial, join: Join) -> dict[str, bytes | None]:
    other = t.kit.inviter("other")
    return {"inviter": other.authority, "leaf": _leaf(other, join, t.wall())}


def _of_another_network(t: Trial, join: Join) -> dict[str, bytes | None]:
    other = Kit(t.kit.now, b"another").founder
    return {"inviter": other.authority, "leaf": _leaf(other, join, t.wall())}


_add_rejected_case("a leaf for another key", lambda t, join: {"leaf": t.kit.new_member().leaf})
_add_rejected_case(
    "a leaf not signed by the presented authority",
    lambda t, join: {"leaf": _leaf(t.kit.inviter("other"), join, t.wall())},
)
_add_rejected_case("an authority not held by the inviter", _by_another_holder)
_add_rejected_case("an authority that another root signed", _of_another_network)
_add_rejected_case(
    "an expired leaf", lambda t, join: {"leaf": _leaf(t.kit.founder, join, t.wall() - 200 * 86_400)}
)
_add_rejected_case(
    "a leaf that is not yet valid",
    lambda t, join: {"leaf": _leaf(t.kit.founder, join, t.wall() + 30 * 86_400)},
)
_add_rejected_case("a root that is not a certificate", lambda t, join: {"root": b"root"})
_add_rejected_case(
    "the authority in place of the root", lambda t, join: {"root": t.kit.founder.authority}
)


# Invite links.


def _add_invalid_link_case(what: str, transform: Callable[[str], str]) -> None:
    def run(t: Trial) -> None:
        host = start_joiner(t, transform)
        if host.bid.wait_for_dial():
            raise Failed("the target has dialled")
        host.expect_not_joined()

    joiner_case("6.3.2", f"a link {what}: nobody is dialled")(run)


def _typo(link: str) -> str:
    place = len(link) // 2
    return link[:place] + ("b" if link[place] != "b" else "c") + link[place + 1 :]


_add_invalid_link_case("with a typing error in the middle", _typo)
_add_invalid_link_case("that is truncated", lambda link: link[:-2])


def _add_valid_link_case(what: str, transform: Callable[[str], str]) -> None:
    def run(t: Trial) -> None:
        start_joiner(t, transform).receive_join()

    joiner_case("6.3.2", f"a link {what} is read", level=Level.SHOULD)(run)


_add_valid_link_case("in capitals", lambda link: link.upper())
_add_valid_link_case(
    "broken by a mail program", lambda link: " ".join([link[:30], link[30:90] + "\n", link[90:]])
)
_add_valid_link_case(
    "with l, o and b mistyped as 1, 0 and 8",
    lambda link: link[:8] + link[8:].translate(str.maketrans("olb", "018")),
)

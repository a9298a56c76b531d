"""Blocking transports for tested peers that listen, dial, join or communicate over standard input
and output.

TLS follows SPEC 3.1 unless a case deliberately deviates from it.
"""

from __future__ import annotations

import os
import secrets
import select
import socket
import ssl
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from queue import Empty, Queue
from typing import Any, Final

from cryptography import x509
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
)
from zeroconf import ServiceBrowser, ServiceInfo, Zeroconf

from protocol.membership.identity import Identity

from .case import NotRun
from .peer_test_harness import ByteStream
from .verdicts import Hung, SetupFailed, Unclean, Unimplemented

ALPN: Final = "chinwag/1"

CONNECT_S: Final = 5.0
"""Timeout for connecting and completing the TLS handshake (SPEC 3.1.7)."""

READ_BYTES: Final = 256 * 1024

SERVICE: Final = "_chinwag._tcp.local."

OWN_INSTANCE_PREFIX: Final = "chwkit"
"""The start of the instance names that the kit announces, which have the target's tag too."""

LINGER_S: Final = 2.0
"""Time to wait for further dials after the target dials the first advertised neighbour."""

POLL_S: Final = 0.1
"""Interval for checking whether a process exited without dialling."""

FIRST_CRASH_CODE: Final = 126
"""Shells use the exit codes from this one on for a program that cannot be run or that a signal has
killed.
"""

PYTHON_TRACEBACK: Final = "Traceback (most recent call last)"
"""The sign of an uncaught exception, whose exit code 1 would otherwise mean that the action is
unsupported.
"""


def describe_error(error: Exception) -> str:
    """Return the message of an OpenSSL or OS error without source locations or socket details."""
    text = str(getattr(error, "reason", None) or getattr(error, "strerror", None) or error)
    return text.partition(" (")[0].rstrip(".")


@dataclass(slots=True)
class Socket:
    """A `ByteStream` backed by a TLS or plain socket."""

    socket: socket.socket

    def send(self, data: bytes) -> None:
        self.socket.settimeout(CONNECT_S)
        self.socket.sendall(data)

    def receive(self, timeout_s: float) -> bytes | None:
        pending = self.socket.pending() if isinstance(self.socket, ssl.SSLSocket) else 0
        if not pending and not select.select([self.socket], [], [], timeout_s)[0]:
            return None
        self.socket.settimeout(CONNECT_S)
        try:
            return self.socket.recv(READ_BYTES)
        except TimeoutError:
            return None
        except ssl.SSLWantReadError, ssl.SSLWantWriteError:
            return None
        except OSError:
            return b""

    def close(self) -> None:
        self.socket.close()


def make_tls_context(
    identity: Identity | None, side: int = ssl.PROTOCOL_TLS_CLIENT, *, alpn: Sequence[str] = (ALPN,)
) -> ssl.SSLContext:
    """Create a TLS 1.3 context that presents the identity's chain. Client contexts leave
    certificate checks to the case.
    """
    attempt = ssl.SSLContext(side)
    attempt.minimum_version = attempt.maximum_version = ssl.TLSVersion.TLSv1_3
    attempt.check_hostname = False
    attempt.verify_mode = ssl.CERT_NONE
    if alpn:
        attempt.set_alpn_protocols(list(alpn))
    if identity is not None:
        load_chain(attempt, identity, [identity.leaf, identity.inviter])
        if side == ssl.PROTOCOL_TLS_SERVER:
            attempt.num_tickets = 0
            attempt.verify_mode = ssl.CERT_REQUIRED
            attempt.load_verify_locations(cadata=identity.root)
    return attempt


def load_chain(into: ssl.SSLContext, identity: Identity, chain: Sequence[bytes]) -> None:
    """Load the identity's key and `chain` into a context through a temporary file, which the `ssl`
    module requires.
    """
    password = secrets.token_hex(16).encode()
    key = identity.key.private_bytes(
        Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(password)
    )
    text = key + b"".join(
        x509.load_der_x509_certificate(der).public_bytes(Encoding.PEM) for der in chain
    )
    number, path = tempfile.mkstemp(prefix="chinwag-", suffix=".pem")
    try:
        with os.fdopen(number, "wb") as file:
            file.write(text)
        into.load_cert_chain(path, password=password)
    finally:
        os.unlink(path)


@dataclass(frozen=True, slots=True)
class TcpConnector:
    """Connector for a tested peer that listens at `host:port`."""

    host: str
    port: int

    def open_tcp(self) -> Socket:
        """Open a TCP connection without TLS."""
        try:
            return Socket(socket.create_connection((self.host, self.port), CONNECT_S))
        except OSError as error:
            raise Unclean(f"the target cannot be reached: {describe_error(error)}") from None

    def open(self, identity: Identity | None) -> ByteStream:
        return self.open_tls(make_tls_context(identity))

    def open_tls(self, tls: ssl.SSLContext) -> Socket:
        """Connect using the given TLS context. Raises Unclean if the handshake fails."""
        raw = self.open_tcp().socket
        try:
            return Socket(tls.wrap_socket(raw))
        except OSError as error:
            raw.close()
            raise Unclean(f"the TLS handshake failed: {describe_error(error)}") from None


@dataclass(slots=True)
class ListeningConnector:
    """A transport for testing a peer's outgoing connections, with one listening port and one
    simulated peer per conformance test.

    Peers back off from an address after a failed attempt, so each test needs its own. All tests
    wait concurrently.
    """

    listeners: list[socket.socket]
    patience_s: float
    """Time allowed for the target to dial, which can take up to a minute after failures
    (SPEC 3.9.3).
    """

    @classmethod
    def bind(cls, host: str, port: int, count: int, patience_s: float) -> ListeningConnector:
        """Listen on `count` consecutive ports from `port`, or on free ports if it is 0. Raises
        NotRun if one is unavailable.
        """
        try:
            return cls(
                [socket.create_server((host, port and port + k), backlog=4) for k in range(count)],
                patience_s,
            )
        except (OSError, OverflowError) as error:
            raise NotRun(
                f"The kit cannot listen at {host}, ports {port} to {port + count - 1}: {describe_error(error)}.",
                "choose others with --listen HOST:PORT",
            ) from None

    @property
    def addresses(self) -> list[str]:
        """The addresses that the tested peer must be configured to dial."""
        return ["{}:{}".format(*listener.getsockname()[:2]) for listener in self.listeners]

    def open(self, identity: Identity | None) -> ByteStream:
        return self.open_tls(make_tls_context(identity, ssl.PROTOCOL_TLS_SERVER))

    def open_tls(self, tls: ssl.SSLContext) -> Socket:
        """Accept a TLS connection on the next unused port. Raises Unclean on timeout or handshake
        failure.
        """
        with self.listeners.pop(0) as listener:
            return self.accept_tls(listener, tls)

    def accept_tls(self, listener: socket.socket, tls: ssl.SSLContext) -> Socket:
        """Accept a TLS connection at `listener`, which stays open."""
        listener.settimeout(self.patience_s)
        try:
            raw, _ = listener.accept()
            raw.settimeout(CONNECT_S)
            return Socket(tls.wrap_socket(raw, server_side=True))
        except TimeoutError:
            raise Unclean("the target did not dial in time") from None
        except OSError as error:
            raise Unclean(f"the TLS handshake failed: {describe_error(error)}") from None

    def drop_dial(self, listener: socket.socket) -> float:
        """Drop the next connection attempt and return its time. Raises Unclean if none comes."""
        listener.settimeout(self.patience_s)
        try:
            listener.accept()[0].close()
        except TimeoutError:
            raise Unclean(f"the target did not dial for {self.patience_s:g} s") from None
        return time.monotonic()


@dataclass(frozen=True, slots=True)
class Mdns:
    """An mDNS client on the tested peer's link. `target` and `local` are the IPv4 addresses of the
    tested peer and the test harness.
    """

    target: str
    local: str

    @classmethod
    def towards(cls, connector: TcpConnector) -> Mdns:
        """Create a client on the interface that routes to the tested peer. Raises Unimplemented if
        there is no IPv4 route.
        """
        try:
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
                # Connecting a UDP socket selects a route without sending anything.
                probe.connect((connector.host, connector.port))
                return cls(probe.getpeername()[0], probe.getsockname()[0])
        except OSError as error:
            raise Unimplemented(
                f"no mDNS is tried at {connector.host}: {describe_error(error)}"
            ) from None

    def discover(self, tag: str, port: int, seconds: float) -> ServiceInfo | None:
        """Return the tested peer's announcement, or None on timeout.

        It is recognized by the network's tag or by its address, since either may be wrong.
        """
        with self._open_zeroconf() as link:
            names: Queue[str] = Queue()
            ServiceBrowser(link, SERVICE, handlers=[lambda name, **_: names.put(name)])
            deadline = time.monotonic() + seconds
            while (left := deadline - time.monotonic()) > 0:
                try:
                    name = names.get(timeout=left)
                except Empty:
                    return None
                info = link.get_service_info(SERVICE, name)
                if info is None or name.startswith(OWN_INSTANCE_PREFIX):
                    continue
                has_address = info.port == port and self.target in info.parsed_addresses()
                if has_address or info.properties.get(b"n") == tag.encode():
                    return info
        return None

    def advertise_and_watch(
        self, texts: Sequence[Mapping[bytes, bytes | None]], n_awaited: int, seconds: float
    ) -> list[bool]:
        """Advertise one simulated peer per mDNS TXT record in `texts`, and return whether the
        tested peer dialed each.

        Wait up to `seconds` for the first `n_awaited`, then LINGER_S for the others. Connections
        are not answered. The TXT key `i` defaults to the instance name.
        """
        with ExitStack() as stack:
            link = stack.enter_context(self._open_zeroconf())
            listeners = [stack.enter_context(socket.create_server((self.local, 0))) for _ in texts]
            for text, listener in zip(texts, listeners, strict=True):
                name = OWN_INSTANCE_PREFIX + secrets.token_hex(13)
                port = listener.getsockname()[1]
                address = socket.inet_aton(self.local)
                info = ServiceInfo(
                    SERVICE,
                    f"{name}.{SERVICE}",
                    port,
                    properties={**text, b"i": text.get(b"i", name.encode())},
                    addresses=[address],
                )
                link.register_service(info, cooperating_responders=True)
            is_dialled = all(
                select.select([listener], [], [], seconds)[0] for listener in listeners[:n_awaited]
            )
            time.sleep(LINGER_S if is_dialled else 0.0)
            ready = select.select(listeners, [], [], 0.0)[0]
        return [listener in ready for listener in listeners]

    def _open_zeroconf(self) -> Zeroconf:
        try:
            return Zeroconf(interfaces=[self.local])
        except OSError as error:
            raise Unimplemented(
                f"there is no mDNS at {self.local}: {describe_error(error)}"
            ) from None


@dataclass(slots=True)
class StdioConnector:
    """Connector that starts a process under test per connection and uses its standard input and
    output without TLS.

    The environment variable CHINWAG_PEER holds the test harness's peer id in hex, or is empty for
    an unauthenticated client.
    """

    command: Sequence[str]

    def open(self, identity: Identity | None) -> ByteStream:
        who = identity.peer.hex() if identity is not None else ""
        process = subprocess.Popen(
            list(self.command),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=os.environ | {"CHINWAG_PEER": who},
        )
        return Pipe(process)


@dataclass(slots=True)
class Pipe:
    """A byte stream over the standard input and output of a process under test."""

    process: subprocess.Popen[bytes]

    def send(self, data: bytes) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(data)
        self.process.stdin.flush()

    def receive(self, timeout_s: float) -> bytes | None:
        assert self.process.stdout is not None
        if not select.select([self.process.stdout], [], [], timeout_s)[0]:
            return None
        return os.read(self.process.stdout.fileno(), READ_BYTES)

    def close(self) -> None:
        """Kill the process and close its pipes. Descriptors leaked by hundreds of cases would
        exceed the limit of `select`.
        """
        # Flushing unread input fails once the process is dead.
        with suppress(OSError), self.process:
            self.process.kill()


@dataclass(slots=True)
class JoinerLauncher:
    """Launcher for a program under test that takes an invite link as its last argument and exits
    with 0 only if it joined.

    For each case, the test harness listens on a free port of `host` and runs the program with a
    link to that port.
    """

    command: Sequence[str]
    host: str = "127.0.0.1"
    patience_s: float = 30.0
    """Time allowed for the program to dial, and again to exit."""
    environment: Mapping[str, str] | None = None
    """The program's environment, or None to inherit the kit's."""
    attempts: list[JoinAttempt] = field(default_factory=list)

    def launch(self, link_to: Callable[[str], str]) -> JoinAttempt:
        """Listen on a free port, start the program under test with the invite link
        `link_to(address)`, and return the join attempt.
        """
        listener = socket.create_server((self.host, 0), backlog=4)
        link = link_to("{}:{}".format(*listener.getsockname()[:2]))
        quiet = subprocess.DEVNULL
        process = subprocess.Popen(
            [*self.command, link], stdin=quiet, stdout=quiet, stderr=quiet, env=self.environment
        )
        attempt = JoinAttempt(process, listener, self.patience_s)
        self.attempts.append(attempt)
        return attempt

    def open(self, identity: Identity | None) -> ByteStream:
        raise Unclean("a join program cannot be dialled")

    def close(self) -> None:
        for bid in self.attempts:
            bid.process.kill()
            bid.process.wait()
            bid.listener.close()


@dataclass(slots=True)
class JoinAttempt:
    """A process under test that is trying to join a network, and the listening socket to which it
    should connect.
    """

    process: subprocess.Popen[bytes]
    listener: socket.socket
    patience_s: float

    def accept(self, identity: Identity) -> Socket:
        """Accept a TLS connection from the joining process under test, presenting `identity`.

        A client certificate is requested but optional, so that tests can check whether one was
        sent.
        """
        tls = make_tls_context(identity, ssl.PROTOCOL_TLS_SERVER)
        tls.verify_mode = ssl.CERT_OPTIONAL
        if not self.wait_for_dial():
            raise Unclean(f"the target ended with {self.process.returncode} and did not dial")
        try:
            raw, _ = self.listener.accept()
            raw.settimeout(CONNECT_S)
            return Socket(tls.wrap_socket(raw, server_side=True))
        except OSError as error:
            raise Unclean(f"the TLS handshake failed: {describe_error(error)}") from None

    def wait_for_dial(self) -> bool:
        """Return True if the joining process under test connects, or False if it exits first.
        Raises Hung if it does neither in time.
        """
        deadline = time.monotonic() + self.patience_s
        while time.monotonic() < deadline:
            # Poll first, so that a dial just before the exit is still seen below.
            has_ended = self.process.poll() is not None
            if select.select([self.listener], [], [], 0.0 if has_ended else POLL_S)[0]:
                return True
            if has_ended:
                return False
        raise Hung("the target neither dialled nor ended")

    def has_joined(self) -> bool:
        """Wait for the process under test to exit, and return True if its exit code reports that it
        joined the network.
        """
        try:
            return self.process.wait(self.patience_s) == 0
        except subprocess.TimeoutExpired:
            raise Hung("the target did not end") from None


@dataclass(frozen=True, slots=True)
class OwnerCommand:
    """Performs user actions on the tested peer, such as accepting a task or restarting, by running
    an external command.

    The appended arguments are `accept TASK FILE.csv SHARE` (the holdout fraction), `leave TASK`,
    `erase TASK` or `restart`. Exit code 0 means success, and a crash or timeout raises SetupFailed.
    CSV files are kept in `folder`.
    """

    command: Sequence[str]
    folder: str
    patience_s: float = 60.0
    """Timeout per action, long enough to start an interpreter or a daemon."""

    def __call__(self, action: str, *arguments: str) -> str | None:
        argv = [
            *self.command,
            action,
            *(write_accept_args(self.folder, *arguments) if action == "accept" else arguments),
        ]
        try:
            done = subprocess.run(
                argv, capture_output=True, text=True, check=False, timeout=self.patience_s
            )
        except subprocess.TimeoutExpired:
            raise SetupFailed(
                f"the owner's program did not finish {action} within {self.patience_s:g} s"
            ) from None
        except OSError as error:
            raise SetupFailed(
                f"the owner's program cannot be started: {describe_error(error)}"
            ) from None
        if (
            done.returncode < 0
            or done.returncode >= FIRST_CRASH_CODE
            or PYTHON_TRACEBACK in done.stderr
        ):
            raise SetupFailed(
                f"the owner's program crashed on {action} with status {done.returncode}. {done.stderr[-300:]}".strip()
            )
        if done.returncode == 0:
            return None
        return f"the owner's program cannot {action}: {(done.stderr or done.stdout).strip()}"


def write_accept_args(folder: str, task: str, rows: str, share: str) -> tuple[str, str, str]:
    """Write `rows` to a new CSV file, and return the arguments of the command that makes the tested
    peer join a task.

    The arguments are the task's name, the file's path and the holdout fraction `share`.
    """
    number, path = tempfile.mkstemp(prefix=f"{task}-", suffix=".csv", dir=folder)
    with os.fdopen(number, "w", encoding="utf-8") as file:
        file.write(rows)
    return task, path, share


def get_peer_certificate(link: Any) -> bytes | None:
    """Return the DER certificate presented by the other end of a TLS stream, if any."""
    found: bytes | None = link.socket.getpeercert(True)
    return found

"""Helpers that describe, classify and clean up connection errors."""

from __future__ import annotations

import os
import socket
import ssl
from typing import Final

CLOCK_CODES: Final = {9: "has not begun", 10: "has ended"}
"""OpenSSL's X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED, the verification errors
that a wrong clock causes.
"""

STALLED_HANDSHAKE: Final = "the TLS handshake took too long, although the connection opened"

MTU_ADVICE: Final = (
    "unless the other device is overloaded, the path drops large packets: "
    "lower the MTU of the tunnel or interface on both devices (see docs/guides/networks.md)"
)
"""Advice for a stalled handshake. TCP's own handshake has small packets, whereas the certificates
fill whole ones.
"""


def describe_connection_error(error: BaseException) -> str:
    """Return a user-facing description of a connection error."""
    match error:
        case ssl.SSLCertVerificationError(verify_code=code) if code in CLOCK_CODES:
            return f"its membership {CLOCK_CODES[code]} by this device's clock; is the clock right?"
        case ssl.SSLError(reason=str(reason)) if "ALERT_CERTIFICATE_EXPIRED" in reason:
            return "this device's membership has ended by the other side's clock"
        case ssl.SSLCertVerificationError():
            return f"the remote device is not a member of this network ({error.verify_message})"
        case ssl.SSLError(reason=str(reason)) if "ALERT" in reason and (
            "CERTIFICATE" in reason or "UNKNOWN_CA" in reason
        ):
            return "the remote device does not accept this peer as a member of its network"
        case ssl.SSLError():
            if error.reason:
                return f"the TLS handshake failed ({error.reason})"
            return "the TLS handshake failed"
        case ConnectionRefusedError():
            return "nothing listens there"
        case ConnectionResetError() | BrokenPipeError():
            return "the other side hung up"
        case TimeoutError():
            return "no answer in time"
        case ConnectionAbortedError():
            if "handshake" in str(error):
                return STALLED_HANDSHAKE
            # An error without a number is one of Chinwag's own, whose text gives the reason.
            return (
                str(error) if error.errno is None and error.args else "the connection was aborted"
            )
        case socket.gaierror():
            return "the host name could not be resolved"
        case UnicodeError():
            return "invalid host name"
        case OSError(errno=int(code), strerror=str(text)) if text.startswith("Connect call failed"):
            # asyncio omits the cause.
            return os.strerror(code).lower()
        case OSError():
            return (error.strerror or str(error) or type(error).__name__).lower()
        case _:
            return str(error) or type(error).__name__


def classify_handshake_error(error: OSError) -> str:
    """Map a handshake error to one of a few fixed labels for the rejection counters."""
    match error:
        case ssl.SSLCertVerificationError():
            return "no member"
        case ssl.SSLError():
            return "no TLS of ours"
        case TimeoutError() | ConnectionAbortedError():
            return "handshake too slow"
        case _:
            return "hung up in the handshake"


def clear_traceback(error: Exception) -> None:
    """Clear a handshake error's traceback to break its reference cycle.

    The frames hold 0.3 MiB of asyncio TLS buffers until garbage collection. Clearing them reduces
    the memory cost of a connection flood from 100 MiB to 12 MiB.
    """
    error.__traceback__ = None

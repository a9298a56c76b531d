"""Private MQTT topic namespaces that hide peer identities from other users of a broker (SPEC 3.10).

A namespace's name and encryption key are derived from a value that only its users know. Members use
the network id and the current day, and invited devices use the inviter's peer id. Each peer has a
pseudonymous mailbox within a namespace.
"""

from __future__ import annotations

import hashlib
import hmac
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from ..light_dataclasses import dataclass
from ..membership.identity import PeerId

TOPIC_ROOT: Final = "chinwag"
"""The first level of every topic, for use in a broker's access control rules."""

NONCE_BYTES: Final = 12

AEAD_OVERHEAD_BYTES: Final = NONCE_BYTES + 16
"""Bytes that encryption adds to a message: the nonce and the authentication tag."""

MAILBOX_BYTES: Final = 16


class BadMessage(ValueError):
    """A relay message is malformed, or fails authentication for this namespace and topic."""


@dataclass(frozen=True, slots=True)
class TopicNamespace:
    """An MQTT topic namespace whose topic names and message encryption derive from one shared
    key.
    """

    key: bytes

    @property
    def name(self) -> str:
        return _derive_id(self.key, b"room").hex()

    def mailbox(self, peer: PeerId) -> bytes:
        """Derive the pseudonym (mailbox id) that stands for a peer in MQTT topic names, from its id
        and this namespace's key.
        """
        return _derive_id(self.key, b"mailbox" + peer)

    def presence(self, mailbox: bytes | None = None) -> str:
        """Return the MQTT topic on which the peer with pseudonym `mailbox` announces itself, or a
        wildcard for all peers if it is None.
        """
        return f"{TOPIC_ROOT}/{self.name}/{mailbox.hex() if mailbox is not None else '+'}"

    def inbox(self, mailbox: bytes) -> str:
        """Return the MQTT topic on which the peer with pseudonym `mailbox` receives relayed stream
        messages.
        """
        return f"{self.presence(mailbox)}/in"

    def seal(self, topic: str, message: bytes, nonce: bytes) -> bytes:
        """Encrypt a message with ChaCha20-Poly1305, using the topic as associated data. `nonce`
        must be 12 random bytes.
        """
        return nonce + ChaCha20Poly1305(self.key).encrypt(nonce, message, topic.encode())

    def open(self, topic: str, sealed: bytes) -> bytes:
        """Decrypt and authenticate a message received on `topic`. Raises BadMessage on failure."""
        try:
            return ChaCha20Poly1305(self.key).decrypt(
                sealed[:NONCE_BYTES], sealed[NONCE_BYTES:], topic.encode()
            )
        except InvalidTag, ValueError:
            raise BadMessage("message authentication failed") from None


def derive_member_namespace(network: bytes, day: int) -> TopicNamespace:
    """Derive the MQTT topic prefix and encryption key that a network's members share on one UTC
    day, counted from 1970-01-01.
    """
    return TopicNamespace(
        hmac.digest(network, b"chinwag relay" + day.to_bytes(8, "big"), hashlib.sha256)
    )


def derive_join_namespace(inviter: PeerId) -> TopicNamespace:
    """Derive the MQTT topic prefix and encryption key with which invited devices contact their
    inviter to join the network.
    """
    return TopicNamespace(hmac.digest(inviter, b"chinwag door", hashlib.sha256))


def _derive_id(key: bytes, label: bytes) -> bytes:
    return hmac.digest(key, label, hashlib.sha256)[:MAILBOX_BYTES]

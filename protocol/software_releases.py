"""Signed software releases and the messages that distribute them (SPEC 18).

An offline root key certifies signing keys, and a signing key signs the hashes of a release's
wheels. A device trusts only the root key that its owner configured, so it can safely download a
release from any peer.

The metadata of The Update Framework (TUF) would add little. One signed manifest already prevents
mixing the files of different releases, and TUF's guarantee that an update is recent would need the
publisher to sign timestamps frequently. TUF becomes worthwhile with several publishers or threshold
signatures.
"""

from __future__ import annotations

import re
from typing import ClassVar, Final

from .forward_compat import decode_known
from .light_dataclasses import dataclass
from .messages import DIGEST, Message, register_message
from .signed_envelopes import open_card
from .versions import parse_version
from .wire import (
    Bytes,
    Many,
    Nested,
    OutOfBounds,
    Structure,
    Text,
    UInt,
    WireError,
    build,
    optional,
    wire,
)

RELEASES: Final = "releases"
"""HELLO capability of peers that understand the messages of this module."""

RELEASE_KEYS: Final = "release-keys"
RELEASE: Final = "release"
PRODUCT: Final = "chinwag"

MAX_WHEEL_BYTES: Final = 2**30
"""Maximum size of a wheel. The largest required one, SciPy, has less than 40 MB."""

PART_BYTES: Final = 60 * 1024
"""Maximum size of one part of a wheel, which must fit in a control message."""


class UntrustedRelease(WireError):
    """A software release is for another product, or its signatures do not lead to the root key that
    this device trusts.
    """


@dataclass(frozen=True, slots=True)
class ReleaseKeys(Structure):
    """The fingerprints of the keys that may sign software releases. A list with a higher
    `generation` number replaces all earlier lists.
    """

    generation: int = wire(UInt(1, 2**40))
    signers: tuple[bytes, ...] = wire(Many(DIGEST, 16, low=1))
    expires: int = wire(UInt(0, 2**36))


@dataclass(frozen=True, slots=True)
class Wheel(Structure):
    """The file name, size and SHA-256 hash of a Python wheel in a software release.

    If `extras` is set, only devices that use one of those optional dependency groups need it.
    """

    filename: str = wire(Text(200))
    size: int = wire(UInt(1, MAX_WHEEL_BYTES))
    digest: bytes = wire(DIGEST)
    extras: tuple[str, ...] | None = optional(Many(Text(32), 16, low=1))

    def validate(self) -> None:
        if not re.fullmatch(r"\w[\w.+-]*\.whl", self.filename, re.ASCII):
            raise OutOfBounds(f"{self.filename!r} is not the file name of a wheel")


@dataclass(frozen=True, slots=True)
class ReleaseTarget(Structure):
    """All wheels for one platform, such as "linux-aarch64", and one Python version, such as
    "3.11".
    """

    platform: str = wire(Text(64))
    python: str = wire(Text(16))
    wheels: tuple[Wheel, ...] = wire(Many(Nested(Wheel), 256, low=1))


@dataclass(frozen=True, slots=True)
class Release(Structure):
    """The manifest of a software release: its version and the wheels for each platform.

    `extras` names the optional dependencies included.
    """

    product: str = wire(Text(32))
    generation: int = wire(UInt(1, 2**40))
    sequence: int = wire(UInt(1, 2**53))
    version: str = wire(Text(32))
    expires: int = wire(UInt(0, 2**36))
    store_format: int = wire(UInt(1, 2**16))
    extras: tuple[str, ...] = wire(Many(Text(32), 16))
    targets: tuple[ReleaseTarget, ...] = wire(Many(Nested(ReleaseTarget), 16, low=1))

    def validate(self) -> None:
        if not parse_version(self.version):
            raise OutOfBounds(f"{self.version!r} is not a version such as 1.2.3")

    @property
    def rank(self) -> tuple[int, int]:
        """The sort key that orders software releases from oldest to newest."""
        return self.generation, self.sequence

    @property
    def wheels(self) -> list[Wheel]:
        """The Python wheels of this software release across all platforms, without duplicates."""
        return list(
            {wheel.digest: wheel for target in self.targets for wheel in target.wheels}.values()
        )


@register_message
@dataclass(frozen=True, slots=True)
class SoftwareStatus(Message):
    """A message that reports the sender's Chinwag version, platform and Python version.

    If `root` is set, the sender also subscribes to software releases authorized by the root key
    with that fingerprint.
    """

    TYPE: ClassVar[int] = 0xF8
    version: str = wire(Text(32))
    platform: str = wire(Text(64))
    python: str = wire(Text(16))
    root: bytes | None = optional(DIGEST)


@register_message
@dataclass(frozen=True, slots=True)
class ReleaseCards(Message):
    """A message that announces a software release with its signed manifest and the signed list of
    authorized signing keys.
    """

    TYPE: ClassVar[int] = 0xF9
    keys: bytes = wire(Bytes(1, 2048))
    release: bytes = wire(Bytes(1, 60 * 1024))


@register_message
@dataclass(frozen=True, slots=True)
class WheelRequest(Message):
    """A message that requests a chunk of a Python wheel for a software update, starting at byte
    `offset`.
    """

    TYPE: ClassVar[int] = 0xFA
    digest: bytes = wire(DIGEST)
    offset: int = wire(UInt(0, MAX_WHEEL_BYTES))


@register_message
@dataclass(frozen=True, slots=True)
class WheelPart(Message):
    """A message with a requested chunk of a Python wheel for a software update. Empty `data` means
    that the request was refused.
    """

    TYPE: ClassVar[int] = 0xFB
    digest: bytes = wire(DIGEST)
    offset: int = wire(UInt(0, MAX_WHEEL_BYTES))
    data: bytes = wire(Bytes(0, PART_BYTES))


@dataclass(frozen=True, slots=True)
class VerifiedRelease:
    """A software release whose signatures have been verified against the trusted root key.

    `expires` is the time at which its manifest or its list of signing keys expires, whichever is
    first.
    """

    cards: ReleaseCards
    manifest: Release
    expires: int


def open_release_keys(card: bytes) -> tuple[bytes, ReleaseKeys]:
    """Verify a signed list of software release signing keys, and return the signer's fingerprint
    and the list. Raises WireError.
    """
    root, body = open_card(RELEASE_KEYS, card)
    return root, build(ReleaseKeys, decode_known(ReleaseKeys, body).fields)


def verify_release(cards: ReleaseCards, root: bytes) -> VerifiedRelease:
    """Verify that a software release was signed by a key that the trusted `root` key certified, and
    return it. Raises WireError.

    The caller must check that the release is neither expired nor outdated.
    """
    certifier, keys = open_release_keys(cards.keys)
    if certifier != root:
        raise UntrustedRelease("its signing keys are not certified by the pinned release key")
    signer, body = open_card(RELEASE, cards.release)
    manifest = build(Release, decode_known(Release, body).fields)
    if signer not in keys.signers or manifest.generation != keys.generation:
        raise UntrustedRelease("it is not signed by a certified signing key")
    if manifest.product != PRODUCT:
        raise UntrustedRelease(f"it is a release of {manifest.product}")
    return VerifiedRelease(cards, manifest, min(keys.expires, manifest.expires))

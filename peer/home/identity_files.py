"""The keys and certificates in the home folder's `identity/`.

An identity is replaced by renaming a folder, and a leaf certificate shares one file with its
issuer. A crash therefore cannot leave a peer with the leaf of one network and the root of another.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import ssl
from pathlib import Path
from typing import TYPE_CHECKING, Final

from ..text.user_messages import NO_PEER
from .atomic_files import make_private_folder, restrict_permissions, sync_folder, write_atomic
from .layout import INIT, ConfigError, Home, IdentityDamaged, NoPeerHere

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    from protocol.membership.identity import FormerMembership, Identity

ROOT: Final = "root.pem"
LEAF: Final = "leaf.pem"
"""File with the leaf certificate followed by its issuer, in TLS order. One file lets both be
replaced atomically.
"""

KEY: Final = "key.pem"
AUTHORITY: Final = "authority.pem"
AUTHORITY_KEY: Final = "authority.key"
ROOT_KEY: Final = "root.key"
FORMER: Final = "former.json"
"""File with the former ids of a recovered network, and this peer's certificates from that time."""


def save_identity(home: Home, identity: Identity) -> None:
    """Atomically replace the peer's keys and certificates on disk, keeping the previous ones in
    `identity.old`. Raises OSError.
    """
    make_private_folder(home.path)
    install_staged_identity(home)
    staging = home.path / "identity.tmp"
    shutil.rmtree(staging, ignore_errors=True)
    make_private_folder(staging)
    files = {
        ROOT: _encode_certificates(identity.root),
        LEAF: _encode_certificates(identity.leaf, identity.inviter),
        KEY: _encode_key(identity.key),
    }
    if identity.authority is not None and identity.authority_key is not None:
        files |= {
            AUTHORITY: _encode_certificates(identity.authority),
            AUTHORITY_KEY: _encode_key(identity.authority_key),
        }
    if identity.root_key is not None:
        files |= {ROOT_KEY: _encode_key(identity.root_key)}
    if identity.former_networks:
        files |= {FORMER: _encode_history(identity)}
    for name, content in files.items():
        write_atomic(staging / name, content)
    os.rename(staging, _staged_identity(home))
    sync_folder(home.path)
    install_staged_identity(home)


def save_leaf(home: Home, leaf: bytes, inviter: bytes) -> None:
    """Atomically replace this device's stored certificate and its issuer's certificate (both DER).
    On OSError, the old ones remain.
    """
    install_staged_identity(home)
    write_atomic(home.identity / LEAF, _encode_certificates(leaf, inviter))


def save_authority(home: Home, key: Ed25519PrivateKey, authority: bytes) -> None:
    """Store the key and the DER certificate with which this device invites. Raises OSError."""
    install_staged_identity(home)
    # The key is written first, because it is loaded only if the certificate exists.
    write_atomic(home.identity / AUTHORITY_KEY, _encode_key(key))
    write_atomic(home.identity / AUTHORITY, _encode_certificates(authority))


def find_former_network(home: Home, root_file_digest: bytes) -> bytes | None:
    """Return the id of the former network whose `root.pem` had this SHA-256 hash, or None if the
    peer was not recovered from it.
    """
    _, memberships = _read_history(home.identity / FORMER)
    for membership in memberships:
        if hashlib.sha256(_encode_certificates(membership.root)).digest() == root_file_digest:
            return membership.network
    return None


def load_identity(home: Home) -> Identity:
    """Load the peer's keys and certificates without checking their validity periods. Raises
    NoPeerHere or IdentityDamaged.
    """
    from protocol.membership.identity import BadCertificate, Identity

    folder = _staged_identity(home) if _staged_identity(home).is_dir() else home.identity
    if not folder.is_dir():
        raise NoPeerHere(NO_PEER.format(home=home.path), INIT)
    [root] = _read_certificates(folder / ROOT, 1)
    leaf, inviter = _read_certificates(folder / LEAF, 2)
    authority = (
        _read_certificates(folder / AUTHORITY, 1)[0] if (folder / AUTHORITY).exists() else None
    )
    authority_key = _read_key(folder / AUTHORITY_KEY) if authority is not None else None
    root_key = _read_key(folder / ROOT_KEY) if (folder / ROOT_KEY).exists() else None
    networks, memberships = _read_history(folder / FORMER)
    try:
        return Identity(
            _read_key(folder / KEY),
            root,
            inviter,
            leaf,
            authority_key,
            authority,
            root_key,
            networks,
            memberships,
        )
    except BadCertificate as error:
        raise _identity_error(f"The files in {folder} do not belong together: {error}.") from None


def _staged_identity(home: Home) -> Path:
    """Return the path of `identity.new`, the staging folder used to replace the peer's keys and
    certificates atomically.
    """
    return home.path / "identity.new"


def install_staged_identity(home: Home) -> None:
    """Finish replacing the peer's keys and certificates by renaming the staging folder
    `identity.new`, if present, to `identity`.

    This is safe to repeat after a crash.
    """
    if not _staged_identity(home).is_dir():
        return
    if home.identity.exists():
        shutil.rmtree(home.path / "identity.old", ignore_errors=True)
        os.rename(home.identity, home.path / "identity.old")
    os.rename(_staged_identity(home), home.identity)
    sync_folder(home.path)


def _encode_certificates(*ders: bytes) -> bytes:
    return "".join(ssl.DER_cert_to_PEM_cert(der) for der in ders).encode()


def _encode_key(key: Ed25519PrivateKey) -> bytes:
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def _encode_history(identity: Identity) -> bytes:
    networks = [network.hex() for network in identity.former_networks]
    memberships = [
        [former.root.hex(), former.inviter.hex(), former.leaf.hex()]
        for former in identity.former_memberships
    ]
    return json.dumps({"networks": networks, "memberships": memberships}).encode()


def _read_history(path: Path) -> tuple[tuple[bytes, ...], tuple[FormerMembership, ...]]:
    """Return the former network ids and memberships, which are empty unless the network was
    recovered.
    """
    from protocol.membership.identity import FormerMembership

    if not path.exists():
        return (), ()
    text = _read(path)
    try:
        history = json.loads(text)
        networks = tuple(map(bytes.fromhex, history["networks"]))
        memberships = tuple(
            FormerMembership(*map(bytes.fromhex, chain)) for chain in history["memberships"]
        )
    except ValueError, KeyError, TypeError:
        raise _identity_error(f"{path} does not hold the history of a recovered network.") from None
    return networks, memberships


def _read_certificates(path: Path, count: int) -> list[bytes]:
    blocks = _read(path).split(ssl.PEM_FOOTER)[:-1]
    try:
        certificates = [
            ssl.PEM_cert_to_DER_cert(block.strip() + "\n" + ssl.PEM_FOOTER) for block in blocks
        ]
    except ValueError:
        certificates = []
    if len(certificates) != count:
        raise _identity_error(
            f"{path} does not hold {'a certificate' if count == 1 else f'{count} certificates'}."
        )
    return certificates


def _read_key(path: Path) -> Ed25519PrivateKey:
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
    from cryptography.hazmat.primitives.serialization import load_pem_private_key

    try:
        key = load_pem_private_key(_read(path).encode(), None)
    except ValueError, TypeError, UnsupportedAlgorithm:
        key = None
    if not isinstance(key, Ed25519PrivateKey):
        raise _identity_error(f"{path} does not hold an Ed25519 key without a passphrase.")
    restrict_permissions(path, 0o600)
    return key


def _read(path: Path) -> str:
    try:
        return path.read_bytes().decode("ascii", errors="replace")
    except FileNotFoundError:
        raise _identity_error(f"{path} is missing.") from None
    except OSError as error:
        raise ConfigError(f"{path} cannot be read: {error.strerror}.") from None


def _identity_error(sentence: str) -> IdentityDamaged:
    return IdentityDamaged(
        sentence, "put the file back from a copy, or take a new identity: chinwag join LINK"
    )

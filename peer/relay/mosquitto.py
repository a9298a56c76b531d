"""Configuration and supervision of a local Mosquitto broker, for users who have no broker of their
own.

Mosquitto must already be installed. It accepts only TLS and a single user, whose password is
included in this device's invites. It runs for as long as the daemon does.
"""

from __future__ import annotations

import asyncio
import ctypes
import logging
import os
import secrets
import shutil
import signal
import sys
from base64 import b64encode
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from hashlib import pbkdf2_hmac, sha256
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

from ..home.atomic_files import make_private_folder, write_atomic
from ..home.mqtt_settings import BrokerSettings
from ..text.errors import ControlError, Exit

log = logging.getLogger(__name__)

USER: Final = "chinwag"

FOLDER: Final = "broker"
"""Name of the broker's directory inside the home folder."""

CERTIFICATE_VALIDITY: Final = timedelta(days=36_500)
"""Validity of the broker certificate. Invited devices pin its hash, so replacing it would require
new invites.
"""

PBKDF2_ITERATIONS: Final = 101
"""PBKDF2 iterations, equal to Mosquitto's default. The password has 128 random bits, so more would
add no protection.
"""

FIRST_WAIT_S: Final = 1.0
LONGEST_WAIT_S: Final = 60.0
"""Bounds in seconds of the exponential backoff for restarting Mosquitto after an unexpected
exit.
"""


def find_mosquitto() -> str:
    """Return the path of the Mosquitto executable. Raises ControlError if it is not installed."""
    # Debian installs it in /usr/sbin, which is not on an ordinary user's PATH.
    found = shutil.which(
        "mosquitto",
        path=os.pathsep.join(
            [os.environ.get("PATH", ""), "/usr/sbin", "/usr/local/sbin", "/opt/homebrew/sbin"]
        ),
    )
    if found is None:
        remedy = {
            "darwin": "brew install mosquitto",
            "win32": "install it from mosquitto.org, and add its folder to PATH",
        }
        raise ControlError(
            "The Mosquitto broker is not installed on this device.",
            remedy.get(sys.platform, "sudo apt install mosquitto"),
            Exit.FAILED,
        )
    return found


def create_broker_credentials(home: Path, port: int) -> BrokerSettings:
    """Generate a key, certificate and password for a local broker, and return the settings for
    connecting to it.
    """
    folder = home / FOLDER
    make_private_folder(folder)
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "chinwag")])
    since = datetime.now(UTC) - timedelta(days=1)
    builder = x509.CertificateBuilder(
        name,
        name,
        key.public_key(),
        x509.random_serial_number(),
        since,
        since + CERTIFICATE_VALIDITY,
    )
    certificate = builder.sign(key, hashes.SHA256())
    write_atomic(
        folder / "key.pem", key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    )
    write_atomic(folder / "certificate.pem", certificate.public_bytes(Encoding.PEM))
    pin = sha256(certificate.public_bytes(Encoding.DER)).hexdigest()
    return BrokerSettings(
        f"mqtts://127.0.0.1:{port}", USER, secrets.token_urlsafe(16), pin=pin, is_own=True
    )


def write_settings(folder: Path, settings: BrokerSettings) -> Path:
    """Write mosquitto.conf and the password file, and return the configuration's path.

    Both are rewritten at every start, because the home folder may have moved.
    """
    salt = secrets.token_bytes(12)
    password_hash = pbkdf2_hmac(
        "sha512", (settings.password or "").encode(), salt, PBKDF2_ITERATIONS
    )
    passwords = f"{settings.user}:$7${PBKDF2_ITERATIONS}${b64encode(salt).decode()}${b64encode(password_hash).decode()}\n"
    lines = [
        f"listener {settings.address[1]}",
        f"certfile {folder / 'certificate.pem'}",
        f"keyfile {folder / 'key.pem'}",
        f"password_file {folder / 'passwords'}",
        "allow_anonymous false",
        "log_dest stderr",
        "log_type error",
    ]
    if sys.platform != "win32" and os.getuid() == 0:
        # Otherwise Mosquitto switches to a user that cannot read this folder.
        lines.append("user root")
    write_atomic(folder / "passwords", passwords.encode())
    write_atomic(folder / "mosquitto.conf", "\n".join([*lines, ""]).encode())
    return folder / "mosquitto.conf"


async def serve(home: Path, settings: BrokerSettings) -> None:
    """Run Mosquitto until cancelled, restarting it with backoff whenever it exits."""
    wait = FIRST_WAIT_S
    while True:
        began = asyncio.get_running_loop().time()
        try:
            config_path = await asyncio.to_thread(write_settings, home / FOLDER, settings)
            process = await asyncio.create_subprocess_exec(
                find_mosquitto(),
                "-c",
                str(config_path),
                stdin=asyncio.subprocess.DEVNULL,
                stderr=asyncio.subprocess.PIPE,
                preexec_fn=_make_parent_death_hook(),
            )
        except (OSError, ControlError) as error:
            reason = error.sentence if isinstance(error, ControlError) else str(error)
        else:
            reason = await _wait_for_exit(process)
        log.warning("the local broker is not running: %s", reason)
        if asyncio.get_running_loop().time() - began > LONGEST_WAIT_S:
            wait = FIRST_WAIT_S
        await asyncio.sleep(wait)
        wait = min(2 * wait, LONGEST_WAIT_S)


async def _wait_for_exit(process: asyncio.subprocess.Process) -> str:
    """Wait for the process to exit and return its last stderr line or exit code. Terminate it on
    cancellation.
    """
    try:
        _, stderr = await process.communicate()
        if stderr.strip():
            return stderr.decode(errors="replace").strip().splitlines()[-1]
        return f"exit {process.returncode}"
    finally:
        with suppress(ProcessLookupError):
            process.terminate()
            await process.wait()


def _make_parent_death_hook() -> Callable[[], None] | None:
    """Return a pre-exec hook that makes Linux terminate the child when its parent dies, or None on
    other systems.
    """
    if sys.platform != "linux":
        return None
    libc, pr_set_pdeathsig = ctypes.CDLL(None), 1
    return lambda: libc.prctl(pr_set_pdeathsig, signal.SIGTERM)

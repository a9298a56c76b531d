"""The owner's answer that all devices of the network are theirs, and its consent form.

The answer is short for three choices: immediate updates, standing consent to the inviter that
includes open tasks and later columns, and invites that pass on the right to invite. Those are
stored and revoked as usual. This record only tells commands and the page that the owner has seen
the form. It names the network, so that it lapses when the device joins another one.

Open tasks are included because two devices are too few for a secure task. The form already permits
everything that they and later columns reveal. Any other standing consent, such as that of
`--allow`, was given for less and is never widened.
"""

from __future__ import annotations

from typing import Final

from .atomic_files import write_atomic
from .config import Home, NoPeerHere, load_config, load_identity

FILE_NAME: Final = "own-devices"

UPDATES: Final = "immediate"

LABEL: Final = "All these devices are mine"

FORM: Final = (
    "The devices can work out each other's data, down to one row. That cannot be undone, and holds for every task on the same rows.",
    "A device that joins takes part in its inviter's tasks on its data without asking. It still asks about riskier requests.",
    "Each device, and anyone with the link, can add more devices, which learn just as much.",
)
"""Everything that the answer permits. Each interface adds how to stop."""


def record_own_devices(home: Home) -> None:
    """Record the answer for the device's current network."""
    write_atomic(home.path / FILE_NAME, load_identity(home).network.hex().encode())


def owns_all_devices(home: Home) -> bool:
    """Return True if the answer was given in this network, and its update policy still applies."""
    try:
        network = (home.path / FILE_NAME).read_bytes()
        is_same_network = network == load_identity(home).network.hex().encode()
        return is_same_network and load_config(home).peer.default_updates == UPDATES
    except OSError, NoPeerHere:
        return False

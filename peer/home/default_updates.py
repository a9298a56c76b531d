"""The update policy that this device proposes for new tasks and studies.

The owner chooses it once, by saying whose data the device holds. The terminal and the web page ask
the same question.
"""

from __future__ import annotations

import os
from typing import Final, NamedTuple, get_args

import msgspec

from . import own_devices
from .config import Config, ConfigError, Home, UpdatePolicy, load_config

ENVIRONMENT_VARIABLE: Final = "CHINWAG_DEFAULT_UPDATES"

POLICIES: Final[tuple[str, ...]] = get_args(UpdatePolicy)

QUESTION: Final = "Whose data does this device hold?"

GOSSIP_CAVEAT: Final = (
    "A gossip task shows others this device's own sums, and its consent form says so."
)
"""The update policy governs only secure aggregation, so no answer may promise more."""


class PolicyChoice(NamedTuple):
    """One answer to the first-run question, with the policy that it selects and the consequence for
    the owner. `summary` gives both in one line, for a terminal. `sentence` is the gist of the
    consequence, for the page.
    """

    updates: str
    label: str
    consequence: str
    summary: str
    sentence: str


CHOICES: Final = (
    PolicyChoice(
        "per-site",
        "An organisation's records about many people or things",
        "Under secure aggregation, other members can work out this site's totals, but not a single edit. "
        f"Nothing waits for another owner's approval. {GOSSIP_CAVEAT}",
        "An organisation's: secure tasks reveal its totals, but no single edit",
        "Where sums are encrypted, the others can work out your totals, but not a single edit.",
    ),
    PolicyChoice(
        "batched",
        "One person's or one household's data",
        "Under secure aggregation, other members see only totals over several devices. "
        f"Changes can wait for new rows or approvals on other devices. {GOSSIP_CAVEAT}",
        "A person's or household's: secure tasks reveal only multi-device totals; updates can wait",
        "Where sums are encrypted, the others see only totals of several devices, so updates can wait.",
    ),
    PolicyChoice(
        own_devices.UPDATES,
        own_devices.LABEL,
        "Other members can work out every edit, down to one row. Nothing waits for approval.",
        f"{own_devices.LABEL}: they can work out single rows",
        "They can work out each other's rows, join tasks without asking, and add more devices.",
    ),
)

STRICTEST: Final = "batched"
"""The policy that a prompt preselects, so that pressing Enter gives up no protection."""


def load_default_updates(home: Home) -> str | None:
    """Return the default update policy, or None if the owner has not chosen one. Callers then use
    "batched".

    The environment overrides `config.toml`. Raises ConfigError.
    """
    policy = os.environ.get(ENVIRONMENT_VARIABLE)
    if not policy:
        return load_config(home).peer.default_updates
    if policy not in POLICIES:
        raise ConfigError(
            f"{ENVIRONMENT_VARIABLE} is {policy!r}.",
            "set it to batched, per-site or immediate, or unset it",
        )
    return policy


def with_default_updates(config: Config, policy: str) -> Config:
    """Return a copy of the configuration with another default update policy."""
    peer = msgspec.structs.replace(config.peer, default_updates=policy)
    return msgspec.structs.replace(config, peer=peer)

"""The table that gives each cause of a wait a situation in which it appears and ends."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

import msgspec

from peer.status.status_fields import WaitStatus
from peer.status.waits import RemedyKind, WaitCause

POLL_S = 0.5
"""Seconds between two readings of a status."""


def let_time_pass(wait):
    """Take no action, because the wait ends by itself or is a final state."""


@dataclass(frozen=True)
class Situation:
    """Devices that show a wait now, or will show it without any further intervention."""

    read_status: Callable[[], object]
    """Returns the status that the owner sees, as JSON values."""
    advance: Callable[[float], None]
    """Runs the devices for a number of seconds."""
    end: Callable[[WaitStatus], None] = let_time_pass
    """Carries out the wait's action, or brings about its ending if it offers none."""
    poll_s: float = POLL_S
    """Seconds between readings until the wait appears. A brief wait needs a smaller value."""
    hold_s: float = 3.0
    """Seconds after which the wait must not be back."""

    def list_waits(self) -> list[WaitStatus]:
        """Return the main wait and those that accompany it."""
        status = msgspec.convert(self.read_status(), _Status)
        entries = [status, *status.other_waits]
        return [entry.wait for entry in entries if entry.wait is not None]

    def list_causes(self) -> list[str]:
        return [wait.cause for wait in self.list_waits()]


class _Status(msgspec.Struct):
    wait: WaitStatus | None
    other_waits: tuple[_Status, ...] = ()


@dataclass(frozen=True)
class Case:
    """A way to build a situation, the action that it must offer, and the causes that remain."""

    build: Callable[..., Situation]
    action: RemedyKind | None
    remaining: Sequence[WaitCause]


CASES: dict[WaitCause, Case] = {}


def produces(cause, action=None, then=None, **arguments):
    """Register a function that builds a situation. `then` is the cause that rightly remains.

    Parameters of the function that `arguments` does not set are filled with pytest's fixtures.
    """

    def register(function):
        assert cause not in CASES, f"{cause} has two situations"
        remaining = [] if then is None else [then]
        CASES[cause] = Case(partial(function, **arguments), action, remaining)
        return function

    return register


def watch_task(world, task, viewer, end=let_time_pass, **timing):
    """Return the situation of a task in a `Consortium`, as the owner of `viewer` sees it."""
    return Situation(partial(viewer.get_status, task), world.run, end, **timing)


def find_actor(world, viewer, wait):
    """Return the one device on which a wait says to act."""
    [name] = wait.action.devices or [viewer.config.name]
    [device] = [device for device in world.devices if device.config.name == name]
    return device

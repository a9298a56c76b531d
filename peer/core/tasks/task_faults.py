"""Containment of faults in a task's own computations, so that they stop that task and not the peer.

Only methods that touch nothing but one task's state may be guarded. The writes of a failed call are
lost, which is safe because the stopped task sends nothing that depends on them.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import Concatenate, Protocol


class Stoppable(Protocol):
    """A task that can be stopped by a fault."""

    def stop(self, error: Exception) -> None: ...


def stops_on_fault[S: Stoppable, **P, T](
    method: Callable[Concatenate[S, P], list[T]],
) -> Callable[Concatenate[S, P], list[T]]:
    """Make a method stop its task and return an empty list if it raises an exception."""

    @wraps(method)
    def guarded(task: S, /, *args: P.args, **kwargs: P.kwargs) -> list[T]:
        try:
            return method(task, *args, **kwargs)
        except Exception as error:
            task.stop(error)
            return []

    return guarded

"""The definition of a mutant."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Edit:
    """A replacement of `old`, which occurs once in `file`, by `new`."""

    file: str
    old: str
    new: str


@dataclass(frozen=True, slots=True)
class Mutant:
    """A replacement of `old`, which occurs once in `file`, by `new`. `role` is the conformance role
    that catches it.
    """

    name: str
    file: str
    old: str
    new: str
    clauses: tuple[str, ...]
    role: str = "listener"
    further: tuple[Edit, ...] = ()
    """The other edits of a mistake that a JavaScript peer makes in several places."""

    @property
    def edits(self):
        return (Edit(self.file, self.old, self.new), *self.further)

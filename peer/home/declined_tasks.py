"""Storage of postponed tasks and blocked task authors, for which the owner is no longer prompted.

This is a separate file because the protocol does not depend on it: the core still sees such tasks
as offered. Authors are identified by key, so a block survives a rename or a change of network.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final, Literal, TypedDict

from ..core.tasks.owner_decision import OwnerDecision
from .atomic_files import write_atomic

FILE: Final = "declined.json"

DeclineMode = Literal["later", "forever"]
"""The way a task was declined: "later" postpones it, and "forever" blocks its author."""


class BlockedAuthor(TypedDict):
    """The stored name of a blocked author, and the Unix time of the decision."""

    name: str
    at: float


class DeclinedRequests:
    """A persistent list of the task invitations that the device owner has postponed and the task
    authors that the owner has blocked.

    `tasks` maps task ids to the time of the decision. `authors` maps blocked peer ids to that time
    and the peer's name.
    """

    def __init__(self, folder: Path) -> None:
        self._file = folder / FILE
        self.find_secure_predecessor: Callable[[str], str | None] = lambda task: None
        """Returns the secure task that an open one continues. Both have their original ids."""
        self.tasks: dict[str, float]
        self.authors: dict[str, BlockedAuthor]
        try:
            content = json.loads(self._file.read_bytes())
            self.tasks, self.authors = dict(content["tasks"]), dict(content["authors"])
        except OSError, ValueError, KeyError, TypeError:
            self.tasks, self.authors = {}, {}  # The owner will be prompted again.

    def __bool__(self) -> bool:
        """Return True if any task is postponed or any author is blocked."""
        return bool(self.tasks or self.authors)

    def answer(self, task: Mapping[str, Any]) -> DeclineMode | None:
        """Return how the owner declined the invitation to a task: "forever" (author blocked),
        "later" (postponed) or None (not declined).

        `task` is an entry of `Node.tasks`.
        """
        if task["decision"] != OwnerDecision.OFFERED:
            return None
        if task.get("author") in self.authors:
            return "forever"
        if self.find_entry(task.get("original_id", task["id"])):
            return "later"
        return None

    def includes(self, task: str, author: str) -> bool:
        """Return True if the owner has postponed the task or blocked its author."""
        return bool(self.find_entry(task)) or author in self.authors

    def find_entry(self, task: str) -> str | None:
        """Return the id under which a task is postponed, if it is.

        Going on by gossip only discloses more, so an owner who has declined the secure task is not
        asked again.
        """
        if task in self.tasks:
            return task
        secure = self.find_secure_predecessor(task) if self.tasks else None
        return secure if secure in self.tasks else None

    def postpone(self, task: str, at: float) -> None:
        """Record that the owner postponed the decision on an offered task at Unix time `at`. Raises
        OSError if saving fails.
        """
        self._save({**self.tasks, task: at}, self.authors)

    def block_author(self, author: str, name: str, at: float) -> None:
        """Stop prompting the owner about tasks created by the peer `author`. Raises OSError if
        saving fails.
        """
        self._save(self.tasks, {**self.authors, author: {"name": name, "at": at}})

    def forget(self, *ids: str) -> None:
        """Undo the postponement of the tasks, or the blocking of the task authors, with the given
        ids.
        """
        entries = set(map(self.find_entry, ids))
        self._save(
            {k: v for k, v in self.tasks.items() if k not in entries},
            {k: v for k, v in self.authors.items() if k not in ids},
        )

    def _save(self, tasks: dict[str, float], authors: dict[str, BlockedAuthor]) -> None:
        write_atomic(self._file, json.dumps({"tasks": tasks, "authors": authors}).encode())
        self.tasks, self.authors = tasks, authors

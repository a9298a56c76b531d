"""The persisted state of vertical learning: tasks, consent terms and the columns that this device
has offered to others.
"""

from __future__ import annotations

from functools import cached_property
from typing import Any, Final

from msgspec import Struct, field

from protocol.membership.identity import PeerId
from protocol.vertical import VerticalCard
from protocol.wire import decode

from ..events import TaskId

TASKS: Final = "vertical-tasks"
OFFERS: Final = "vertical-offers"
"""Namespaces in the store."""

SCORE_BITS: Final = 5
"""The precision of a partner's score for one row and model output."""


class TableSettings(Struct, frozen=True):
    """Instructions for reading a local table. `columns` maps each feature column to "number" or
    "category".
    """

    source: str
    join_on: str
    timezone: str | None = None
    duplicates: str | None = None
    columns: dict[str, str] = field(default_factory=dict)
    target: str | None = None
    classes: tuple[str, ...] = ()
    dataset: str = ""
    """The id of the source in the privacy budget."""
    label: str = ""
    """The name of the source in the privacy budget."""
    original: str = ""
    """The upload of which `source` is a lasting copy, if it is one."""
    map: dict[str, str] = field(default_factory=dict)
    """The owner's readings of cells in numeric columns, such as {"chol:0": "NA"}."""

    @property
    def read_columns(self) -> list[str]:
        """The names of all local columns that are read."""
        return [self.join_on, *self.columns, *filter(None, [self.target])]

    @property
    def numeric_columns(self) -> list[str]:
        names = [name for name, kind in self.columns.items() if kind == "number"]
        return names if self.target is None or self.classes else [*names, self.target]


class LocalOffer(Struct, frozen=True):
    """An encoded message that offers this device's columns for vertical learning, with the settings
    for reading their table.
    """

    message: bytes
    table: TableSettings


class VerticalTerms(Struct, frozen=True):
    """The limits that a device's owner places on the use of its columns in a vertical learning
    task.

    `predictions` says when the device helps to predict: "never", "ask" or a quota such as
    "1000/day". `disclose_values` allows partial predictions that approximate raw column values.
    `reuse_identifiers` gives up protection against differencing across tasks.
    """

    predictions: str = "never"
    disclose_values: bool = False
    reuse_identifiers: bool = False


class VerticalTask(Struct, dict=True):
    """One device's persisted state in a vertical federated learning task.

    `position` is its index among the parties. Index 0 is the lead, the party that holds the labels
    and coordinates training.
    """

    encoded_card: bytes
    position: int
    table: TableSettings
    decision: str = "offered"
    terms: VerticalTerms = VerticalTerms()
    grant_name: str = ""
    revisions: dict[int, int] = field(default_factory=dict)
    """The latest known consent revision of each party, by position."""
    approved_request: str = ""
    """The digest of the prediction request that the owner approved last."""
    alpha: float = 0.0
    batch: int = 0
    """The number of the latest batch that the lead's owner has asked for."""
    is_training_due: bool = False
    report: dict[str, Any] = field(default_factory=dict)
    """The worker's findings for the owner, such as the matched rows and the scores."""
    error: tuple[str, str | None] | None = None
    """The latest failure and its remedy."""
    remedy_details: dict[str, Any] | None = None
    """The fields of the remedy, if it is a `UserMessage`."""
    renews_scores: bool = False
    """True if the owner has accepted that changed rows are scored again. The consent text of
    release 0.8.0 did not say so.
    """
    accepted_at: float = 0.0
    """The Unix time of the acceptance, or 0 if release 0.16.0 or an earlier one has stored it."""

    @cached_property
    def card(self) -> VerticalCard:
        return decode(VerticalCard, self.encoded_card)

    @cached_property
    def id(self) -> TaskId:
        return TaskId(self.card.id)

    @property
    def is_lead(self) -> bool:
        return self.position == 0

    @cached_property
    def peers(self) -> list[PeerId]:
        return [PeerId(party.peer) for party in self.card.parties]

    @property
    def counterparties(self) -> list[PeerId]:
        """The parties that this device talks to: all others if it coordinates the vertical task,
        and otherwise only the coordinator.
        """
        return self.peers[1:] if self.is_lead else self.peers[:1]

    def has_too_few_columns(self, columns: int) -> bool:
        """Return True if scores computed from `columns` of this device's columns can be expected to
        reveal their values.
        """
        has_numbers = "number" in self.table.columns.values()
        has_wide_categories = self.card.parties[self.position].width > len(self.table.columns)
        return scores_reveal_values(
            columns, self.card.outputs, has_many_values=has_numbers or has_wide_categories
        )


def scores_reveal_values(columns: int, outputs: int, *, has_many_values: bool = False) -> bool:
    """Return True if a party has so few columns per model output that its scores can be expected to
    reveal their values.

    A score approximates up to two columns of any kind, and its bits can encode as many yes/no
    columns exactly. `has_many_values` says that some columns may have more than two values. This
    rule needs no weights, so the owner can be asked before training.
    `peer/vertical/privacy_checks.py` measures the actual scores afterwards.
    """
    columns_per_output = 2 if has_many_values else SCORE_BITS
    return columns <= columns_per_output * outputs

"""The parts of a task's description and status that the publication of its predictions reads."""

from __future__ import annotations

import msgspec

from ..consent.grants import SESSION_REASONS, DenialReason, PublishTarget


class PublishingGrant(msgspec.Struct, frozen=True):
    """The owner's terms. `shut` is the reason why the task may not share now, and `record` the
    id of the signed grant.
    """

    publish: PublishTarget
    shut: DenialReason | None = None
    every_s: float = 0.0
    record: str | None = None

    @property
    def is_shut(self) -> bool:
        """True if no prediction may be published now."""
        return self.shut is not None and self.shut not in SESSION_REASONS


class PublishedColumn(msgspec.Struct, frozen=True):
    name: str
    unit: str | None = None


class PublishedForecast(msgspec.Struct, frozen=True):
    """A forecast of `horizon` steps, each of `step` seconds."""

    step: int
    horizon: int


class PublishedTask(msgspec.Struct, frozen=True):
    """A task whose grant names a broker and a topic."""

    id: str
    name: str
    model: str
    target: str
    classes: list[str]
    grant: PublishingGrant
    columns: list[PublishedColumn] = []
    extra_targets: list[str] = []
    epsilon: float | None = None
    forecast: PublishedForecast | None = None


class ServedState(msgspec.Struct, frozen=True):
    """The size of the model that answers, and whether the task's file cannot be used."""

    n_devices: int | None
    n_rows: int | None
    is_source_unusable: bool


class ModelState(msgspec.Struct, frozen=True):
    """A task's score (`now`) and the size of its model. Only a built-in model has `served`."""

    now: float | None = None
    metric: str | None = None
    peers: int | float | None = None
    rows_total: int | float | None = None
    served: ServedState | None = None

"""The requests about vertical tasks, and the answer to an offer."""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from protocol.vertical import MAX_PARTIES, JoinRule

from ..core.vertical.stored_state import TableSettings
from ..text.errors import ControlError, Exit
from .requests import RequestModel
from .responses import ResponseModel

MAX_COMPONENTS: Final = 8
"""Maximum number of principal components, which keeps the largest prediction within the response
size limit.
"""


class JoinedTable(RequestModel, frozen=True, kw_only=True):
    """Request fields that select a local table for vertical federated learning, and the column
    (`join_on`) that matches rows across devices.

    `source` is a file, or the name or id of a dataset. With `bucket_s`, rows are matched by time
    intervals of that many seconds. `map` says how cells of numeric columns are read, and answers
    doubts. `share` names the columns to read although this device withholds them. With
    `is_dry_run`, the table is only validated.
    """

    source: str
    join_on: str
    id_kind: Literal["text", "exact", "integer"] | None = None
    bucket_s: Annotated[int, Meta(ge=1, le=2**25)] | None = None
    timezone: str | None = None
    duplicates: Literal["first", "last", "mean"] | None = None
    drop: tuple[str, ...] = ()
    kinds: dict[str, str] = msgspec.field(default_factory=dict)
    map: dict[str, str] = msgspec.field(default_factory=dict)
    share: tuple[str, ...] = ()
    is_dry_run: bool = False

    def choose_rule(self, default: JoinRule) -> JoinRule:
        if self.bucket_s and self.id_kind:
            raise ControlError(
                "A join is either by time or by identifier.",
                "give either --bucket or --id-kind",
                Exit.USAGE,
            )
        if self.bucket_s:
            return JoinRule("time", self.bucket_s)
        if self.id_kind:
            return JoinRule(self.id_kind, 0)
        return default


class NewTableOffer(JoinedTable, frozen=True, kw_only=True):
    """A request to offer a local table's columns to another device (`to`) for vertical federated
    learning.
    """

    to: str


class NewVerticalTask(JoinedTable, frozen=True, kw_only=True):
    """A request to create a vertical federated learning task from a local table and the tables
    offered by the devices in `partners`.

    `size` is the number of components if the model is PCA.
    """

    name: Annotated[str, Meta(pattern="^[^/]+$")]
    partners: Annotated[tuple[str, ...], Meta(min_length=1, max_length=MAX_PARTIES - 1)]
    about: str = ""
    target: str | None = None
    model: Literal["ridge", "ridge-classifier", "lda", "pca"] | None = None
    splines: bool = False
    size: Annotated[int, Meta(ge=1, le=MAX_COMPONENTS)] = 2
    alpha: Annotated[float, Meta(ge=0, le=1e6)] | None = None
    reuse_identifiers: bool = False


class VerticalSource(RequestModel, frozen=True):
    """A request that selects the file or dataset of an existing vertical task. Omitted fields keep
    the task's current settings. `share` names the columns to read although this device withholds
    them.
    """

    source: str | None = None
    timezone: str | None = None
    duplicates: Literal["first", "last", "mean"] | None = None
    map: dict[str, str] = msgspec.field(default_factory=dict)
    share: tuple[str, ...] = ()

    def apply_to(self, table: TableSettings) -> TableSettings:
        if self.source and self.source != table.source:
            table = replace(table, source=self.source, original="")
        return replace(
            table,
            timezone=self.timezone or table.timezone,
            duplicates=self.duplicates or table.duplicates,
            map=table.map | self.map,
        )


class PredictionRows(VerticalSource, frozen=True):
    """A request to predict the rows of a local file. `probabilities` adds a column for each
    class. The columns `keep_outliers` are predicted even far from the training rows.
    """

    probabilities: bool = False
    keep_outliers: tuple[str, ...] = ()


class VerticalAcceptance(VerticalSource, frozen=True):
    """A request to join a vertical task, with the owner's permissions, such as how many prediction
    requests to answer.

    An omitted permission keeps its current value. All are initially denied.
    """

    predictions: Annotated[str, Meta(pattern="^(never|ask|[1-9][0-9]{0,8}/day)$")] | None = None
    disclose_values: bool | None = None
    reuse_identifiers: bool | None = None


class PredictionApproval(RequestModel, frozen=True):
    """The owner's approval of another device's prediction request in a vertical task. `digest`
    identifies the pending request.

    If `approve` is false, the request is declined.
    """

    digest: str
    approve: bool = True


class VerticalDeparture(RequestModel, frozen=True):
    erase: bool = False


class OfferedTable(ResponseModel, frozen=True):
    columns: list[str]
    rows: int
    width: int
    disclosure: str
    notes: list[str]

    key_order = "columns rows width notes"

"""The signed documents of a federated analytics study: its definition and the analyst's queries
(SPEC 13.1 and 13.2).
"""

from __future__ import annotations

from typing import Final

from ..light_dataclasses import dataclass
from ..messages import DIGEST
from ..wire import (
    Bool,
    Bytes,
    Choice,
    Float,
    Many,
    Nested,
    OutOfBounds,
    Structure,
    Text,
    UInt,
    optional,
    wire,
)
from .queries import (
    LABEL,
    MAX_COLUMNS,
    MAX_COMPARISONS,
    MAX_LEVELS,
    NAME,
    Comparison,
    Query,
    StudyColumn,
)

STUDY: Final = "study"
QUESTION: Final = "question"
"""The kinds of the signed envelopes."""

MAX_DEVICES: Final = 32
"""Maximum number of sites in a study whose members are all connected to each other."""

MAX_SITES: Final = 128
"""Maximum number of sites in a large study. The keys that its analyst distributes for each question
grow with the square.
"""

MAX_BATCHED_COLLUDERS: Final = 4
"""Maximum `colluders` of a large study with batched updates, in which every group of about 8 to 16
sites needs a quorum.
"""

MAX_QUESTIONS: Final = 5000

LATEST_REVISION: Final = 4
"""The newest revision of questions, which selects the vectors that the devices sum (SPEC 13.6,
13.10 and 13.11).
"""

MAX_PLAN_BYTES: Final = 32 * 1024
"""Maximum size of an analysis plan, which holds about 150 questions and leaves half of a signed
card to its columns.
"""

MAX_EARLIER_FILTERS: Final = 256
"""The number of recent filters that a new one is compared with. Each costs one pass over the
rows.
"""


@dataclass(frozen=True, slots=True)
class StudyCard(Structure):
    """The definition of a federated study: the columns and privacy terms to which owners consent.
    Only its signer may ask questions.

    With `epsilon`, answers are differentially private for one row, or for all rows on a device that
    share a value in the column `person`. With `max_sites`, the study is *large*: its messages
    travel over circuits, and the analyst adds up the masked inputs. `plan` is the text of the
    analyst's analysis plan. It informs the owners, and does not limit the questions. With
    `checks_units`, the sites compare their scales before they answer (SPEC 13.12).
    """

    network: bytes = wire(DIGEST)
    analyst: bytes = wire(DIGEST)
    nonce: bytes = wire(Bytes(16, 16))
    name: str = wire(Text(64))
    about: str = wire(Text(512, low=0))
    columns: tuple[StudyColumn, ...] = wire(Many(Nested(StudyColumn), MAX_COLUMNS, low=1))
    min_cell: int = wire(UInt(3, 30))
    questions: int = wire(UInt(1, MAX_QUESTIONS))
    colluders: int = wire(UInt(1, MAX_DEVICES - 2))
    has_exact_times: bool = wire(Bool())
    epsilon: float | None = optional(Float(0.1, 100.0))
    person: str | None = optional(NAME)
    updates: str | None = optional(Choice(("immediate", "per-site")))
    max_sites: int | None = optional(UInt(MAX_DEVICES + 1, MAX_SITES))
    plan: bytes | None = optional(Bytes(1, MAX_PLAN_BYTES))
    checks_units: bool | None = optional(Bool())

    def validate(self) -> None:
        if self.epsilon and self.updates:
            raise OutOfBounds("a study with an epsilon has no update policy")
        if self.epsilon and self.checks_units:
            raise OutOfBounds("a study with an epsilon compares no units")
        if len({self.person, *(column.name for column in self.columns)}) <= len(self.columns):
            raise OutOfBounds("a column is named twice")
        if self.has_exact_times if self.epsilon else self.person:
            raise OutOfBounds("exact times exclude epsilon, and a privacy unit requires it")
        if self.has_release_groups and self.colluders > MAX_BATCHED_COLLUDERS:
            raise OutOfBounds(
                f"a batched study of more than {MAX_DEVICES} sites tolerates at most {MAX_BATCHED_COLLUDERS} colluders"
            )

    @property
    def is_large(self) -> bool:
        return self.max_sites is not None

    @property
    def site_limit(self) -> int:
        return self.max_sites or MAX_DEVICES

    @property
    def has_release_groups(self) -> bool:
        """True if groups of sites apply the release rule for batched updates separately, because
        they are too many to do so together.
        """
        return self.is_large and self.epsilon is None and not self.is_per_site

    @property
    def update_policy(self) -> str:
        """The update policy. "batched" is written by omitting `updates`."""
        return self.updates or "batched"

    @property
    def is_per_site(self) -> bool:
        """True if the owners accept that members can work out their sites' totals. "immediate"
        accepts even more.
        """
        return self.updates is not None

    @property
    def quorum(self) -> int:
        """The number of devices that must answer together. Per-site owners accept that two do,
        unless the card expects collusion.
        """
        if self.is_per_site and self.colluders == 1:
            return 2
        return self.colluders + 2


@dataclass(frozen=True, slots=True)
class Filter(Structure):
    """The row filter of an earlier query, with which devices compare a new filter to detect
    differencing attacks.
    """

    where: tuple[Comparison, ...] = wire(Many(Nested(Comparison), MAX_COMPARISONS, low=1))


@dataclass(frozen=True, slots=True)
class Site(Structure):
    """A device and the value that the built-in variable `site` has in its rows."""

    peer: bytes = wire(DIGEST)
    name: str = wire(NAME)


@dataclass(frozen=True, slots=True)
class EarlierAnswer(Structure):
    """The number of an earlier question, and the groups that its answer did not show. A group's
    labels are joined by ", ".
    """

    number: int = wire(UInt(0, 2 * MAX_QUESTIONS))
    hidden: tuple[str, ...] = wire(Many(Text(2 * LABEL.high + 2, low=0), MAX_LEVELS))


@dataclass(frozen=True, slots=True)
class Question(Structure):
    """An analyst's statistical query, with the public metadata that all devices need to evaluate it
    identically.

    `columns` adds the categories and ranges discovered since the study was defined. `earlier` lists
    the row filters of previous queries. `share` is the fraction of the privacy budget to spend, and
    `is_partial` allows an answer without optional devices that are offline. From `revision` 2 on,
    `compared` replaces `earlier` with encoded earlier queries, and `sites` defines the variable
    `site`. From revision 3 on, `releases` says what each of the compared queries has shown. From
    revision 4 on, `sites` also names the sites in warnings.
    """

    study: bytes = wire(DIGEST)
    number: int = wire(UInt(0, 2 * MAX_QUESTIONS))
    query: Query = wire(Nested(Query))
    columns: tuple[StudyColumn, ...] = wire(Many(Nested(StudyColumn), MAX_COLUMNS))
    earlier: tuple[Filter, ...] = wire(Many(Nested(Filter), MAX_EARLIER_FILTERS))
    is_partial: bool = wire(Bool())
    share: float | None = optional(Float(0.0, 1.0))
    revision: int | None = optional(UInt(2, LATEST_REVISION))
    compared: tuple[bytes, ...] | None = optional(
        Many(Bytes(1, 32 * 1024), MAX_EARLIER_FILTERS, low=1)
    )
    sites: tuple[Site, ...] | None = optional(Many(Nested(Site), MAX_SITES, low=1))
    releases: tuple[EarlierAnswer, ...] | None = optional(
        Many(Nested(EarlierAnswer), MAX_EARLIER_FILTERS, low=1)
    )

    def validate(self) -> None:
        revision = self.revision or 1
        if revision < 4 and self.query.competing is not None:
            raise OutOfBounds("the question needs revision 4")
        if revision < 3 and (self.releases or self.query.needs_revision_3):
            raise OutOfBounds("the question needs revision 3")
        if revision >= 3 and len(self.releases or ()) != len(self.compared or ()):
            raise OutOfBounds("each compared query needs one release")
        if self.revision is None and (self.compared or self.sites or self.query.needs_revision_2):
            raise OutOfBounds("the question needs revision 2")

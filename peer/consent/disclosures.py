"""The record of what a task or study discloses, from which every consent text is derived.

A record is a function of the card. The short form, the details, the signed grant, the model card
and the test for standing consent all read it, so they cannot disagree. There are two levels of
protection. Without noise, anyone taking part can sometimes work out one person's values: masks and
update policies make that harder, but they guarantee nothing about a person. With noise, the total
epsilon is stated.

To add a card field that sends something new, add a `Kind`, and append a `Disclosure` in
`task_disclosures.py` or `study_disclosures.py`. Standing consent does not cover the new kind until
`standing_consent.py` lists it.
"""

from __future__ import annotations

from enum import Enum, StrEnum
from typing import Final

from protocol.light_dataclasses import dataclass

TRUST_WARNING: Final = (
    "Anyone taking part can sometimes work out one person's values. Accept only if you trust them."
)
"""The statement that every form and every list of details makes about work without noise."""

VECTOR_WARNING: Final = (
    "With few examples, members can test whether one was used. "
    "A class that only you have shows your own sum."
)

WHOLE_ROW_WARNING: Final = (
    "This rule protects devices, not people: an update can hold the only new row of a class or category. It also counts whole rows. "
    "Rewriting one column in many rows does not hide an edit in another column, and two tasks whose ranges or weights affect only this "
    "device's rows differ by those rows alone."
)
"""The limits of the release rule, under both the batched and the per-site policy."""


class Kind(Enum):
    """Something that a device sends, or that others can compute from it. Each value completes the
    sentence "It discloses …".
    """

    SUMS = "sums over rows"
    NOISY_SUMS = "sums with noise"
    GRADIENTS = "gradient sums"
    WEIGHTS = "trained weights"
    CENTRES = "cluster centres, which can be single rows"
    HISTOGRAMS = "the histograms of boosted trees"
    ROW_VALUES = "values of single rows"
    SCORES = "scores on held-out rows"
    SITE_SCORES = "scores under this site's name"
    GROUP_TOTALS = "totals over groups of devices"
    SUBSET_TOTALS = "totals over subsets of the devices"
    OWN_SUMS = "this device's own sums"
    STORED_SUMS = "sums that other devices store"
    SITE_TOTALS = "this site's totals (per-site updates)"
    ROW_CHANGES = "each change to the rows (immediate updates)"
    ROW_STATUS = "whether rows are new or have changed"
    CATEGORY_NAMES = "the names of classes and categories"
    CLUSTER_NAME = "your choice of a cluster"
    DEFINITIONS = "totals over columns or rows that its author defines"
    ANSWERS = "exact answers"
    EVENT_TIMES = "exact event times"
    MODEL_UPDATES = "the updates of a custom model"
    APP_REPLIES = "the replies of a Flower app"
    DEVICE_METRICS = "this device's own metrics and number of examples"
    METADATA = "names, shapes and training times"
    IDENTIFIERS = "shared identifiers"
    CROSS_PRODUCTS = "products of columns"
    ROW_SCORES = "scores of single rows"


class Topic(StrEnum):
    """A heading of the details of a request."""

    REQUEST = "About the request"
    SENT = "What this device sends"
    SEEN = "What the others can find out"
    PROTECTION = "How far your rows are protected"
    UPDATES = "When rows or devices change"
    WITHDRAWAL = "If you stop"


_SEEN_KINDS: Final = frozenset(
    {
        Kind.ROW_VALUES,
        Kind.GROUP_TOTALS,
        Kind.SUBSET_TOTALS,
        Kind.OWN_SUMS,
        Kind.STORED_SUMS,
        Kind.SITE_TOTALS,
        Kind.ROW_CHANGES,
        Kind.ROW_STATUS,
        Kind.CATEGORY_NAMES,
        Kind.CLUSTER_NAME,
        Kind.EVENT_TIMES,
        Kind.METADATA,
    }
)
"""The kinds whose details say what the others learn, rather than what is sent."""


@dataclass(frozen=True, slots=True)
class Disclosure:
    """One thing that a task or study discloses.

    Attributes
    ----------
    detail
        Its full description, which the details show.
    noun
        Its name in the short form's list of what is sent, or "" if another disclosure's name covers
        it.
    warning
        One sentence of at most 12 words, if it exposes single rows more directly than totals do.
        The short form shows the first warning.
    """

    kind: Kind
    detail: str
    noun: str = ""
    warning: str = ""


@dataclass(frozen=True, slots=True)
class DisclosureRecord:
    """Everything that one task or study discloses, and how far that is protected.

    Attributes
    ----------
    caveats
        Sentences on the protections and their limits. They describe no further disclosure.
    epsilon
        The total privacy loss, or None for work without noise.
    columns, targets
        The card's names of the source columns that are read.
    update_caveats
        Further caveats, on what happens when rows or devices change.
    """

    disclosures: tuple[Disclosure, ...]
    caveats: tuple[str, ...] = ()
    epsilon: float | None = None
    columns: tuple[str, ...] = ()
    targets: tuple[str, ...] = ()
    update_caveats: tuple[str, ...] = ()

    @property
    def kinds(self) -> frozenset[Kind]:
        return frozenset(disclosure.kind for disclosure in self.disclosures)

    @property
    def level(self) -> str:
        """The statement of the level of protection."""
        if self.epsilon is None:
            return TRUST_WARNING
        return f"The total privacy loss is epsilon {self.epsilon:g}; lower is safer."

    def list_details(self) -> list[str]:
        """Return every disclosure and caveat in full, followed by the level of protection."""
        return [text for _, text in self.list_topics()]

    def list_topics(self) -> list[tuple[Topic, str]]:
        """Return each of the details with its heading."""
        return [
            *(
                (Topic.SEEN if each.kind in _SEEN_KINDS else Topic.SENT, each.detail)
                for each in self.disclosures
            ),
            *((Topic.PROTECTION, text) for text in self.caveats),
            *((Topic.UPDATES, text) for text in self.update_caveats),
            (Topic.PROTECTION, self.level),
        ]

    def find_warning(self) -> str:
        """Return the first warning about single rows, or an empty string."""
        for disclosure in self.disclosures:
            if disclosure.warning:
                return disclosure.warning
        return ""


ROW_STATUS: Final = Disclosure(
    Kind.ROW_STATUS,
    "All members of the network see whether this device's rows are new or have changed, and which tasks share them.",
)


def describe_update_policies(quorum: int | None) -> dict[str, str]:
    """Return a user-facing explanation of each model update policy, including its privacy risks.

    `quorum` is the number of devices that need new rows for a batched update, or None if all do.
    """
    count = "all" if quorum is None else spell_number(quorum)
    return {
        "batched": (
            f"Updates are batched: a join, edit or departure waits until {count} devices have new rows, or until the "
            "owners whom it would expose approve."
        ),
        "per-site": (
            "Updates are per site: members can work out this site's totals, including those of small groups within it, such as a rare "
            "category. A change is shared only when enough rows are new or you approve it, so that an edit is mixed with other rows. "
            "Taking part ends the protection of batched updates for these rows, for good. An immediate or open task on the "
            "same rows would expose single edits."
        ),
        "immediate": (
            "Updates are immediate: every join, edit and departure takes effect at once. A member who compares two totals can "
            "derive what one device added, changed or withdrew, down to a single row. Taking part gives up protection against this "
            "for these rows in every task."
        ),
    }


def list_policy_disclosures(policy: str) -> list[Disclosure]:
    """Return what an update policy discloses besides the totals themselves."""
    if policy == "batched":
        return [ROW_STATUS]
    kind = Kind.SITE_TOTALS if policy == "per-site" else Kind.ROW_CHANGES
    return [Disclosure(kind, describe_update_policies(None)[policy]), ROW_STATUS]


def spell_number(number: int) -> str:
    """Spell a small number of devices as a word."""
    return {2: "two", 3: "three", 4: "four", 5: "five"}.get(number, str(number))

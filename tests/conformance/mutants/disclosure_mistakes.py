"""For each step of the history of disclosure, a mistake in the JavaScript peer that it exposes."""

from typing import NamedTuple

from .mutant import Mutant

PEER = "tests/interop/js/peer.js"
STATISTICS = "tests/interop/js/gossip_statistics.js"
STORED = "tests/interop/js/stored_statistics.js"

MAY_SIGN = "if (participation.findRefusalReason(now) ||"
LOADED = "    this.enteredAt = saved.enteredAt;\n"
PUBLISH = "this.published = { epoch: this.epoch, state: this.state };"


class DisclosureMistake(NamedTuple):
    """A mutant that passes while a task is brought into `state`, and fails after `step`."""

    state: str
    step: str
    mutant: Mutant


DISCLOSURE_MISTAKES = (
    DisclosureMistake(
        "too few rows",
        "supply_rows",
        Mutant(
            "signs-means-instead-of-sums",
            STORED,
            "toBytes(participation.statistics.moments)",
            "toBytes(participation.statistics.moments.map((value) => value / participation.rows))",
            ("19.1.3",),
        ),
    ),
    DisclosureMistake(
        "not accepted",
        "supply_too_few_rows",
        Mutant(
            "signs-below-the-thresholds",
            STORED,
            MAY_SIGN,
            "if (participation.hasEnded(now) ||",
            ("19.1.3",),
        ),
    ),
    DisclosureMistake(
        "amended",
        "leave",
        Mutant(
            "keeps-the-card-of-a-superseded-task",
            STORED,
            "(this.opened.original ?? this.opened).current.participation",
            "this.opened.participation",
            ("19.1.3",),
        ),
    ),
    DisclosureMistake(
        "agreed",
        "erase",
        Mutant(
            "keeps-an-erased-result",
            PEER,
            "delete revision.participation;",
            "revision.participation?.leave();",
            ("5.7.2",),
        ),
    ),
    DisclosureMistake(
        "alone",
        "lose_partners",
        Mutant(
            "counts-former-partners",
            PEER,
            "      this.records.set(peer, record);\n",
            "      record.value.tasks.push(...(known?.value.tasks ?? []));\n      this.records.set(peer, record);\n",
            ("7.2.2",),
        ),
    ),
    DisclosureMistake(
        "too few peers",
        "gain_partners",
        Mutant(
            "keeps-the-first-tasks-of-a-record",
            PEER,
            "      this.records.set(peer, record);\n",
            "      if (!known) this.records.set(peer, record);\n",
            ("7.2.2", "19.1.3"),
        ),
    ),
    DisclosureMistake(
        "alone",
        "exchange_once",
        Mutant(
            "serves-after-one-exchange",
            STATISTICS,
            "if (isConverged && starter > TOLERANCE",
            "if (starter > TOLERANCE",
            ("5.7.2",),
        ),
    ),
    DisclosureMistake(
        "alone",
        "converge",
        Mutant(
            "publishes-its-own-moments",
            STATISTICS,
            PUBLISH,
            "this.published = { epoch: this.epoch, state: this.moments };",
            ("5.7.2",),
        ),
    ),
    DisclosureMistake(
        "alone",
        "forward_card",
        Mutant(
            "merges-only-its-own-card",
            STORED,
            "for (const { values } of shared) unpack",
            "for (const { values } of shared.filter(({ peer }) => peer === this.peer.me)) unpack",
            ("5.7.2",),
        ),
    ),
    DisclosureMistake(
        "alone",
        "close",
        Mutant(
            "ignores-closures",
            "tests/interop/js/participation.js",
            ' || this.peer.notices.hasAuthorSet(this.original, "is_closed")',
            "",
            ("7.2.2",),
        ),
    ),
    DisclosureMistake(
        "left",
        "amend",
        Mutant(
            "rejoins-by-amendment",
            PEER,
            "      if (before?.participation?.hasLeft) amended.participation?.leave();\n",
            "",
            ("6.5.5", "7.2.2", "19.1.3"),
        ),
    ),
    DisclosureMistake(
        "alone",
        "offer_related_card",
        Mutant(
            "consents-by-name",
            PEER,
            "this.saved.accepted[hex(original.id)];\n      const rows",
            "this.saved.accepted[hex(this.#signedTasks.find((t) => t.value.name === original.value.name).id)];\n      const rows",
            ("6.5.5", "7.2.2", "19.1.3"),
        ),
    ),
    DisclosureMistake(
        "alone",
        "gain_partners",
        Mutant(
            "serves-its-state-after-a-restart",
            STATISTICS,
            LOADED,
            f"{LOADED}    if (this.peer.isLoading && this.epoch.number > 0) {PUBLISH}\n",
            ("5.7.2",),
        ),
    ),
)

"""The check of the release rule, which a device applies just before its first masked input leaves
(SPEC 10.2.2).

A *version* is a set of snapshots, one per device, that are only ever summed together. An aggregate
may be released if

1. a quorum of its protected snapshots is fresh, which starts a new version;
2. its protected snapshots are exactly those of an earlier version, ignoring devices whose waivers
   are in effect; or
3. it has no protected snapshot.

No device can see another's rows. Each one therefore checks the shape of the whole plan, and what
the plan claims about its own rows. That suffices, because all members have announced the same plan,
and the masks cancel only if every one of them contributes.

The functions are pure, and trust nothing that the planner has computed. See
`docs/development/auditing.md`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Set

from ..light_dataclasses import dataclass
from ..secagg.attendance import Carry
from .comparison import Comparison
from .origins import OffersByScope, holds_snapshot
from .plans import Permit, Plan, Role, Terms
from .statements import Stage, Version
from .waivers import WaiverGraph


class ReleaseRefused(Exception):
    """Raised if a proposed input could expose data that the release rule protects."""


@dataclass(frozen=True, slots=True)
class History:
    """The inputs of the check: a device's ledger, its rows, its owner's approvals and the members'
    signed statements.
    """

    stage: Stage
    has_local_rule: bool  # The per-site policy protects the dataset.
    highest: int  # The highest number of a version that the dataset has entered or renounced.
    entered: Set[bytes]  # The ids of the versions that the ledger records.
    # The ids of the versions that hold rows of this dataset which it cannot reproduce, and of
    # those that another scope has reserved.
    closed: Set[bytes]
    corrected: Set[bytes]  # The ids of the versions in which it has replaced its rows.
    released_views: Set[str]
    view: str  # The current rows.
    comparison: Comparison  # The last comparison of those rows with the ledger.
    is_compared: bool  # Nothing has been released since that comparison.
    may_correct: bool  # The owner accepts that the current rows replace those in a version.
    # The owner accepts that the current rows are released although the per-site policy holds them
    # back.
    may_skip_local_rule: bool
    graph: WaiverGraph
    offers: OffersByScope


def check_release(
    permit: Permit, session: Collection[bytes], terms: Terms, history: History
) -> None:
    """Raise ReleaseRefused unless this device may contribute `permit.view` to a session among the
    devices `session`.
    """
    plan = permit.plan
    _require(
        permit.digest == plan.digest(terms.scope, permit.previous),
        "the members have agreed on another plan",
    )
    _require(permit.me in plan.members, "the plan expects no input from this device")
    _require(len(plan.roles) >= terms.floor, "the aggregate has too few devices")
    if terms.is_exempt:
        return  # Noise protects the result, and the privacy budget limits its repetitions.

    # A device outside the version is unprotected. If it is carried, it is not there to object, so
    # the others object for it.
    unprotected = plan.roles.keys() - set(plan.protected)
    _require(
        may_omit(terms.scope, unprotected, history.graph),
        "a device would be exposed without a waiver",
    )
    if plan.version is None:
        _require(not plan.protected, "protected devices form no version")
    else:
        _require(set(plan.members) <= set(session), "the session lacks a member of the plan")
        _check_version(plan, plan.version, terms, history)
    if plan.carry is not None:
        _check_carry(permit, plan.carry, terms, history)

    # The input of a leaving device only cancels its snapshot, so it reads no rows.
    if permit.role == Role.WAIVED:
        _require(history.stage == Stage.WAIVED, "this device's waiver is not in effect")
        _check_local_rule(permit.view, history)
    elif permit.me in plan.roles:
        assert plan.version is not None
        _check_protected_rows(permit, plan.version, terms, history)


def may_omit(scope: bytes, peers: Iterable[bytes], graph: WaiverGraph) -> bool:
    """Return True if members may derive the totals of `peers`, as they can if a sum is repeated
    without those devices.
    """
    return graph.resolve_all(peer + scope for peer in peers) <= graph.effective


def _check_version(plan: Plan, version: Version, terms: Terms, history: History) -> None:
    """Check that the protected devices are those of the version, and that enough fresh snapshots
    hide them.
    """
    graph = history.graph
    protected = graph.resolve_all(peer + terms.scope for peer in plan.protected)
    members = graph.get_members(version)
    # The difference between two sums of one version is the data of the devices that only one of
    # them holds.
    _require(protected <= members, "a device would be added to a version")
    _require(members - protected <= graph.effective, "a device would be removed from a version")
    _require(
        not (terms.is_study and terms.policy.has_local_rule),
        "a per-site study would reveal the totals of protected devices",
    )

    # Colluders know at most quorum - 2 of the fresh snapshots, so two unknown ones always remain in
    # the sum.
    anchors = graph.get_anchors(version) & protected
    if version.cohort is None:
        _require(
            len(anchors) >= max(version.quorum, terms.quorum), "too few devices have fresh rows"
        )
        # Later waivers preserve only the quorum that the version records, so a scope must record
        # its own.
        _require(
            version.scope != terms.scope or version.quorum >= terms.quorum,
            "the version records too small a quorum",
        )
        is_known = version.id in graph.versions or version.id in history.entered
        _require(
            version.scope == terms.scope or is_known,
            "the version would be started in the name of another scope",
        )
    else:
        # A task without an update policy has not recorded who was fresh, so only the exact sum that
        # it has already revealed is known to be safe.
        _require(
            protected == members and version.quorum >= terms.quorum,
            "a sum from before the ledger would be changed",
        )

    if terms.sums_subsets:
        # Any device may end up in any subset, and another division of the same snapshots could
        # isolate one.
        _require(version.scope == terms.scope, "the version of another task would be divided")
        _require(
            len(anchors) == len(plan.roles) == version.quorum, "a subset could lack fresh rows"
        )


def _check_carry(permit: Permit, carry: Carry, terms: Terms, history: History) -> None:
    """Check that the updated total holds exactly the planned devices, and check on behalf of those
    that are absent.
    """
    plan = permit.plan
    # The holder adds its stored total whatever the plan says, so it confirms the list. Origins must
    # come from a signed offer.
    totals = {
        peer: offer.attendance.total
        for peer, offer in history.offers[terms.scope].items()
        if offer.attendance is not None
    }
    _require(
        carry.total in totals.values() and carry.holder in plan.members, "no member holds the total"
    )
    if carry.holder == permit.me:
        stored = [(snapshot.peer, snapshot.session) for snapshot in totals.get(permit.me, ())]
        _require(
            stored == [(snapshot.peer, snapshot.session) for snapshot in carry.total],
            "this device holds another total",
        )

    listed = {snapshot.peer for snapshot in carry.total}
    _require(
        listed <= carry.leaving.union(plan.roles),
        "a snapshot would stay in the total without being part of the plan",
    )
    _require(
        carry.absent <= listed.intersection(plan.roles),
        "a carried device is not in both the total and the plan",
    )
    _require(
        carry.leaving <= listed.difference(plan.roles),
        "a leaving device is not in the total, or would also stay",
    )
    _require(len(plan.members) >= terms.quorum, "too few devices mask the update")
    version = plan.version
    for snapshot in carry.total:
        if (
            version is None
            or snapshot.peer not in carry.absent
            or snapshot.peer not in plan.protected
        ):
            continue
        # Old rows may enter a version for the first time, but they hide nobody. Afterwards the
        # version always needs the same rows.
        highest = history.graph.get_highest(history.graph.resolve(snapshot.peer + terms.scope))
        is_first_use = (
            version.id not in history.entered
            and version.number > highest
            and snapshot.peer not in version.fresh_members
        )
        is_repeat = holds_snapshot(version, snapshot, history.offers, history.graph)
        _require(is_first_use or is_repeat, "the version holds other rows of a carried device")


def _check_protected_rows(permit: Permit, version: Version, terms: Terms, history: History) -> None:
    """Check that this device's rows are what the version says they are."""
    comparison = history.comparison
    is_current = permit.view == history.view and history.is_compared
    _require(
        version.id not in history.closed, "the version holds rows that this device cannot reproduce"
    )

    if version.id not in history.entered:
        # Numbers only grow, so all devices order the versions in the same way, and a renounced
        # version is never entered.
        _require(
            version.cohort is None and version.number > history.highest,
            "the version is older than this device's ledger",
        )
        _require(permit.role != Role.CORRECTION, "the version holds no rows to correct")
        if permit.me in version.fresh_members:
            # The other members rely on these rows to hide theirs.
            _require(is_current and comparison.is_fresh, "this device's rows are not fresh")
            _require(
                history.stage == Stage.PROTECTED,
                "this device's rows hide nobody, because its waiver has begun",
            )
        # Once released, these rows may be repeated without a version, so a version is no way around
        # the per-site policy.
        _check_local_rule(permit.view, history)
        return

    _require(permit.role != Role.NEW, "the version is not new")
    if terms.sums_subsets:
        # Edited rows could put this device into another subset than before.
        _require(
            permit.role != Role.CORRECTION and version.id not in history.corrected,
            "a corrected version would be divided",
        )
    if permit.role == Role.CORRECTION:
        _require(
            history.may_correct and history.stage != Stage.WAIVED,
            "the owner has not approved the correction",
        )
        _require(
            is_current and version.id in comparison.correctable,
            "the correction would expose rows that hide other devices",
        )
        return
    is_unchanged = version.id in comparison.unchanged and permit.view in (
        history.view,
        comparison.unchanged[version.id],
    )
    is_kept_copy = permit.view == comparison.copies.get(version.id)
    _require(is_unchanged or is_kept_copy, "the rows differ from those in the version")


def _check_local_rule(view: str, history: History) -> None:
    """Under the per-site policy, check that the rows are fresh, repeat a release or have the
    owner's approval.
    """
    if not history.has_local_rule or view in history.released_views:
        return
    if view == history.view and history.may_skip_local_rule:
        return
    # An outdated comparison could count rows as fresh that another task has released since.
    outcome = history.comparison.site
    _require(
        history.is_compared and outcome is not None and outcome.view == view,
        "this site's totals would reveal a small edit",
    )


def _require(condition: bool, reason: str) -> None:
    if not condition:
        raise ReleaseRefused(reason)

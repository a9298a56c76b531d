"""Each condition of the release check, tested directly on a plan that breaks only that one.

Four devices take part, the quorum is three, and the check runs on device A.
"""

from dataclasses import dataclass, field, replace

import pytest

from protocol.release_rule.check import History, ReleaseRefused, check_release
from protocol.release_rule.comparison import Comparison, LocalRuleOutcome
from protocol.release_rule.plans import Permit, Plan, Role, Terms
from protocol.release_rule.policies import PER_SITE
from protocol.release_rule.statements import Account, Offer, Stage, Status, Version
from protocol.release_rule.waivers import WaiverGraph
from protocol.secagg.attendance import Attendance, Carry, StandingSnapshot

A, B, C, D, E = (bytes([number]) * 32 for number in range(1, 6))
MEMBERS = (A, B, C, D)
SCOPE = b"s" * 32
OTHER_SCOPE = b"o" * 32
THIRD_SCOPE = b"z" * 32

TERMS = Terms(SCOPE, "task", quorum=3, floor=3, min_rows=20)
VERSION = Version(SCOPE, 5, 3, MEMBERS, bytes([0, 1, 2]))
KEY = VERSION.id
ALL_FRESH = replace(VERSION, quorum=4, fresh=bytes([0, 1, 2, 3]))
LEGACY = replace(VERSION, number=0, fresh=b"", cohort=bytes(32))


def build_graph(*, waived=(), versions=(), highest=4):
    accounts = []
    for peer in (*MEMBERS, E):
        stage = Stage.WAIVED if peer in waived else Stage.PROTECTED
        accounts.append(
            (peer, Account((SCOPE, OTHER_SCOPE, THIRD_SCOPE), stage, highest, versions))
        )
    return WaiverGraph(accounts, set(MEMBERS))


HISTORY = History(
    stage=Stage.PROTECTED,
    has_local_rule=False,
    highest=4,
    entered=set(),
    closed=set(),
    corrected=set(),
    released_views=set(),
    view="current",
    comparison=Comparison(is_fresh=True),
    is_compared=True,
    may_correct=False,
    may_skip_local_rule=False,
    graph=build_graph(),
    offers={},
)


@dataclass(frozen=True)
class Proposal:
    """A plan and the facts against which it is checked. By default, it starts a version."""

    version: Version | None = VERSION
    roles: dict = field(default_factory=lambda: dict.fromkeys(MEMBERS, Role.NEW))
    carry: Carry | None = None
    view: str = "current"
    session: tuple = (*MEMBERS, E)
    terms: Terms = field(default_factory=lambda: TERMS)
    history: History = HISTORY
    digest: bytes | None = None

    def knowing(self, **facts):
        return replace(self, history=replace(self.history, **facts))

    def under(self, **terms):
        return replace(self, terms=replace(self.terms, **terms))

    def with_version(self, **fields):
        return replace(self, version=replace(self.version, **fields))

    def with_role(self, peer, role):
        return replace(self, roles=self.roles | {peer: role})

    def without(self, peer):
        return replace(self, roles={key: role for key, role in self.roles.items() if key != peer})

    def with_carry(self, **fields):
        return replace(self, carry=replace(self.carry, **fields))

    def check(self):
        plan = Plan(self.version, self.roles, carry=self.carry)
        digest = self.digest or plan.digest(SCOPE, 0)
        permit = Permit(A, plan, 0, digest, self.view, 0, None)
        check_release(permit, self.session, self.terms, self.history)


def repeat(version):
    """Return the proposal to repeat a version with unchanged rows."""
    proposal = Proposal(version, dict.fromkeys(MEMBERS, Role.UNCHANGED))
    comparison = Comparison(unchanged={version.id: "released"})
    return proposal.knowing(entered={version.id}, highest=5, comparison=comparison)


def list_snapshots(origin=3, session=b"1" * 16):
    return tuple(StandingSnapshot(peer, session, origin, 0) for peer in MEMBERS)


def offer_totals(totals):
    offers = {E: Offer(SCOPE, Status.READY, 0, ())}
    for peer, total in totals.items():
        attendance = Attendance(total=total, kept=(), versions=())
        offers[peer] = Offer(SCOPE, Status.READY, 1, MEMBERS, attendance=attendance)
    return {SCOPE: offers}


def carry_d(proposal, origin=3):
    """Return the proposal in which A holds the total, and D is absent."""
    total = list_snapshots(origin)
    proposal = replace(proposal, carry=Carry(total, A, frozenset([D])))
    return proposal.knowing(offers=offer_totals({A: total, B: total}))


NEW = Proposal()
REPEAT = repeat(VERSION)
COPY = replace(REPEAT, view="copy").knowing(comparison=Comparison(copies={KEY: "copy"}))
CORRECTION = REPEAT.with_role(A, Role.CORRECTION).knowing(
    comparison=Comparison(correctable={KEY: {}}), may_correct=True
)
NOT_FRESH = NEW.with_version(fresh=bytes([1, 2, 3])).knowing(comparison=Comparison())
WAIVED = Proposal(None, dict.fromkeys(MEMBERS, Role.WAIVED)).knowing(
    stage=Stage.WAIVED, graph=build_graph(waived=MEMBERS)
)
HELD_BACK = WAIVED.knowing(has_local_rule=True, comparison=Comparison(site=LocalRuleOutcome(None)))
PER_SITE_ROWS = HELD_BACK.knowing(comparison=Comparison(site=LocalRuleOutcome("current")))
SUBSETS = Proposal(ALL_FRESH).under(sums_subsets=True)
SUBSETS_AGAIN = repeat(ALL_FRESH).under(sums_subsets=True)
FOREIGN = NEW.with_version(scope=OTHER_SCOPE)
CARRIED = carry_d(NEW)
CARRIED_AGAIN = carry_d(REPEAT, 5).knowing(graph=build_graph(versions=(VERSION,), highest=5))
D_LEAVES = CARRIED.without(D).with_version(members=(A, B, C))
D_LEAVES = D_LEAVES.with_carry(absent=frozenset(), leaving=frozenset([D]))
A_LEAVES = CARRIED.without(A).with_version(members=(B, C, D))
A_LEAVES = A_LEAVES.with_carry(absent=frozenset(), leaving=frozenset([A]))
OTHER_TOTAL = offer_totals({A: list_snapshots(session=b"2" * 16), B: list_snapshots()})

ALLOWED = {
    "a new version": NEW,
    "a session of exactly the members": replace(NEW, session=MEMBERS),
    "exactly the minimum of devices": NEW.under(floor=4),
    "more fresh devices than the quorum": NEW.with_version(fresh=ALL_FRESH.fresh),
    "a version with a larger quorum": Proposal(ALL_FRESH),
    "a much higher number": NEW.with_version(number=9),
    "a member that is not fresh": NOT_FRESH,
    "a repeat with the current rows": REPEAT,
    "a repeat with the released rows": replace(REPEAT, view="released"),
    "a repeat with a kept copy": COPY,
    "a repeat of a corrected version": REPEAT.knowing(corrected={KEY}),
    "a repeat without a waived device": REPEAT.without(D).knowing(graph=build_graph(waived=[D])),
    "a repeat with other waivers in effect": REPEAT.knowing(graph=build_graph(waived=[E])),
    "a repeat by a study": REPEAT.under(noun="study"),
    "a repeat by a per-site task": REPEAT.under(policy=PER_SITE),
    "an entered version of another scope": repeat(FOREIGN.version),
    "a listed version of another scope": FOREIGN.knowing(
        graph=build_graph(versions=(FOREIGN.version,))
    ),
    "another scope's version with a smaller quorum": repeat(
        replace(ALL_FRESH, scope=OTHER_SCOPE, quorum=3)
    ).under(quorum=4),
    "an exact repeat of a legacy sum": repeat(LEGACY),
    "a legacy sum with a larger quorum": repeat(replace(LEGACY, quorum=4)),
    "an approved correction": CORRECTION,
    "only waived devices": WAIVED,
    "any rows under noise": NEW.under(is_exempt=True).knowing(comparison=Comparison()),
    "rows that the per-site policy passes": PER_SITE_ROWS,
    "rows that were released before": HELD_BACK.knowing(released_views={"current"}),
    "held-back rows with an approval": HELD_BACK.knowing(may_skip_local_rule=True),
    "subsets of fresh devices": SUBSETS,
    "the same subsets again": SUBSETS_AGAIN,
    "a carried device in a new version": CARRIED,
    "a carried device in a much newer version": CARRIED.with_version(number=9),
    "a carried device in a repeat": CARRIED_AGAIN,
    "a total that another member holds": CARRIED.with_carry(holder=B).knowing(offers=OTHER_TOTAL),
    "a newcomer to a total": CARRIED.with_role(E, Role.NEW).with_version(members=(*MEMBERS, E)),
    "another device that leaves": D_LEAVES,
    "leaving without a comparison": A_LEAVES.knowing(is_compared=False, highest=9),
}

REFUSED = {
    "agreed on another plan": [replace(NEW, digest=bytes(32))],
    "expects no input": [NEW.without(A)],
    "has too few devices": [NEW.under(floor=5), NEW.under(floor=5, is_exempt=True)],
    "exposed without a waiver": [
        REPEAT.with_role(D, Role.WAIVED),
        REPEAT.with_role(D, Role.WAIVED).knowing(graph=build_graph(waived=[E])),
    ],
    "form no version": [replace(NEW, version=None)],
    "session lacks a member": [replace(NEW, session=(A, B, C)), replace(NEW, session=(A, B, C, E))],
    "waiver is not in effect": [
        WAIVED.knowing(stage=Stage.WAIVING),
        WAIVED.knowing(stage=Stage.PROTECTED),
    ],
    "added to a version": [REPEAT.with_role(E, Role.UNCHANGED)],
    "removed from a version": [
        REPEAT.without(D),
        REPEAT.without(D).knowing(graph=build_graph(waived=[E])),
    ],
    "per-site study": [REPEAT.under(noun="study", policy=PER_SITE)],
    "too few devices have fresh rows": [
        NEW.with_version(fresh=bytes([0, 1])),
        NEW.with_version(quorum=4),
        repeat(FOREIGN.version).under(quorum=4),
        REPEAT.without(B).knowing(graph=build_graph(waived=[B])),
    ],
    "too small a quorum": [NEW.with_version(fresh=ALL_FRESH.fresh).under(quorum=4)],
    "name of another scope": [FOREIGN, NEW.with_version(scope=THIRD_SCOPE)],
    "from before the ledger": [
        repeat(LEGACY).under(quorum=4),
        repeat(LEGACY).without(D).knowing(graph=build_graph(waived=[D])),
    ],
    "another task would be divided": [
        repeat(replace(ALL_FRESH, scope=scope)).under(sums_subsets=True)
        for scope in (OTHER_SCOPE, THIRD_SCOPE)
    ],
    "subset could lack fresh rows": [NEW.under(sums_subsets=True), SUBSETS.with_version(quorum=3)],
    "cannot reproduce": [REPEAT.knowing(closed={KEY})],
    "older than this device's ledger": [NEW.knowing(highest=5), NEW.knowing(highest=6)],
    "no rows to correct": [NEW.with_role(A, Role.CORRECTION)],
    "rows are not fresh": [
        NEW.knowing(comparison=Comparison()),
        NEW.knowing(is_compared=False),
        replace(NEW, view="copy"),
        replace(NEW, view="released"),
    ],
    "rows hide nobody": [NEW.knowing(stage=Stage.WAIVING), NEW.knowing(stage=Stage.APPROVED)],
    "version is not new": [REPEAT.with_role(A, Role.NEW)],
    "corrected version would be divided": [
        SUBSETS_AGAIN.with_role(A, Role.CORRECTION),
        SUBSETS_AGAIN.knowing(corrected={ALL_FRESH.id}),
    ],
    "has not approved": [
        CORRECTION.knowing(may_correct=False),
        CORRECTION.knowing(stage=Stage.WAIVED),
    ],
    "rows that hide other devices": [
        CORRECTION.knowing(comparison=Comparison()),
        CORRECTION.knowing(is_compared=False),
        replace(CORRECTION, view="copy"),
    ],
    "differ from those in the version": [
        REPEAT.knowing(comparison=Comparison()),
        replace(REPEAT, view="copy"),
        replace(COPY, view="current"),
        replace(COPY, view="another copy"),
    ],
    "reveal a small edit": [
        HELD_BACK,
        HELD_BACK.knowing(comparison=Comparison()),
        replace(HELD_BACK, view="copy").knowing(may_skip_local_rule=True),
        replace(HELD_BACK, view="released").knowing(may_skip_local_rule=True),
        PER_SITE_ROWS.knowing(is_compared=False),
        replace(PER_SITE_ROWS, view="copy"),
        replace(PER_SITE_ROWS, view="released"),
        NOT_FRESH.knowing(has_local_rule=True),
    ],
    "no member holds the total": [
        CARRIED.with_carry(holder=D),
        CARRIED.knowing(offers={SCOPE: {}}),
    ],
    "holds another total": [
        CARRIED.knowing(offers=OTHER_TOTAL),
        CARRIED.knowing(offers=offer_totals({B: list_snapshots()})),
    ],
    "without being part of the plan": [D_LEAVES.with_carry(leaving=frozenset())],
    "not in both the total and the plan": [CARRIED.with_carry(absent=frozenset([D, E]))],
    "would also stay": [
        CARRIED.with_carry(leaving=frozenset([B])),
        D_LEAVES.with_carry(leaving=frozenset([D, E])),
    ],
    "too few devices mask": [CARRIED.with_carry(absent=frozenset([C, D]))],
    "other rows of a carried device": [
        CARRIED.with_version(fresh=ALL_FRESH.fresh),
        CARRIED.knowing(graph=build_graph(highest=5)),
        CARRIED.knowing(graph=build_graph(highest=6)),
        carry_d(REPEAT),
    ],
}


@pytest.mark.parametrize("name", ALLOWED)
def test_safe_proposal_is_allowed(name):
    ALLOWED[name].check()


@pytest.mark.parametrize("reason", REFUSED)
def test_unsafe_proposal_is_refused_for_its_reason(reason):
    for proposal in REFUSED[reason]:
        with pytest.raises(ReleaseRefused, match=reason):
            proposal.check()

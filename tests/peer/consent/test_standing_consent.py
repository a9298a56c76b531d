"""Standing consent covers exactly the requests within its limits, also through revisions, and only
while its signature holds.
"""

from dataclasses import replace

import msgspec
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from peer.consent import standing_consent
from peer.consent.standing_consent import StandingTerms, Subscription, derive_limits, find_excess
from peer.consent.standing_form import build_standing_form
from peer.expressions.task_definitions import parse_definitions
from peer.home.standing_grants import StandingGrant, Statement
from protocol.cards.task_drafts import draft_private_task, draft_task, replace_task
from protocol.cards.task_revisions import is_covered_by_consent
from protocol.cards.tasks import Column, Target, Thresholds
from protocol.membership.keys import key_from_seed
from protocol.studies.queries import StudyColumn
from protocol.studies.study_definition import StudyCard
from protocol.wire import WireError

ANALYST = b"a" * 32
STRANGER = b"s" * 32
NOW = 1000.0
NAMES = ("age", "sex", "hiv")
PROTECTION = {"immediate": 0, "per-site": 1, "batched": 2}
WIDE = StandingTerms(
    device=ANALYST.hex(),
    device_name="north",
    dataset="d",
    dataset_name="patients",
    columns=[*NAMES, "death", "stay"],
    until=2000.0,
)

policies = st.sampled_from(list(PROTECTION))
authors = st.sampled_from([ANALYST] * 5 + [STRANGER])
column_names = st.lists(st.sampled_from(NAMES), min_size=1, unique=True)
mappings = st.sampled_from([{}, {}, {}, {"age": "hiv"}, {"hiv": "NA"}])

TASK_OPTIONS = {
    "author": authors,
    "names": column_names,
    "model": st.sampled_from(["lda", "logistic", "boosted-classifier"]),
    "updates": st.none() | policies | policies,
    "min_rows": st.sampled_from([1, 20, 20, 50]),
    "epsilon": st.sampled_from([None, None, None, 1.0, 8.0]),
    "extra_target": st.sampled_from([False, False, False, True]),
}


@st.composite
def standing_terms(draw):
    withheld = draw(st.sampled_from([None, None, "hiv", "death", "stay"]))
    return msgspec.structs.replace(
        WIDE,
        columns=[name for name in WIDE.columns if name != withheld],
        until=draw(st.sampled_from([2000.0, 2000.0, 2000.0, NOW])),
        updates=draw(st.none() | policies | policies),
        trees=draw(st.booleans()),
        exact_answers=draw(st.booleans()),
        exact_times=draw(st.booleans()),
        epsilon=draw(st.sampled_from([None, 3.0])),
    )


def build_task(author, names, model, updates, min_rows, epsilon, extra_target):
    """Return a task with these options, or None if they exclude each other."""
    columns = tuple(Column(name, False) for name in names)
    options = {"author": author}
    if updates is not None:
        options |= {
            "privacy": "sums",
            "updates": updates,
            "thresholds": Thresholds(1 if epsilon else min_rows, 3),
        }
    try:
        task = draft_task(columns, Target("death", ("no", "yes")), model, **options)
        if extra_target:
            task = replace_task(task, extra_targets=(Target("stay", ("long", "short")),))
        return draft_private_task(task, epsilon) if epsilon else task
    except WireError:
        return None


def is_within(terms, author, names, mapping, epsilon, policy):
    """Check the limits that tasks and studies share, independently of the code under test."""
    read = {mapping.get(name, name) for name in names} - {"NA"}
    if author != ANALYST or terms.until <= NOW or not read <= set(terms.columns):
        return False
    if epsilon is not None:
        return terms.epsilon is not None and epsilon <= terms.epsilon
    return None not in (policy, terms.updates) and PROTECTION[policy] >= PROTECTION[terms.updates]


def is_task_within(terms, task, mapping):
    targets = [task.target, *(task.extra_targets or ())]
    if not is_within(
        terms,
        task.author,
        [each.name for each in (*task.columns, *targets)],
        mapping,
        task.epsilon,
        task.updates,
    ):
        return False
    if task.epsilon is not None:
        return True
    has_allowed_model = terms.trees or not task.model.startswith("boosted")
    has_allowed_subsets = not task.extra_targets or terms.updates != "batched"
    return has_allowed_model and has_allowed_subsets and task.thresholds.min_rows >= 20


@pytest.mark.slow
@settings(
    max_examples=200, derandomize=True, deadline=None, suppress_health_check=list(HealthCheck)
)
@given(standing_terms(), st.fixed_dictionaries(TASK_OPTIONS), mappings, st.data())
def test_no_task_outside_the_grant_is_accepted_directly_or_through_revisions(
    terms, options, mapping, data
):
    accepted = None
    for _ in range(5):
        task = build_task(**options)
        if task is not None:
            is_covered = find_excess(terms, task, mapping, NOW) is None
            assert is_covered == is_task_within(terms, task, mapping)
            # A revision inherits the consent to its predecessor without a look at the standing
            # grant.
            is_inherited = accepted is not None and is_covered_by_consent(accepted, task)
            accepted = task if is_covered or is_inherited else None
            assert accepted is None or is_task_within(terms, accepted, mapping)
        changed = data.draw(st.sampled_from(list(TASK_OPTIONS)))
        options = options | {changed: data.draw(TASK_OPTIONS[changed])}


@settings(max_examples=150, derandomize=True, deadline=None)
@given(
    standing_terms(),
    authors,
    column_names,
    mappings,
    policies,
    st.sampled_from([None, None, 1.0, 8.0]),
    st.integers(4, 6),
    st.booleans(),
)
def test_no_study_outside_the_grant_is_accepted(
    terms, analyst, names, mapping, policy, epsilon, min_cell, has_option
):
    columns = tuple(StudyColumn(name, True, low=0.0, high=1.0) for name in names)
    card = StudyCard(
        bytes(32),
        analyst,
        bytes(16),
        "cohort",
        "",
        columns,
        min_cell,
        500,
        1,
        False,
        plan=b"title = 'Cohort'",
    )
    if epsilon is not None:
        card = replace(card, epsilon=epsilon, person="stay" if has_option else None)
    else:
        card = replace(
            card, updates=None if policy == "batched" else policy, has_exact_times=has_option
        )
    expected = is_within(
        terms, analyst, [*names, *filter(None, [card.person])], mapping, epsilon, policy
    )
    if epsilon is None:
        expected = (
            expected
            and terms.exact_answers
            and min_cell >= 5
            and (terms.exact_times or not has_option)
        )
    assert (find_excess(terms, card, mapping, NOW) is None) == expected


@pytest.mark.parametrize(
    ("model", "stores_statistics"), [("lda", None), ("lda", True), ("logistic", None)]
)
def test_open_task_is_covered_only_by_its_own_term(model, stores_statistics):
    task = build_task(ANALYST, NAMES, model, None, 20, None, False)
    task = replace_task(task, stores_statistics=stores_statistics)
    immediate = msgspec.structs.replace(WIDE, updates="immediate", trees=True, exact_answers=True)
    with_open_tasks = msgspec.structs.replace(WIDE, updates="immediate", open_tasks=True)
    assert find_excess(immediate, task, {}, NOW) is not None
    assert find_excess(with_open_tasks, task, {}, NOW) is None


@pytest.mark.parametrize("model", ["k-means", "min-max-scaling"])
def test_open_task_that_shows_single_rows_still_asks(model):
    columns = tuple(Column(name, False) for name in NAMES)
    task = draft_task(columns, Target("", ()), model, author=ANALYST)
    terms = msgspec.structs.replace(WIDE, updates="immediate", open_tasks=True)
    assert find_excess(terms, task, {}, NOW) is not None


def test_unlisted_column_is_covered_together_with_later_columns():
    task = build_task(ANALYST, ["age", "ozone"], "lda", "batched", 20, None, False)
    with_later_columns = msgspec.structs.replace(WIDE, later_columns=True)
    assert find_excess(WIDE, task, {}, NOW) is not None
    assert find_excess(with_later_columns, task, {}, NOW) is None


def test_grant_of_an_earlier_release_allows_no_open_task_or_later_column():
    stored = msgspec.to_builtins(WIDE)
    del stored["open_tasks"]
    del stored["later_columns"]
    terms = msgspec.convert(stored, StandingTerms)
    assert not terms.open_tasks
    assert not terms.later_columns


def test_k_means_is_covered_only_together_with_trees():
    columns = tuple(Column(name, False) for name in NAMES)
    task = draft_task(
        columns,
        Target("", ()),
        "k-means",
        author=ANALYST,
        privacy="sums",
        updates="batched",
        thresholds=Thresholds(20, 3),
    )
    assert (
        find_excess(WIDE, task, {}, NOW) == "it discloses cluster centres, which can be single rows"
    )
    terms = derive_limits(WIDE, task)
    assert terms.trees
    assert find_excess(terms, task, {}, NOW) is None


def test_private_task_with_definitions_suggests_no_consent_to_exact_answers():
    adults = parse_definitions([StudyColumn("age", True)], [], ["age >= 18"])
    task = replace_task(
        build_task(ANALYST, NAMES, "lda", "batched", 20, 1.0, False), definitions=adults
    )
    terms = derive_limits(WIDE, task)
    assert not terms.exact_answers
    assert find_excess(terms, task, {}, NOW) is not None


def test_model_that_is_not_listed_asks(monkeypatch):
    task = build_task(ANALYST, NAMES, "lda", "batched", 20, None, False)
    assert find_excess(WIDE, task, {}, NOW) is None
    monkeypatch.setattr(
        standing_consent, "COVERED_MODELS", standing_consent.COVERED_MODELS - {"lda"}
    )
    assert find_excess(WIDE, task, {}, NOW) == "it trains the model lda"


def test_altered_foreign_or_expired_grant_is_not_active():
    key = key_from_seed(b"k" * 32)
    grant = StandingGrant.sign(Statement(WIDE, build_standing_form(WIDE, "2027-01-01"), NOW), key)
    assert grant.get_state(key, NOW) == "active"
    assert grant.get_state(key, WIDE.until) == "ended"
    assert grant.get_state(key_from_seed(b"o" * 32), NOW) == "damaged"
    grant.text = grant.text.replace('"trees":false', '"trees":true')
    assert grant.get_state(key, NOW) == "damaged"


@pytest.mark.parametrize(
    ("subscription", "is_covered"),
    [
        (Subscription("mqtt://hub:1883", ("air/#",)), True),
        (Subscription("mqtt://hub:1883", ("air/#", "door/#")), False),
        (Subscription("mqtt://other:1883", ("air/#",)), False),
        (None, False),
    ],
)
def test_later_column_is_covered_only_under_the_granted_topics(subscription, is_covered):
    card = StudyCard(
        bytes(32), ANALYST, bytes(16), "air", "", (StudyColumn("ozone", True),), 5, 500, 1, False
    )
    for_columns = msgspec.structs.replace(WIDE, exact_answers=True)
    for_topics = msgspec.structs.replace(
        for_columns, topics=["air/#", "rain/#"], broker="mqtt://hub:1883"
    )
    assert (find_excess(for_topics, card, {}, NOW, subscription) is None) == is_covered
    assert "ozone" in find_excess(for_columns, card, {}, NOW, subscription)

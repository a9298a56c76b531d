"""Tests of the privacy defaults and warnings for a new task."""

import pytest
from msgspec.structs import replace

from peer.drafting.network_view import EarlierTask, Member, NetworkView
from peer.drafting.options import TaskOptions
from peer.drafting.planning import INVITES_ARE_OPEN, MasksRuledOut, plan_task
from peer.drafting.rules import apply_rules
from peer.drafting.task_request import NewColumn, NewTask

REQUEST = NewTask("risk", (NewColumn("age"),), "lda")

SECURE = ("ledger", "absent-devices", "stored-statistics")

MEMBERS = {
    "online": {"capabilities": (*SECURE, "per-site")},
    "offline": {"capabilities": (*SECURE, "per-site"), "is_online": False},
    "never met": {"is_online": False},
    "only batched": {"capabilities": SECURE},
    "not secure": {"version": "0.3.0", "lacks": ("secure aggregation",)},
}


def plan(
    *kinds, request=REQUEST, earlier=(), default_privacy=None, default_updates=None, **options
):
    members = tuple(
        Member(name, name, **MEMBERS[kind]) for name, kind in zip("BCDEFG", kinds, strict=False)
    )
    network = NetworkView("A", "A", members, earlier, default_privacy, default_updates)
    return plan_task(request, apply_rules(TaskOptions(**options)).options, network)


def test_default_waits_for_online_members_but_needs_only_a_quorum():
    planned = plan("online", "online", "online")
    request = planned.request
    assert (request.updates, request.expected, request.thresholds.min_peers) == (
        "batched",
        tuple("ABCD"),
        3,
    )
    assert planned.warnings == ()


def test_min_peers_replaces_the_expected_devices():
    request = plan("online", "online", "online", min_peers=4).request
    assert (request.expected, request.thresholds.min_peers) == (None, 4)


def test_offline_member_does_not_make_the_task_open():
    planned = plan("online", "offline")
    assert planned.request.privacy == "sums"
    assert "Offline now: C" in planned.warnings[0]


@pytest.mark.parametrize(
    ("n_members", "n_invited", "privacy"),
    [(0, 0, "open"), (0, 1, "open"), (1, 0, "open"), (0, 2, "sums"), (1, 1, "sums")],
)
def test_invited_devices_count_towards_the_masks(n_members, n_invited, privacy):
    members = (Member("B", "B", **MEMBERS["online"]),)[:n_members]
    network = NetworkView("A", "A", members, invited_devices=n_invited)
    planned = plan_task(REQUEST, TaskOptions(), network)
    assert planned.request.privacy == privacy
    assert (INVITES_ARE_OPEN in planned.warnings) == (privacy == "sums")


@pytest.mark.parametrize(
    "choice", [{"min_peers": 2}, {"request": replace(REQUEST, model="min-max-scaling")}]
)
def test_choice_that_rules_out_masks_is_refused_where_they_are_possible(choice):
    with pytest.raises(MasksRuledOut):
        plan("online", "offline", **choice)
    assert plan("online", **choice).request.privacy == "open"
    assert plan("online", "offline", privacy="open", **choice).request.privacy == "open"
    assert plan("online", "offline", default_privacy="open", **choice).request.privacy == "open"


def test_default_privacy_open_gives_an_open_card():
    assert plan("online", "online", default_privacy="open").request == replace(
        REQUEST, privacy="open", stores_statistics=True
    )
    assert (
        plan("online", "online", default_privacy="open", updates="immediate").request.privacy
        == "sums"
    )


def test_default_update_policy_applies_unless_an_option_needs_another():
    assert plan("online", "online", default_updates="per-site").request.updates == "per-site"
    assert (
        plan("online", "online", default_updates="per-site", updates="batched").request.updates
        == "batched"
    )
    assert (
        plan("online", "online", default_updates="per-site", epsilon=3.0).request.updates
        == "batched"
    )
    assert plan("online", default_updates="per-site").request.privacy == "open"


@pytest.mark.parametrize("option", ["updates", "default_updates"])
@pytest.mark.parametrize(
    ("member", "policy"),
    [
        ("only batched", "per-site"),
        ("not secure", "per-site"),
        ("not secure", "immediate"),
        ("not secure", "batched"),
    ],
)
def test_chosen_policy_leaves_out_a_member_that_lacks_it(option, member, policy):
    planned = plan("online", "online", member, **{option: policy})
    assert (planned.request.updates, planned.request.expected) == (policy, tuple("ABC"))
    assert (
        planned.warnings[-1]
        == "The software on D lacks a feature of this task. To take part, update Chinwag there."
    )


@pytest.mark.parametrize(("member", "is_named"), [("never met", False), ("not secure", True)])
def test_card_has_the_current_format_whoever_is_a_member(member, is_named):
    secure = plan("online", "online", member)
    assert (secure.request.updates, secure.request.wait_for_absent) == ("batched", 3 * 86_400)
    opened = plan("online", member, privacy="open")
    assert opened.request.stores_statistics
    for planned in (secure, opened):
        assert any("lacks a feature" in warning for warning in planned.warnings) == is_named


def test_minimum_version_names_outdated_devices_and_stays_private():
    planned = plan("not secure", "online", request=replace(REQUEST, min_version="0.3.10"))
    assert (planned.request.privacy, planned.request.expected) == ("sums", tuple("AC"))
    assert planned.warnings[0] == "These devices need Chinwag 0.3.10 or newer to take part: B."


def test_earlier_task_on_other_columns_causes_no_warning():
    assert plan(
        "online", "online", earlier=[EarlierTask("pilot", frozenset("ABD"), frozenset(["age"]))]
    ).warnings
    assert not plan(
        "online", "online", earlier=[EarlierTask("pilot", frozenset("ABD"), frozenset(["flow"]))]
    ).warnings


def test_author_is_warned_if_an_earlier_task_had_other_participants():
    pilot = EarlierTask("pilot", frozenset("ABC"))
    assert plan("online", "online", earlier=[pilot]).warnings == ()
    assert (
        plan("online", "online", "online", earlier=[pilot]).warnings[0].endswith("would expose: D.")
    )


@pytest.mark.parametrize(
    ("options", "kept"),
    [({}, ["sex: other"]), ({"propose": False}, []), ({"privacy": "open"}, ["sex: other"])],
)
def test_only_extensible_cards_keep_a_column_with_one_category(options, kept):
    single = NewColumn("sex: other", source="sex", texts=("female",), is_other=True)
    request = plan(
        "online", "online", request=replace(REQUEST, columns=(*REQUEST.columns, single)), **options
    ).request
    assert [column.name for column in request.columns] == ["age", *kept]

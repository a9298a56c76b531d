"""The short form of every kind of request is short, and its details are complete."""

import re
from dataclasses import replace

import msgspec
import pytest

from peer.client.responses import view_response
from peer.consent import approval_forms, short_forms
from peer.consent.custom_disclosures import derive_custom_record
from peer.consent.disclosures import TRUST_WARNING, VECTOR_WARNING
from peer.consent.standing_consent import StandingTerms
from peer.consent.standing_form import build_standing_form
from peer.consent.study_disclosures import derive_study_record
from peer.consent.task_disclosures import derive_task_record
from peer.consent.vertical_disclosures import derive_vertical_record
from peer.core.custom_models import training_run
from peer.core.release_rule.exposure_text import (
    PER_SITE_EXPOSURE,
    WAIVER_EXPOSURE,
    count_exposed_rows,
    count_smallest_group,
    describe_correction,
)
from peer.core.tasks.reporting import consent_text, summary
from peer.core.vertical import task_summary
from peer.core.vertical.stored_state import TableSettings, VerticalTask
from peer.expressions.task_definitions import parse_definitions
from peer.learning.embeddings import Embedding
from peer.tabular.series.forecast_proposal import build_columns
from peer.terminal.output import CommandOutput, GlobalOptions
from peer.terminal.short_form import format_columns, format_request
from protocol.cards.forecasts import Forecast
from protocol.cards.task_drafts import NO_TARGET, draft_private_task, draft_task, replace_task
from protocol.cards.task_record import UPDATE_POLICIES
from protocol.cards.task_requirements import LEDGER
from protocol.cards.tasks import Column, Target, Thresholds
from protocol.custom_models.task_builder import draft_custom_task
from protocol.custom_models.task_definition import AppSettings, SharedTensor
from protocol.model_registry import TABLE_KINDS
from protocol.studies.queries import StudyColumn
from protocol.studies.study_definition import StudyCard
from protocol.vertical import JoinRule, VerticalCard, VerticalParty

COLUMNS = ("age", "sex", "kappa", "lambda", "creatinine", "mgus")
LONG_ABOUT = "We would like to find out " + "a lot more and " * 30 + "the end."


def make_task(model="lda", updates=None, about="", names=COLUMNS):
    kind = TABLE_KINDS[model]
    columns = tuple(Column(name, False, is_category=kind.has_texts or None) for name in names)
    target = Target(
        "death" if kind.has_target else "", ("no", "yes") if kind.does == "classifies" else ()
    )
    privacy = (
        {"privacy": "sums", "updates": updates, "thresholds": Thresholds(1, 3), "needs": (LEDGER,)}
        if updates
        else {}
    )
    return draft_task(columns, target, model, name="mortality", about=about, **privacy)


def make_forecast(updates, about):
    privacy = (
        {"privacy": "sums", "updates": updates, "thresholds": Thresholds(1, 3)} if updates else {}
    )
    return draft_task(
        build_columns("time", "kwh"),
        NO_TARGET,
        "forecast",
        forecast=Forecast(3600, 24),
        about=about,
        **privacy,
    )


def describe_task(task):
    disclosures = [*derive_task_record(task).list_details(), consent_text.describe_withdrawal(task)]
    return summary.describe(bytes(32), task) | {"author_name": "north"}, disclosures


def describe_custom(settings, **fields):
    task = draft_custom_task("x-rays", [SharedTensor("weights", "F32", (10,))], settings, **fields)
    record = derive_custom_record(task)
    form = short_forms.build_custom_form(task, record, training_run.REMOVAL)
    return {"form": form.to_dict(), "author_name": "north"}, record.list_details()


def make_study(about, **terms):
    columns = tuple(StudyColumn(name, True, low=0.0, high=100.0) for name in COLUMNS)
    card = StudyCard(bytes(32), bytes(32), bytes(16), "cohort", about, columns, 5, 500, 1, False)
    card = replace(card, **terms)
    record = derive_study_record(card, "north")
    return short_forms.build_study_form(card, "north", record), record.list_details()


def describe_vertical(position, about, key="form"):
    parties = (VerticalParty(b"n" * 32, ("spend",), 1), VerticalParty(b"s" * 32, COLUMNS, 6))
    card = VerticalCard(
        bytes(16), "churn", about, "lda", "churned", 1, False, JoinRule("text", 0), 1000, parties
    )
    task = VerticalTask(
        card.encode(),
        position,
        TableSettings("customers.csv", "customer", columns=dict.fromkeys(COLUMNS, "number")),
    )
    task.report["request"] = {
        "digest": "",
        "rows": 40,
        "examples": ["c-001", "c-002", "c-003", "c-004", "c-005"],
    }
    description = task_summary.describe_task(task, ["north", "south"], {})
    return {"form": description[key]}, derive_vertical_record(
        card, position, "north"
    ).list_details()


def describe_change(**counts):
    change = (
        dict.fromkeys(("changed", "removed", "added", "reselected", "altered", "left_alone"), 0)
        | counts
    )
    return {
        "kind": "correction",
        "exposes": describe_correction(change),
        "rows": count_exposed_rows(change),
        "smallest_group": count_smallest_group(change),
    }


def list_approvals(about):
    """Return each kind of approval request in the format of `list_requests`."""
    task = msgspec.convert(
        describe_task(make_task("lda", "batched", about))[0]["form"], short_forms.ShortForm
    )
    study, _ = make_study(about)
    correction = describe_change(removed=3)
    widest_correction = describe_change(
        changed=2, removed=3, added=4, reselected=5, altered=6, left_alone=7
    )
    absence = "Members could derive the earlier statistics of east, absent for 30 days or more."
    waiver = {"kind": "waiver", "exposes": WAIVER_EXPOSURE, "per_site": PER_SITE_EXPOSURE}
    examples = {
        "correction": (correction, task),
        "correction in a study": (widest_correction, study),
        "waiver": (waiver, task),
        "waiver for another task": (waiver, None),
        "waiver with an absent device": (
            waiver | {"exposes": f"{WAIVER_EXPOSURE} {absence}"},
            study,
        ),
        "absent device": ({"kind": "lost-device", "exposes": absence}, task),
        "absent device with a correction": (
            {"kind": "lost-device", "exposes": f"{correction['exposes']} {absence}"},
            task,
        ),
    }
    requests = {}
    for kind, (fields, subject) in examples.items():
        approval = approval_forms.ApprovalRequest(devices=["south"], dataset="patients", **fields)
        name = subject.name if subject else "mortality"
        form = approval_forms.build_approval_form(name, approval, subject)
        requests[kind] = {"form": form.to_dict()}, [approval.exposes]
        if approval.per_site is not None:
            form = approval_forms.build_per_site_form(name, approval, subject)
            requests[f"{kind}, per-site answer"] = {"form": form.to_dict()}, [PER_SITE_EXPOSURE]
    return requests


def list_requests(about):
    """Return an example of each kind of request, as its description and the sentences that its
    details must contain.
    """
    requests = {
        f"task, {updates}": describe_task(make_task("lda", updates, about))
        for updates in UPDATE_POLICIES
    }
    requests |= {
        f"trees, {updates}": describe_task(make_task("boosted-classifier", updates, about))
        for updates in UPDATE_POLICIES
    }
    for model in ("logistic", "k-means", "min-max-scaling", "categories"):
        requests[f"open task, {model}"] = describe_task(make_task(model, about=about))
    storing = replace(make_task(about=about), stores_statistics=True, needs=("stored-statistics",))
    requests["open task, stored statistics"] = describe_task(storing)
    for updates in UPDATE_POLICIES:
        task = replace_task(make_task("lda", updates, about), wait_for_absent=60)
        requests[f"task with sleeping devices, {updates}"] = describe_task(task)
    for updates in (None, *UPDATE_POLICIES):
        requests[f"forecast, {updates}"] = describe_task(make_forecast(updates, about))
    adults = parse_definitions([StudyColumn("age", True)], [], ["age >= 18"])
    requests["k-means with a population"] = describe_task(
        replace_task(make_task("k-means", "per-site", about), definitions=adults)
    )
    per_site = make_task("lda", "per-site", about)
    requests["validated task"] = describe_task(replace_task(per_site, is_validated=True))
    requests["several targets"] = describe_task(
        replace_task(per_site, extra_targets=(Target("stay", ("long", "short")),))
    )
    requests["private task"] = describe_task(draft_private_task(make_task(about=about), 3.0))
    for protocol in ("synchronous", "gossip"):
        requests[f"custom model, {protocol}"] = describe_custom(
            {"about": about, "protocol": protocol}
        )
    requests["custom model, private"] = describe_custom(
        {"about": about, "clip_norm": 1.0, "noise_multiplier": 5.0}
    )
    requests["Flower app"] = describe_custom(
        {"about": about, "protocol": "app"}, privacy="open", app=AppSettings(seed=0, min_nodes=2)
    )
    open_metrics = AppSettings(seed=0, min_nodes=3, open_metrics=True)
    requests["Flower app with open metrics"] = describe_custom(
        {"about": about, "protocol": "app"}, privacy="sums", app=open_metrics
    )

    studies = {
        "study, batched": {},
        "study, per-site": {"updates": "per-site"},
        "study, per-site with exact times": {"updates": "per-site", "has_exact_times": True},
        "study, immediate": {"updates": "immediate"},
        "private study": {"epsilon": 2.0},
        "private study of persons": {"epsilon": 2.0, "person": "patient"},
    }
    for name, terms in studies.items():
        form, disclosures = make_study(about, **terms)
        requests[name] = {"form": form.to_dict()}, disclosures
    form, disclosures = make_study(about)
    question = short_forms.build_question_form(
        form, 3, "Mean of age by sex", "mean age by sex", form.columns
    )
    requests["question under review"] = {"form": question.to_dict()}, disclosures

    requests["vertical task, lead"] = describe_vertical(0, about)
    requests["vertical task, partner"] = describe_vertical(1, about)
    requests["request for scores"] = describe_vertical(1, about, "request_form")
    requests |= list_approvals(about)
    widest = StandingTerms(
        device="",
        device_name="north",
        dataset="",
        dataset_name="patients",
        columns=list(COLUMNS),
        until=0.0,
    )
    limits = {
        "standing consent": {},
        "standing consent for a feed": {
            "updates": "immediate",
            "trees": True,
            "topics": ["node/#"],
            "broker": "mqtt://hub:1883",
        },
        "standing consent between one owner's devices": {
            "updates": "immediate",
            "trees": True,
            "open_tasks": True,
            "later_columns": True,
        },
        "widest standing consent": {
            "updates": "per-site",
            "trees": True,
            "exact_answers": True,
            "exact_times": True,
            "epsilon": 3,
        },
        "private standing consent": {"updates": None, "epsilon": 3},
    }
    for name, changes in limits.items():
        form = build_standing_form(msgspec.structs.replace(widest, **changes), "2027-03-31", 10.0)
        requests[name] = (
            {"form": form.to_dict()},
            [sentence for sentence in form.details if "every waiver" in sentence],
        )
    form = build_standing_form(msgspec.structs.replace(widest, until=None), None)
    requests["standing consent without an end"] = (
        {"form": form.to_dict()},
        ["This consent has no end date. It lasts until you revoke it."],
    )
    return requests


REQUESTS = list_requests(LONG_ABOUT)


def render(description):
    """Render a form as the CLI does, in a network with more devices than a form names."""
    form = description["form"]
    if form["who"] == short_forms.describe_participants():
        members = ["east", "hill", "north", "south", "west"]
        form = form | {"who": short_forms.describe_participants(members)}
    author = description.get("author_name") or description.get("author", "")[:8]
    out = CommandOutput(GlobalOptions())
    return format_request(out, view_response(form), author=author, dataset="patients")


@pytest.fixture(autouse=True)
def small_terminal(monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")


def count_words(description):
    text = " ".join(" ".join(render(description)).split())
    return len(text.replace(format_columns(view_response(description["form"])), "").split())


@pytest.mark.parametrize("kind", REQUESTS)
def test_form_is_within_the_word_limit(kind):
    description, _ = REQUESTS[kind]
    assert count_words(description) <= short_forms.MAX_WORDS


@pytest.mark.parametrize("kind", REQUESTS)
def test_form_states_one_of_the_two_levels_and_who_may_join(kind):
    text = " ".join(" ".join(render(REQUESTS[kind][0])).split())
    if "private" in kind:
        assert re.search(r"total privacy loss epsilon \d|\d in total", text)
        assert TRUST_WARNING not in text
    else:
        assert TRUST_WARNING in text
    assert (
        "including those invited later" in text
        or "Only north, south. Nobody can join later" in text
    )


@pytest.mark.parametrize("kind", REQUESTS)
def test_details_state_every_disclosure(kind):
    description, disclosures = REQUESTS[kind]
    assert disclosures
    assert set(disclosures) <= set(description["form"]["details"])


@pytest.mark.parametrize("kind", REQUESTS)
def test_form_avoids_undefined_terms(kind):
    text = " ".join(" ".join(render(REQUESTS[kind][0])).lower().split())
    for term in ("masked", "member", "participant", "analyst", "differencing", "aggregate"):
        assert term not in text
    assert ("epsilon" in text) == ("lower is safer" in text)


@pytest.mark.parametrize("model", ["lda", "logistic", "boosted-classifier"])
def test_details_say_that_the_totals_of_groups_are_visible(model):
    description, _ = describe_task(replace_task(make_task(model, "batched"), wait_for_absent=60))
    assert (
        sum("groups of 8 or more" in sentence for sentence in description["form"]["details"]) == 1
    )


def test_private_custom_model_states_its_epsilon():
    form = REQUESTS["custom model, private"][0]["form"]
    [epsilon] = re.findall(r"epsilon [\d.]+", form["sends"])
    assert any(epsilon in sentence for sentence in form["details"])


def test_correction_names_the_change_the_columns_and_how_to_leave():
    text = " ".join(" ".join(render(REQUESTS["correction"][0])).split())
    assert "3 rows were removed." in text
    assert "death (the target), age, sex" in text
    assert "chinwag leave mortality" in text
    text = " ".join(" ".join(render(REQUESTS["correction in a study"][0])).split())
    assert "20 rows differ" in text
    assert "chinwag study leave cohort" in text


@pytest.mark.parametrize(
    ("kind", "second_exposure"),
    [
        ("correction in a study", "your unchanged rows"),
        ("waiver with an absent device", "an absent device's totals"),
        ("absent device with a correction", "your changed rows"),
    ],
)
def test_approval_with_two_exposures_states_both(kind, second_exposure):
    assert second_exposure in REQUESTS[kind][0]["form"]["risk"]


def test_forecast_names_both_columns_and_its_sums():
    form = REQUESTS["forecast, batched"][0]["form"]
    assert form["columns"] == ["time", "kwh"]
    assert "changes between its readings" in " ".join(form["details"])
    text = " ".join(" ".join(render(REQUESTS["forecast, batched"][0])).split())
    assert "Reads From patients: time, kwh, and any separate date or time-of-day column." in text
    assert "separate columns, both are read" in " ".join(form["details"])


def test_definitions_do_not_displace_the_warning_about_centres():
    assert (
        "A cluster centre can be one row."
        in REQUESTS["k-means with a population"][0]["form"]["risk"]
    )


def test_long_description_is_cut_and_kept_in_the_details():
    form = REQUESTS["task, batched"][0]["form"]
    assert form["about"].endswith("…")
    assert LONG_ABOUT in form["details"][0]


@pytest.mark.parametrize("updates", UPDATE_POLICIES)
def test_wide_table_fits_a_small_terminal_and_shows_its_target(updates):
    names = [f"measurement_{number}" for number in range(500)]
    description, _ = describe_task(make_task("boosted-classifier", updates, LONG_ABOUT, names))
    lines = render(description)
    assert len(lines) <= 20  # The question and a few notes follow.
    assert max(map(len, lines)) <= 80
    assert "From patients: death (the target), measurement_0 to" in "".join(lines)
    assert description["form"]["columns"] == names


def test_every_model_that_shows_values_names_them_as_its_risk():
    for model, kind in TABLE_KINDS.items():
        task = make_task(model, "batched" if kind.is_boosted else None)
        description, _ = describe_task(task)
        if description["leaving"]["shows"]:
            assert "in the task sees" in description["form"]["risk"]


@pytest.mark.parametrize("counts", [{"changed": 2}, {"altered_in_column": 2}, {"left_alone": 2}])
def test_approval_names_the_smallest_exposed_group(counts):
    approval = approval_forms.ApprovalRequest(devices=[], **describe_change(altered=78, **counts))
    assert " 2 rows" in approval_forms.build_approval_form("trial", approval).risk


def test_approval_says_that_it_covers_other_tasks():
    approval = approval_forms.ApprovalRequest(devices=[], **describe_change(changed=2))
    assert "other tasks" in approval_forms.build_approval_form("trial", approval).stop


@pytest.mark.parametrize(
    "terms",
    [{}, {"epsilon": 2.0, "person": "patient"}, {"updates": "per-site", "has_exact_times": True}],
)
def test_study_form_says_that_a_plan_is_no_limit(terms):
    form, _ = make_study(LONG_ABOUT, plan=b"title = 'Cohort'", **terms)
    assert "beyond its plan" in form.purpose
    assert count_words({"form": form.to_dict()}) <= short_forms.MAX_WORDS


def test_standing_form_names_the_encoder_instead_of_numbered_columns():
    vector = Embedding("image", "facebook/dinov2-small", "0123456789abcdef").name_columns(384)
    terms = StandingTerms(
        device="",
        device_name="north",
        dataset="",
        dataset_name="photos",
        columns=[*vector, "class"],
        until=None,
    )
    form = build_standing_form(terms, None)
    assert form.columns == ["pictures encoded by facebook/dinov2-small", "class"]
    assert VECTOR_WARNING in form.risk


@pytest.mark.parametrize("has_subsets", [False, True])
def test_form_says_that_subsets_may_have_fewer_devices_than_the_minimum(has_subsets):
    task = replace_task(make_task("lda", "batched"), thresholds=Thresholds(1, 5))
    if has_subsets:
        task = replace_task(task, extra_targets=(Target("stay", ("long", "short")),))
    caveats = " ".join(derive_task_record(task).caveats)
    assert ("as few as 3" in caveats) == has_subsets
    assert ("With only three devices" in caveats) == has_subsets


@pytest.mark.parametrize("model", ["rff-ridge-classifier", "qda", "logistic", "mlp-classifier"])
def test_form_warns_of_totals_that_give_away_rows(model):
    warning = derive_task_record(make_task(model, "batched")).find_warning()
    assert "rows" in warning
    assert "rows" not in derive_task_record(make_task("lda", "batched")).find_warning()


def test_form_of_a_gossiped_network_warns_of_whole_rows():
    assert "rows" in derive_task_record(make_task("mlp-classifier")).find_warning()


def test_both_forms_name_the_subtraction_of_an_open_task():
    assert "open tasks" in derive_task_record(make_task("lda", "batched")).find_warning()
    assert "secure task" in " ".join(derive_task_record(make_task("lda")).list_details())


def test_form_names_a_neural_network():
    form = summary.describe(bytes(32), make_task("mlp-classifier"))["form"]
    assert "with a neural network" in form["purpose"]


@pytest.mark.parametrize(("n_columns", "is_kept"), [(100, True), (130, False)])
def test_only_statistics_that_fit_the_store_are_said_to_outlast_an_absence(n_columns, is_kept):
    task = make_task(names=[f"x{number}" for number in range(n_columns)])
    task = replace_task(task, stores_statistics=True)
    assert ("removes no rows" in short_forms._describe_task_stop(task)) == is_kept

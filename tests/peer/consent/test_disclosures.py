"""Over the whole feature matrix, the details name everything that a card can send, and each form
states its level of protection.
"""

import re
from dataclasses import fields
from itertools import combinations

import pytest

from peer.consent.disclosures import TRUST_WARNING
from peer.consent.short_forms import MAX_WORDS
from peer.core.custom_models.training_run import CustomRun
from peer.core.tasks.owner_decision import OwnerDecision
from peer.core.tasks.reporting import summary
from peer.drafting.feature_matrix import list_modes
from peer.expressions.task_definitions import parse_definitions
from peer.privacy.device_level import compute_epsilon
from protocol.cards.task_drafts import draft_private_task, replace_task
from protocol.cards.task_record import UPDATE_POLICIES
from protocol.cards.tasks import Target, Task, UnsupportedTask
from protocol.custom_models.task_builder import draft_custom_task
from protocol.custom_models.task_definition import SharedTensor
from protocol.model_registry import TABLE_KINDS
from protocol.studies.queries import StudyColumn
from protocol.studies.study_definition import StudyCard
from protocol.wire import WireError
from tests.peer.consent.test_short_forms import LONG_ABOUT, count_words, make_study, make_task

pytestmark = pytest.mark.slow_file

OPTIONS = {
    # A card field: a value for it, and a pattern that the details must then match.
    "is_evaluated": (True, "held-out rows"),
    "is_validated": (True, "under this device's name"),
    "is_extensible": (True, "add their own classes"),
    "clusters": (2, "averages and errors differ"),
    "cluster_names": (("north", "south"), "the cluster that you choose"),
    "extra_targets": ((Target("stay", ("long", "short")),), "The targets are death, stay"),
    "optional_columns": (True, "share each column|a column that only"),
    "stores_statistics": (True, "store and forward"),
    "definitions": (
        parse_definitions([StudyColumn("age", True)], [], ["age >= 18"]),
        "only rows where age >= 18",
    ),
    "wait_for_absent": (60, "groups of 8 or more"),
}

PARTS = {
    # A part of a task's shared state: the phrases of which the details must contain one.
    "statistics": ("ums over its rows", "histograms of its rows"),
    "weights": ("weights trained on its rows", "gradient sums", "with random noise"),
    "drift": ("gradient sums",),
    "centres": ("in each cluster", "Weights trained on its rows", "this device's cluster"),
    "evaluation": ("held-out rows",),
}

OTHER_TASK_FIELDS = {
    # The matrix varies these.
    "model",
    "privacy",
    "updates",
    "epsilon",
    # These say what is read, by whom and when. They send nothing further.
    "name",
    "about",
    "columns",
    "target",
    "local_columns",
    "has_adaptive_clipping",  # Its sums are part of what `epsilon` covers.
    "alpha",
    "protocol",
    "encoding",
    "thresholds",
    "network",
    "author",
    "created",
    "ends",
    "settings",
    "needs",
    "expected",
    "amends",
    "min_version",
    "package",
    "prunes_clusters",
    "cluster",
    "forecast",
}

STUDY_OPTIONS = {
    "has_exact_times": (True, "each event time"),
    "epsilon": (2.0, "epsilon 2"),
    "person": ("patient", "one patient"),
    "updates": ("per-site", "this site's totals"),
    "max_sites": (100, "Up to 100 sites"),
    "checks_units": (True, "another unit"),
}

OTHER_STUDY_FIELDS = {
    "network",
    "analyst",
    "nonce",
    "name",
    "about",
    "columns",
    "min_cell",
    "questions",
    "colluders",
    "plan",
}


def list_plain_tasks(model):
    """Return a task of this model in each privacy mode and with each update policy that it
    supports.
    """
    modes = list_modes(model, "Plain")
    tasks = []
    if "O" in modes:
        tasks.append(make_task(model, None, LONG_ABOUT))
    if "S" in modes:
        tasks.extend(make_task(model, updates, LONG_ABOUT) for updates in UPDATE_POLICIES)
    if "D" in modes:
        tasks.append(draft_private_task(make_task(model, "batched", LONG_ABOUT), 3.0))
    return tasks


def list_tasks(model):
    """Yield each valid card of this model with up to two options, and the names of those
    options.
    """
    choices = [names for size in range(3) for names in combinations(OPTIONS, size)]
    for plain in list_plain_tasks(model):
        for names in choices:
            try:
                task = replace_task(plain, **{name: OPTIONS[name][0] for name in names})
            except WireError:
                continue
            yield task, names


def test_every_card_field_is_accounted_for():
    """A new field must be listed above, and must get a disclosure if it sends anything."""
    assert {field.name for field in fields(Task)} == OTHER_TASK_FIELDS | set(OPTIONS)
    assert {field.name for field in fields(StudyCard)} == OTHER_STUDY_FIELDS | set(STUDY_OPTIONS)


@pytest.mark.parametrize("model", TABLE_KINDS)
def test_task_details_name_everything_that_is_sent(model):
    tasks = list(list_tasks(model))
    assert tasks
    for task, names in tasks:
        description = summary.describe(bytes(32), task) | {"author_name": "north"}
        form = description["form"]
        details = " ".join(form["details"])
        case = (task.privacy, task.updates, task.epsilon, names)
        for part in task.parts:
            assert any(phrase in details for phrase in PARTS[part]), (part, case)
        for name in names:
            has_nothing_to_add = (
                name == "is_extensible" and not task.is_classification and not task.extra_targets
            )
            assert (
                re.search(OPTIONS[name][1], details)
                or has_nothing_to_add
                or (name == "wait_for_absent" and task.is_validated)
            ), (
                name,
                case,
            )
        assert ("test scores" in form["sends"]) == bool(task.is_evaluated), case
        if task.epsilon is None:
            assert TRUST_WARNING in form["risk"], case
            assert TRUST_WARNING in form["details"], case
        else:
            assert "total privacy loss epsilon 3;" in form["sends"], case
        assert count_words(description) <= MAX_WORDS, case


@pytest.mark.parametrize(
    "names",
    [names for size in range(4) for names in combinations(STUDY_OPTIONS, size)],
    ids=" ".join,
)
def test_study_details_name_everything_that_is_sent(names):
    is_private = "epsilon" in names
    terms = {name: STUDY_OPTIONS[name][0] for name in names}
    excluded = {"has_exact_times", "updates", "checks_units"} if is_private else {"person"}
    if excluded & set(names):
        with pytest.raises(WireError):
            make_study(LONG_ABOUT, **terms)
        return
    form, _ = make_study(LONG_ABOUT, **terms)
    for name in names:
        assert STUDY_OPTIONS[name][1] in " ".join(form.details)
    assert (TRUST_WARNING in form.risk) != is_private
    assert ("total privacy loss epsilon 2;" in form.sends) == is_private
    assert count_words({"form": form.to_dict()}) <= MAX_WORDS


def test_k_means_form_says_that_a_centre_can_be_one_row():
    for task in list_plain_tasks("k-means"):
        assert (
            "A cluster centre can be one row." in summary.describe(bytes(32), task)["form"]["risk"]
        )


def add_custom_run(runs, name, releases, **settings):
    settings |= {"clip_norm": 1.0, "noise_multiplier": 4.0}
    task = draft_custom_task(name, [SharedTensor("weights", "F32", (10,))], settings)
    header = UnsupportedTask(
        task.name, task.about, task.model, task.network, task.author, task.created, None, ()
    )
    run = CustomRun(bytes(32), b"", OwnerDecision.ACCEPTED, header, task, runs, releases=releases)
    runs.append(run)
    return run


def test_epsilon_of_an_extended_custom_model_includes_its_earlier_rounds():
    runs = []
    first = add_custom_run(runs, "sensor", 6, rounds=6)
    add_custom_run(runs, "another", 9, rounds=9)
    second = add_custom_run(runs, "sensor", 1, rounds=2, earlier_rounds=6)
    assert first.status()["custom"].epsilon == pytest.approx(3.78, abs=0.01)
    assert second.status()["custom"].epsilon == pytest.approx(compute_epsilon(first.definition, 7))
    assert "total privacy loss epsilon 4.45;" in second.describe()["form"]["sends"]
    first.releases = 0  # This device joined only for the extension.
    assert second.describe()["custom"]["total_epsilon"] == 2.07

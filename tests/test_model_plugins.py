"""Model families of other packages: discovery, missing packages and faults."""

import subprocess
import sys
from dataclasses import replace

import msgspec
import numpy as np
import pytest

from peer.cli.tasks.parameter_types import ModelParam
from peer.client.task_lookup import load_saved_task
from peer.core.persisted_records import KeepTask, Saved
from peer.core.tasks.reporting.class_coverage import describe_classes
from peer.core.tasks.table import open_usable_task
from peer.doctor.checks import check_model_packages
from peer.learning import model_plugins
from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.learning.export.formats import load, serialize_model
from peer.learning.local_statistics import compute_statistics
from peer.learning.models import fit, kind_of
from peer.local_api.api_client import check_task_supported
from peer.status.task_records import Served
from peer.text.errors import ControlError
from protocol.backward_compat import LATER_CARDS, is_offence
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target, Task, Thresholds, UnsupportedTask, open_task
from protocol.messages import TaskCard
from protocol.model_registry import KINDS
from protocol.signed_envelopes import card_id
from protocol.wire import OutOfBounds
from tests.model_packages import install_documented_package, install_package
from tests.peer.core.test_forward_compat import MixedVersionPeer
from tests.peer.core.test_forward_compat import task as sign_changed_task
from tests.soak.statements.kinds import SECOND_TARGET, make_kind
from tests.soak.statements.network import Network

MODEL = "nearest-centroid"
PACKAGE = "chinwag-centroid"
DECLARATION = "from protocol.model_registry import ModelKind\nFAMILY = ModelKind"


def forget_plugins():
    model_plugins._read_entry_points.cache_clear()
    model_plugins._loaded.clear()
    model_plugins._problems.clear()
    for module in ("chinwag_centroid", "other"):
        sys.modules.pop(module, None)


@pytest.fixture
def site(tmp_path, monkeypatch):
    """Return an empty folder on the import path."""
    monkeypatch.syspath_prepend(tmp_path)
    forget_plugins()
    yield tmp_path
    forget_plugins()


def sign_task(**changes):
    return sign_changed_task(target={"name": "y", "classes": ["no", "yes"]}, **changes)


def break_hook(hook):
    return f"\nNearestCentroid.{hook} = lambda *arguments: 1 / 0\n"


def draft(**options):
    columns = (Column("a", False), Column("b", False))
    return draft_task(columns, Target("y", ("no", "yes")), MODEL, **options)


def train(**options):
    task = draft(**options)
    y = np.arange(40) % 2
    rows = Rows(np.random.default_rng(1).normal(size=(40, 2)) + 3 * y[:, None], y)
    return fit(task, compute_statistics(task, rows)), rows


def offer(card):
    """Send a card to a peer, check that it is forwarded, and return the peer's entry for it."""
    peer = MixedVersionPeer()
    peer.meets(1, "ada", LATER_CARDS)
    peer.meets(2, "bob", LATER_CARDS)
    peer.brings(1, TaskCard(card))
    assert card in peer.list_sent_cards(2)
    [entry] = [task for task in peer.node._table.list_all() if task.card == card]
    return entry


def test_card_names_the_package_of_its_model(site):
    install_documented_package(site)
    assert draft().package == PACKAGE
    assert replace(draft(), model="lda").package is None
    card = sign_task(model=MODEL, package=PACKAGE)
    assert isinstance(open_usable_task(card)[1], Task)
    assert not is_offence("task", card)
    assert ModelParam().convert(MODEL, None, None) == MODEL


def test_documented_family_finds_the_centroids_in_a_secure_task(site):
    install_documented_package(site)
    model, rows = train(privacy="sums", updates="batched", thresholds=Thresholds(1, 3))
    centroids = [rows.X[rows.y == label].mean(axis=0) for label in (0, 1)]
    np.testing.assert_allclose(model.coef, centroids)


def test_offline_command_names_the_missing_package(site, monkeypatch):
    card = sign_task(name="risk", model=MODEL, package=PACKAGE)
    saved = Saved()
    saved.tasks[card_id(card)] = KeepTask(card_id(card), card, "accepted")
    monkeypatch.setattr("peer.home.config.load_config", lambda home: None)
    monkeypatch.setattr("peer.home.store.read_saved", lambda home: saved)
    with pytest.raises(ControlError, match=f"the package '{PACKAGE}'"):
        load_saved_task(site, "risk")


def test_peer_without_the_package_is_told_its_name_and_imports_nothing(site):
    (site / "other.py").write_text("raise AssertionError('imported')")
    entry = offer(sign_task(model="other", package="other"))
    description = entry.describe()
    assert "the package 'other', which is missing" in description["obstacle"]
    assert entry.status()["why"] == description["obstacle"]
    with pytest.raises(ControlError) as refusal:
        check_task_supported(description)
    assert refusal.value.next.startswith("ask the task's author")
    assert model_plugins.list_plugin_problems() == []


@pytest.mark.parametrize(
    "changes",
    [{"model": MODEL, "package": "other"}, {"model": MODEL}, {"model": "lda", "package": PACKAGE}],
)
def test_model_of_the_same_name_from_another_source_is_not_run(site, changes):
    install_documented_package(site)
    assert isinstance(open_task(sign_task(**changes))[1], UnsupportedTask)


@pytest.mark.parametrize("package", ["-r x", "a; b", "https://x/y.whl", "<b>", "a\n", "Ünï", "A"])
def test_package_name_cannot_carry_other_text(package):
    with pytest.raises(OutOfBounds):
        open_task(sign_task(model=MODEL, package=package))


@pytest.mark.parametrize(
    ("name", "code", "reason"),
    [
        ("broken", "import a_missing_module", "ModuleNotFoundError"),
        ("broken", "print('noise'); raise SystemExit(3)", "SystemExit"),
        ("broken", "FAMILY = 1", "is not a ModelKind"),
        ("broken", f"{DECLARATION}('forecasts', 't', 'other:X')", "`does` must be"),
        ("broken", f"{DECLARATION}('classifies', 't', 'builtins:object')", "subclass of Kind"),
        ("Broken_Name", "", "lowercase letters"),
        ("lda", "", "Chinwag itself uses that name"),
        ("custom", "", "Chinwag itself uses that name"),
    ],
)
def test_unusable_plugin_is_reported_and_stops_no_other(site, capsys, name, code, reason):
    install_documented_package(site)
    install_package(site, "other", {name: "other:FAMILY"}, code)
    assert list(model_plugins.load_plugins()) == [MODEL]
    [check] = check_model_packages()
    assert f"The model {name!r} of other is not available" in check.says
    assert reason in check.says
    assert KINDS["lda"].package is None
    assert capsys.readouterr().out == ""


def test_name_that_two_packages_declare_selects_neither(site):
    install_documented_package(site)
    install_package(site, "other", {MODEL: "chinwag_centroid:FAMILY"}, "")
    assert MODEL not in KINDS
    assert f"{PACKAGE} and other" in model_plugins.list_plugin_problems()[0]


def test_malformed_metadata_of_another_package_hides_no_model(site):
    install_documented_package(site)
    install_package(site, "other", {}, "")
    (site / "other-1.0.dist-info/entry_points.txt").write_text("[scripts]\nno equals sign\n")
    assert list(model_plugins.load_plugins()) == [MODEL]


@pytest.mark.parametrize("hook", ["shapes", "rules", "shows", "bounds"])
def test_plugin_that_fails_on_a_card_does_not_stop_the_core(site, hook):
    install_documented_package(site, break_hook(hook))
    entry = offer(sign_task(model=MODEL, package=PACKAGE))
    assert "failed on it (ZeroDivisionError" in entry.describe()["obstacle"]


@pytest.mark.parametrize("hook", ["add", "fit"])
def test_fault_in_training_names_the_package(site, hook):
    install_documented_package(site, break_hook(hook))
    with pytest.raises(DataError, match=f"The package {PACKAGE} failed"):
        train()


def test_fault_in_a_notice_becomes_the_notice(site):
    install_documented_package(site, break_hook("notice"))
    assert f"{PACKAGE} failed" in kind_of(draft()).notice(draft(), {})


HISTOGRAM_FAMILY = """
class NearestCentroid(Kind):
    def shapes(self, task):
        return {"counts": (len(task.target.classes), 2)}

    def add(self, task, found, z, y, weight):
        np.add.at(found["counts"], (y, (z[:, -1] > 0.0).astype(int)), weight)

    def fit(self, task, statistics, weights, about):
        counts = statistics["counts"].sum(axis=1)
        coef = np.zeros((len(counts), len(task.columns)))
        about = classes_about(task, counts > 0.0, about, "the most frequent class")
        return Linear(task, coef[0], about, counts > 0.0, coef, counts)
"""


@pytest.mark.parametrize("extra_targets", [(), SECOND_TARGET])
def test_family_without_class_counts_does_not_break_the_status(site, extra_targets):
    install_documented_package(site, HISTOGRAM_FAMILY)
    network = Network(make_kind(MODEL, "sums", updates="immediate", extra_targets=extra_targets), 0)
    network.run()
    device = network.devices[0]
    served = msgspec.convert(device.get_status(network.id)["served"], Served)
    assert served.origin == "joint"
    assert describe_classes(device.node.ledger.context.table, network.id, served, None) is None


def test_model_file_loads_with_the_package_and_names_it_otherwise(site, monkeypatch):
    install_documented_package(site)
    model, rows = train()
    path = site / "model.safetensors"
    path.write_bytes(serialize_model(model, "safetensors", model.describe()))
    forget_plugins()
    assert (load(path).predict(rows.X) == model.predict(rows.X)).all()
    monkeypatch.undo()
    forget_plugins()
    with pytest.raises(DataError, match=f"the package '{PACKAGE}', which is missing"):
        load(path)


def test_only_an_unknown_name_starts_the_search():
    code = (
        "import sys, peer.cli.status, peer.cli.tasks.new\n"
        "from protocol.model_registry import KINDS\n"
        "for name in ('lda', 'custom', 'unknown'):\n"
        "    KINDS.get(name)\n"
        "    print('importlib.metadata' in sys.modules)\n"
    )
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert result.stdout.split() == ["False", "False", "True"], result.stderr

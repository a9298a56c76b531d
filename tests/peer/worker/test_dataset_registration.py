"""Tests that a dataset keeps its identity, budget and mapping when its file changes."""

import shutil
import zipfile

import pytest

from peer.analytics.queries.query_builder import build_card
from peer.analytics.queries.request_schemas import StudyOptions
from peer.cli import main
from peer.core.studies.jobs import ReadStudyRows, RegisterStudyFile, StudyFile
from peer.home.config import Home, load_config
from peer.home.datasets import DatasetRegistry
from peer.learning.errors import DataError
from peer.tabular.io.file_validation import source_id
from peer.worker import dataset_registration, studies
from peer.worker.dataset_registration import add_dataset, identify_budget, register_source
from protocol.studies.queries import StudyColumn

pytestmark = pytest.mark.slow_file


def make_text(first=0, count=200):
    return "age,ward\n" + "".join(f"{20 + k / 10},{k % 3}\n" for k in range(first, first + count))


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("CHINWAG_HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    assert main(["init"]) == 0
    return tmp_path / "home"


@pytest.fixture
def write(tmp_path):
    def write_file(name, text):
        (tmp_path / name).write_text(text)
        return str(tmp_path / name)

    return write_file


def test_new_dataset_takes_the_budget_id_of_earlier_releases(home, write):
    source = write("visits.csv", make_text())
    dataset = register_source(home, source)
    assert (dataset.name, dataset.id, dataset.budget) == (
        "visits",
        source_id(source),
        source_id(source),
    )


def test_renamed_archive_member_keeps_the_dataset(home, tmp_path):
    ids = set()
    for day in range(2):
        with zipfile.ZipFile(tmp_path / "export.zip", "w") as archive:
            archive.writestr(f"visits-{day}.csv", make_text(1000 * day, 200 + day))
        dataset = register_source(home, str(tmp_path / "export.zip"))
        ids.add((dataset.id, dataset.budget))
    assert len(ids) == 1


def test_members_of_one_archive_are_separate_datasets(home, tmp_path):
    with zipfile.ZipFile(tmp_path / "export.zip", "w") as archive:
        archive.writestr("east.csv", make_text())
        archive.writestr("west.csv", make_text(1000))
    east, west = (
        register_source(home, f"{tmp_path}/export.zip#{name}.csv") for name in ("east", "west")
    )
    assert (east.name, west.name) == ("export-east", "export-west")
    assert east.budget != west.budget


def test_private_study_finds_its_copy_after_the_link_moves(home, tmp_path, write):
    options = StudyOptions(name="ages", epsilon=3.0, ranges={"age": (0.0, 100.0)})
    card = build_card(options, [StudyColumn("age", True)], bytes(32), bytes(32), bytes(16))
    link = tmp_path / "latest.csv"
    file = StudyFile(str(link), {})
    link.symlink_to(write("march.csv", make_text()))
    registration = RegisterStudyFile(card.encode(), b"study", file)
    origin = studies.run_study_job(registration, b"study", {}, str(home))[1].origin
    link.unlink()
    link.symlink_to(write("april.csv", make_text(1000, 300)))
    reading = ReadStudyRows(card.encode(), file)
    assert studies.run_study_job(reading, b"study", {}, str(home))[1].rows == 300
    assert [path.name for path in (home / "studies" / b"study".hex()).iterdir()] == [origin]


@pytest.mark.parametrize(
    ("first", "count", "is_shared"),
    [(0, 2000, True), (0, 3000, True), (500, 400, True), (5000, 2000, False)],
)
def test_file_that_repeats_rows_shares_the_budget(home, write, first, count, is_shared):
    original = register_source(home, write("march.csv", make_text(0, 2000)))
    result = add_dataset(
        home, write("april.csv", make_text(first, count)), None, replace=False, mapping={}
    )
    assert (DatasetRegistry(home).get("april").budget == original.budget) == is_shared
    assert (
        result.notes
        == ["april.csv repeats rows of the dataset march, so the two share one privacy budget."]
        * is_shared
    )


@pytest.mark.parametrize("count", [3, 50, 1000])
@pytest.mark.parametrize("is_extract_first", [False, True])
def test_small_extract_from_the_end_of_a_large_table_shares_its_budget(
    home, write, monkeypatch, count, is_extract_first
):
    monkeypatch.setattr(dataset_registration, "MAX_SKETCHED_CELLS", 1000)
    sources = [
        write("hospital.csv", make_text(0, 20_000)),
        write("ward.csv", make_text(20_000 - count, count)),
    ]
    first, second = reversed(sources) if is_extract_first else sources
    original = register_source(home, first)
    budget, notes = identify_budget(str(home), second, is_private=True)
    assert budget == original.budget
    assert "share one privacy budget" in notes[0]


def test_extract_is_recognized_after_the_table_was_overwritten_or_deleted(home, write, tmp_path):
    budget, _ = identify_budget(str(home), write("log.csv", make_text(0, 5000)), is_private=True)
    identify_budget(str(home), write("log.csv", make_text(5000, 5000)), is_private=True)
    (tmp_path / "log.csv").unlink()
    assert (
        identify_budget(str(home), write("archive.csv", make_text(100, 40)), is_private=True)[0]
        == budget
    )


def test_copy_is_recognized_from_the_sketch_of_an_earlier_release(home, write, tmp_path):
    budget, _ = identify_budget(str(home), write("march.csv", make_text(0, 2000)), is_private=True)
    shutil.rmtree(home / "row-hashes")
    (tmp_path / "march.csv").rename(tmp_path / "moved.csv")
    assert identify_budget(str(home), str(tmp_path / "moved.csv"), is_private=True)[0] == budget


@pytest.mark.parametrize("is_rewritten", [False, True])
def test_merged_file_joins_the_budgets_of_all_its_parts(home, write, is_rewritten):
    for name, first in (("first", 0), ("second", 300), ("other", 9000)):
        register_source(home, write(f"{name}.csv", make_text(first, 300)))
    if is_rewritten:
        register_source(home, write("both.csv", make_text(5000, 300)))
    _, notes = identify_budget(str(home), write("both.csv", make_text(0, 600)), is_private=True)
    budgets = {dataset.name: dataset.budget for dataset in DatasetRegistry(home).load()}
    assert budgets["first"] == budgets["second"] == budgets["both"] != budgets["other"]
    assert notes == [
        "both.csv and the datasets first, second repeat rows among them, so they all share one privacy budget."
    ]


def test_tables_of_few_categories_are_not_taken_for_copies(home, write):
    text = "a,b\n" + "".join(f"x{k % 5},y{k % 7}\n" for k in range(200))
    assert (
        register_source(home, write("east.csv", text)).budget
        != register_source(home, write("west.csv", text)).budget
    )


def test_replace_moves_the_default_and_the_studies_and_keeps_the_budget(home, write):
    march, april = write("march.csv", make_text()), write("april.csv", make_text(1000))
    assert main(["init", "--data", march]) == 0
    registry = DatasetRegistry(home)
    before = registry.get("march")
    assert main(["data", "add", "march", "--name", "visits", "--map", "ward:0=3"]) == 0
    assert main(["data", "add", april, "--name", "visits"]) != 0
    assert main(["data", "add", april, "--name", "visits", "--replace"]) == 0
    [after] = registry.list_current()
    assert (after.id, after.budget, after.source, after.mapping.recodes) == (
        before.id,
        before.budget,
        april,
        {"ward": {"0": "3"}},
    )
    assert load_config(Home(home)).rows.source == registry.follow(before.id, march) == april
    assert main(["data", "check", "visits"]) == 0


@pytest.mark.parametrize(
    ("text", "name", "replace", "mapping", "message"),
    [
        ("x,y\n1,2\n3,4\n", "march", True, {}, "lacks most columns"),
        (make_text(1000), "nothing", True, {}, "existing dataset"),
        (make_text(1000), "../up", False, {}, "cannot be the name"),
        (make_text(1000), None, False, {"age": "Alter"}, "no column 'Alter'"),
        ("", None, False, {}, "is empty"),
    ],
    ids=["other table", "unknown name", "bad name", "bad mapping", "empty file"],
)
def test_refused_addition_changes_nothing(home, write, text, name, replace, mapping, message):
    register_source(home, write("march.csv", make_text()))
    before = (home / "datasets.json").read_bytes()
    with pytest.raises(DataError, match=message):
        add_dataset(home, write("new.csv", text), name, replace=replace, mapping=mapping)
    assert (home / "datasets.json").read_bytes() == before

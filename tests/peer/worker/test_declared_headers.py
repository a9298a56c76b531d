"""Tests of the question whether a stored header option still fits a changed file."""

import shlex

import pytest

from chinwag import main
from peer.daemon.data_sources import DataSources
from peer.daemon.dataset_catalog import DatasetCatalog
from peer.home.config import Config, Home, PeerTable
from peer.home.datasets import DatasetRegistry
from peer.learning.errors import DataError
from peer.tabular.io.table import read_table
from peer.worker.dataset_registration import add_dataset, register_source
from peer.worker.remembered_headers import restore_header

TITLE = "Export,,\nBy the office,,\nDraft,,\n"
HEADER = "area,age,price\n"
NAMES = "area,age,price"


def format_rows(start, stop):
    return "".join(f"{40 + n}.5,{n % 9},{1000 + 7 * n}\n" for n in range(start, stop))


ROWS = format_rows(0, 70)


def count_rows(home, source):
    table = read_table(restore_header(home, source))
    return sum(len(block.columns[0]) for block in table.blocks())


def register(folder, option, text):
    path = folder / "houses.csv"
    path.write_text(text)
    source = f"{path}#header={option}"
    register_source(folder / "home", source)
    return folder / "home", path, source


@pytest.mark.parametrize(
    ("option", "before", "after"),
    [
        ("4", TITLE + HEADER, HEADER),
        ("4", TITLE + HEADER, TITLE + TITLE + HEADER),
        ("4", TITLE + HEADER, ""),
        ("1", HEADER, ""),
        (NAMES, "", "age,area,price\n"),
        (NAMES, "", "Alter,Wohnraum,Preis\n"),
        (NAMES, "first,second,third\n", "second,first,third\n"),
        ("none", "", HEADER),
    ],
)
def test_option_that_no_longer_fits_is_questioned(tmp_path, option, before, after):
    home, path, source = register(tmp_path, option, before + ROWS)
    path.write_text(after + ROWS)
    for read in (count_rows, register_source):
        with pytest.raises(DataError) as caught:
            read(home, source)
        assert "header" in caught.value.next.options
    path.write_text(before + ROWS)
    assert count_rows(home, source) == 70


@pytest.mark.parametrize(
    ("option", "before", "after"),
    [
        ("4", TITLE + HEADER, TITLE + "age,area,price\n"),
        ("4", TITLE + HEADER, TITLE + "area,years,price\n"),
        ("4", TITLE + HEADER, TITLE + "Wohnraum,Alter,Preis\n"),
        ("4", TITLE + HEADER, TITLE.replace("Draft", "Final") + HEADER),
        (NAMES, "", ""),
        (NAMES, "", "Area,Age,Price\n"),
        (NAMES, "first,second,sold in May\n", "first,second,sold in June\n"),
        (NAMES, "first,second,third\n", ""),
        (NAMES, "age,area,price\n", "age,area,price\n"),
        ("none", "", ""),
    ],
)
def test_newer_export_that_fits_is_read(tmp_path, option, before, after):
    home, path, source = register(tmp_path, option, before + ROWS)
    path.write_text(after + format_rows(100, 180))
    assert count_rows(home, source) == 80


@pytest.mark.parametrize(
    ("option", "start"),
    [
        ("4", TITLE + HEADER + format_rows(0, 1)),
        ("1", "2019,2020,2021\n" + format_rows(0, 1)),
        (NAMES, format_rows(0, 1)),
        (NAMES, "idle,off,closed\n" * 2),
        ("none", "idle,off,closed\n" * 2),
    ],
)
def test_appended_rows_are_never_questioned(tmp_path, option, start):
    home, path, source = register(tmp_path, option, start)
    for addition in [format_rows(n, n + 1) for n in range(5)] + [ROWS, "age,area,price\n", ROWS]:
        path.write_text(path.read_text() + addition)
        assert restore_header(home, source) == source


def test_new_file_of_a_folder_is_questioned_only_if_a_name_has_moved(tmp_path):
    folder = tmp_path / "days"
    folder.mkdir()
    (folder / "1.csv").write_text(ROWS)
    source = f"{folder}#header={NAMES}"
    register_source(tmp_path / "home", source)
    (folder / "2.csv").write_text("first,second,third\n" + format_rows(70, 80))
    assert count_rows(tmp_path / "home", source) == 80
    (folder / "3.csv").write_text("age,area,price\n" + format_rows(80, 90))
    with pytest.raises(DataError, match=r"3\.csv"):
        count_rows(tmp_path / "home", source)


def test_renaming_a_dataset_confirms_nothing(tmp_path):
    home, path, source = register(tmp_path, "4", TITLE + HEADER + ROWS)
    path.write_text(HEADER + ROWS)
    with pytest.raises(DataError):
        add_dataset(home, source, "flats", replace=False, mapping={})


@pytest.mark.parametrize(
    ("answer", "columns"),
    [([], ["age", "area", "price"]), (["--header", NAMES], ["area", "age", "price"])],
)
def test_advised_command_clears_or_confirms_the_option(tmp_path, answer, columns):
    home, path, source = register(tmp_path, NAMES, ROWS)
    assert main(["--home", str(home), "init", "--name", "ada"]) == 0
    path.write_text("age,area,price\n" + ROWS)
    with pytest.raises(DataError) as caught:
        count_rows(home, source)
    words = shlex.split(caught.value.next.partition("   ")[0])
    assert main(["--home", str(home), *words[1:], *answer]) == 0
    [dataset] = DatasetRegistry(home).list_current()
    assert dataset.columns == columns
    assert count_rows(home, dataset.source) == 70
    if not answer:
        with pytest.raises(DataError) as caught:
            count_rows(home, source)
        assert "--data" in caught.value.next


def test_removed_dataset_keeps_no_checksum_of_its_first_row(tmp_path, monkeypatch):
    home, _, source = register(tmp_path, NAMES, ROWS)
    dataset = DatasetRegistry(home).find(source)
    [checksum, *_] = dataset.headers[NAMES][-1]
    assert str(checksum) in (home / "datasets.json").read_text()
    monkeypatch.setattr(DatasetCatalog, "require_unused", lambda catalog, dataset: None)
    sources = DataSources(Home(home), Config(peer=PeerTable(name="ada")))
    DatasetCatalog(Home(home), sources, None, None, None).remove(dataset.name)
    assert str(checksum) not in (home / "datasets.json").read_text()


def test_removed_dataset_keeps_no_checksum_of_its_cells(tmp_path, monkeypatch):
    home = tmp_path / "home"
    path = tmp_path / "owners.csv"
    path.write_text("name,age\nMüller,41\nRoe,37\n", encoding="utf-8")
    register_source(home, str(path))
    dataset = DatasetRegistry(home).find(str(path))
    [checksum] = dataset.encoding.checksums
    assert str(checksum) in (home / "datasets.json").read_text()
    monkeypatch.setattr(DatasetCatalog, "require_unused", lambda catalog, dataset: None)
    sources = DataSources(Home(home), Config(peer=PeerTable(name="ada")))
    DatasetCatalog(Home(home), sources, None, None, None).remove(dataset.name)
    assert str(checksum) not in (home / "datasets.json").read_text()

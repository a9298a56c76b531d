"""`chinwag doctor` names the datasets that are only uploaded copies."""

from peer.doctor.datasets import check_datasets
from peer.home import datasets, uploads
from peer.home.datasets import Dataset, DatasetRegistry


def test_only_current_uploads_are_named(tmp_path):
    folder = tmp_path / uploads.FOLDER
    with DatasetRegistry(tmp_path).edit() as stored:
        stored += [
            Dataset(id="a", name="my meter", source=str(folder / "meter.csv"), budget="a"),
            Dataset(id="b", name="followed", source=str(tmp_path / "log.csv"), budget="b"),
            Dataset(id="c", name="old", source=str(folder / "x.csv"), budget="c", is_removed=True),
        ]
    [check] = check_datasets(tmp_path)
    assert check.name == "dataset my meter"
    assert check.is_ok
    assert check.next == "chinwag data add FILE --name 'my meter' --replace"
    assert check.next in check.says


def test_home_without_datasets_has_no_check(tmp_path):
    assert check_datasets(tmp_path / "missing") == []


def test_unreadable_registry_fails(tmp_path):
    (tmp_path / datasets.FILE).write_text("{")
    [check] = check_datasets(tmp_path)
    assert not check.is_ok

"""A table that names files gives their labels."""

from types import SimpleNamespace

import pytest

from peer.cli.tasks.media import TABLE_OPTIONS, _find_examples
from peer.feeds.media_sources import compute_stamp
from peer.learning.errors import DataError
from peer.media.label_tables import find_label_table, list_labelled_files
from tests.peer.feeds.media import NumberEncoder, create_table, write_files

LAYOUTS = {
    "metadata.csv": ("", "metadata.csv", "file_name,label\n07.jpg,owl\n08.jpg,wren\n"),
    "JSON lines": (
        "",
        "metadata.jsonl",
        '{"file_name": "07.jpg", "label": "owl"}\n{"file_name": "08.jpg", "label": "wren"}\n',
    ),
    "subfolder": ("train_images/", "train.csv", "image,label\n07.jpg,owl\n08.JPG,wren\n"),
    "no suffix": ("train/", "train.csv", "id,breed\n07,owl\n08,wren\n"),
    "Windows": ("a/b/", "birds.csv", "kind;path\nowl;C:\\a\\b\\07.jpg\nwren;b\\08.jpg\n"),
    "beside": ("images/", "meta/birds.csv", "file,label\n07.jpg,owl\n08.jpg,wren\n"),
}


def find_examples(source, **options):
    unset = dict.fromkeys(("text", "encoder", "model", *TABLE_OPTIONS))
    chosen = SimpleNamespace(**unset | {"target": (), "drop": ()} | options)
    notes = []
    settings = SimpleNamespace(extend_command=lambda *words: " ".join(words))
    out = SimpleNamespace(note=notes.append, settings=settings)
    return _find_examples(out, str(source), chosen), notes


@pytest.mark.parametrize(("folder", "name", "content"), LAYOUTS.values(), ids=LAYOUTS)
def test_usual_layouts_are_read(tmp_path, folder, name, content):
    write_files(tmp_path, {f"{folder}07.jpg": "1", f"{folder}08.jpg": "2", name: content})
    if folder.startswith("train"):
        submission = content.replace("wren", "owl")
        write_files(tmp_path, {"test/07.jpg": "3", "sample_submission.csv": submission})
    for source in {
        tmp_path / name,
        (tmp_path / name).parent if "/" not in name else tmp_path / name,
    }:
        examples, _ = find_examples(source)
        found = [(each.name, each.label) for each in examples.list_examples()]
        assert found == [(f"{folder}07.jpg", "owl"), (f"{folder}08.jpg", "wren")]


def test_missing_ambiguous_and_unlabelled_files_are_named(tmp_path):
    rows = "file,label\na.jpg,owl\ngone.jpg,owl\ntwice.jpg,owl\nb.jpg,\n"
    files = dict.fromkeys(["a.jpg", "b.jpg", "x/twice.jpg", "y/twice.jpg"], "1")
    write_files(tmp_path, files | {"birds.csv": rows})
    listing = list_labelled_files(str(tmp_path / "birds.csv"), "file", "label", "image")
    assert [example.name for example in listing.examples] == ["a.jpg"]
    assert len(listing.skipped) == 3


def test_picture_that_the_table_omits_is_named(tmp_path):
    files = dict.fromkeys(["a.jpg", "b.jpg", "new.jpg", "._a.jpg", "notes.txt", "test/c.jpg"], "1")
    write_files(tmp_path, files | {"metadata.csv": "file_name,label\na.jpg,owl\nb.jpg,wren\n"})
    listing = list_labelled_files(str(tmp_path / "metadata.csv"), "file_name", "label", "image")
    assert [example.name for example in listing.examples] == ["a.jpg", "b.jpg"]
    assert [str(each) for each in listing.skipped] == ["new.jpg is not named in metadata.csv"]


def test_names_of_absent_pictures_are_refused_instead_of_learned(tmp_path):
    write_files(tmp_path, {"birds.csv": "file,label\n0007.jpg,owl\n0008.jpg,wren\n"})
    examples, _ = find_examples(tmp_path / "birds.csv")
    with pytest.raises(DataError, match="0007"):
        examples.list_examples()


def test_table_in_a_folder_needs_no_header(tmp_path):
    names = [f"CA_{number:04}.jpg" for number in range(6)]
    rows = "".join(f"{name},{11 + index % 2}\n" for index, name in enumerate(names))
    write_files(tmp_path, {f"images/{name}": "1" for name in names} | {"labels.csv": rows})
    examples, _ = find_examples(tmp_path)
    assert [example.label for example in examples.list_examples()] == ["11", "12"] * 3


def test_subfolders_are_the_classes_unless_the_table_has_the_target(tmp_path):
    rows = "file,site\nowl/a.jpg,north\nwren/b.jpg,south\n"
    write_files(tmp_path, {"owl/a.jpg": "1", "wren/b.jpg": "2", "metadata.csv": rows})
    assert find_examples(tmp_path, target=("class",))[0].file_column is None
    assert find_examples(tmp_path, target=("site",))[0].file_column == "file"


def test_measurements_with_a_column_of_photos_stay_a_table(tmp_path):
    rows = "photo,weight,age,sick\na.jpg,3,4,no\nb.jpg,5,6,yes\n"
    write_files(tmp_path, {"a.jpg": "1", "b.jpg": "2", "pets.csv": rows})
    examples, [note] = find_examples(tmp_path / "pets.csv", target=("sick",))
    assert examples is None
    assert "--encoder" in note
    assert find_examples(tmp_path / "pets.csv", target=("sick",), drop=("photo",)) == (None, [])
    assert find_examples(tmp_path / "pets.csv", target=("sick",), encoder="x")[0].target == "sick"
    with pytest.raises(DataError, match="weight"):
        find_examples(tmp_path)


def test_ordinary_table_names_no_files(tmp_path):
    write_files(tmp_path, {"1.jpg": "1", "2.jpg": "2", "pumps.csv": "id,fault\n1,no\n2,yes\n"})
    assert find_label_table(str(tmp_path / "pumps.csv")) is None


def test_feed_follows_the_table_and_the_files(tmp_path):
    photos = tmp_path / "photos"
    write_files(photos, {"a.jpg": "1 2 3", "labels.csv": "file,class\na.jpg,owl\nb.jpg,wren\n"})
    _, settings, table = create_table(tmp_path, photos / "labels.csv", file_column="file")
    stamps = {table.update(NumberEncoder).state.stamp}
    for change in ({"b.jpg": "9 5 1"}, {"labels.csv": "file,class\na.jpg,auk\nb.jpg,wren\n\n"}):
        write_files(photos, change)
        assert compute_stamp(settings) not in stamps
        stamps.add(compute_stamp(settings))
    assert table.update(NumberEncoder).classes == {"auk": 1, "wren": 1}

"""Bursts, copies and subfolders stay on one side of the test split, which new files do not move."""

from dataclasses import replace

import numpy as np
import pytest

from peer.feeds.media_sources import choose_layout
from peer.media.groups import Fingerprint, Member, assign_groups, parse_time
from peer.worker.dataset_split import load_split
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target
from tests.peer.feeds.media import EMBEDDING, NumberEncoder, create_table, write_files

pytestmark = pytest.mark.slow_file

COLUMNS = tuple(Column(name, False) for name in EMBEDDING.name_columns(3))
TASK = draft_task(COLUMNS, Target("class", ("cat", "fox", "owl")), "lda", 0.0)


def count_groups(fingerprints, labels=None):
    """Group examples whose vectors are all unrelated."""
    vectors = 10_000 * np.eye(len(fingerprints), dtype=np.int16)
    labels = labels or ["fox"] * len(fingerprints)
    members = [
        Member(bytes([index]), labels[index], vectors[index], fingerprint, None)
        for index, fingerprint in enumerate(fingerprints)
    ]
    assign_groups(members)
    return len({member.group for member in members})


def test_burst_ends_at_a_pause_another_camera_or_another_label():
    assert count_groups([Fingerprint(time) for time in (100, 0, 50, 7200, 7201)]) == 2
    assert count_groups([Fingerprint(0, "north"), Fingerprint(1, "south")]) == 2
    assert count_groups([Fingerprint(0), Fingerprint(1)], ["fox", "cat"]) == 2
    assert count_groups([Fingerprint(), Fingerprint()]) == 2


def test_camera_that_never_pauses_makes_several_bursts():
    assert count_groups([Fingerprint(30.0 * index) for index in range(60)]) == 3


def test_time_of_an_export_makes_no_burst():
    assert count_groups([Fingerprint(0.0)] * 12) == 12


def test_copy_is_recognized_by_its_sketch_unless_the_picture_is_plain():
    gradient = np.arange(50, 194, dtype=np.uint8)
    sketches = [gradient, gradient + 3, gradient[::-1]]
    assert count_groups([Fingerprint(sketch=each.tobytes()) for each in sketches]) == 2
    assert count_groups([Fingerprint(sketch=bytes([level] * 144)) for level in (90, 93)]) == 2


@pytest.mark.parametrize(
    "text",
    [
        "2024:05:01 06:30:00",
        "20240501_063000.WAV",
        "PXL_20240501_063000123.jpg",
        "A__2024-05-01__06-30-00(1).JPG",
    ],
)
def test_time_is_read_from_exif_and_from_file_names(text):
    assert parse_time(text) == 1_714_545_000


@pytest.mark.parametrize("text", ["IMG_0007.jpg", "20241301_063000.jpg", "0000:00:00 00:00:00"])
def test_other_numbers_are_no_time(text):
    assert parse_time(text) is None


def write_bursts(folder, numbers, label=None):
    """Write three frames per burst. The first value of a frame is the number of its burst."""
    for number in numbers:
        kind = label or ("cat", "fox")[number % 2]
        angle = np.pi / 2 * number + 0.37 * number**2
        for frame in range(3):
            name = f"{kind}/visit{number // 4}/2024-01-{1 + number // 20:02}_{number % 20:02}000{frame}.jpg"
            values = [number, int(9000 * np.cos(angle)) + frame, int(9000 * np.sin(angle))]
            write_files(folder, {name: " ".join(map(str, values))})


@pytest.fixture
def split(tmp_path, monkeypatch):
    """Return a function that gives the numbers of the training bursts and of the test bursts."""
    monkeypatch.setattr("peer.media.groups.MAX_RELATIVE_DISTANCE", 0.0)
    feed, _, table = create_table(tmp_path, tmp_path / "photos", layout=2)

    def split(**options):
        table.update(NumberEncoder)
        settings = {"source": str(feed.table), "plans": str(tmp_path / "splits.json"), **options}
        result = load_split(TASK, settings)
        return [
            set((rows.X[:, 0] * 10_000).round().tolist()) for rows in (result.train, result.test)
        ]

    return split


def test_bursts_are_held_out_whole_and_new_files_move_none(tmp_path, split):
    write_bursts(tmp_path / "photos", range(10, 32))
    train, test = split()
    assert len(test) == 4
    assert not train & test
    write_bursts(tmp_path / "photos", [*range(10), *range(32, 50)])
    later_train, later_test = split()
    assert train <= later_train
    assert test <= later_test
    assert not later_train & later_test


def test_files_added_one_burst_at_a_time_move_none(tmp_path, split):
    train, test = set(), set()
    for number in range(8):
        write_bursts(tmp_path / "photos", [number])
        later_train, later_test = split()
        assert not train & later_test
        assert not test & later_train
        train, test = later_train, later_test


def test_only_burst_of_a_class_is_never_held_out(tmp_path, split):
    write_bursts(tmp_path / "photos", range(10))
    write_bursts(tmp_path / "photos", [10], "owl")
    assert 10 in split(holdout=0.9)[0]


def move_files(folder, pattern, label):
    for path in sorted(folder.glob(pattern)):
        target = folder.joinpath(label, *path.relative_to(folder).parts[1:])
        target.parent.mkdir(parents=True, exist_ok=True)
        path.rename(target)


@pytest.mark.parametrize(
    ("pattern", "label"),
    [
        pytest.param("fox/*/*.jpg", "cat", id="merged into the earlier class"),
        pytest.param("cat/*/*.jpg", "fox", id="merged into the later class"),
        pytest.param("cat/*/*.jpg", "owl", id="renamed"),
        pytest.param("cat/*/*01_000000.jpg", "fox", id="one file corrected"),
    ],
)
def test_new_labels_move_no_burst(tmp_path, split, pattern, label):
    write_bursts(tmp_path / "photos", range(40))
    train, test = split(holdout=0.95)
    move_files(tmp_path / "photos", pattern, label)
    assert split(holdout=0.95) == [train, test]
    # The next update no longer finds the former labels in the table.
    assert split(holdout=0.95) == [train, test]


def test_merged_burst_is_still_trained_on_after_the_first_is_deleted(tmp_path, split):
    write_bursts(tmp_path / "photos", range(40))
    train, _ = split(holdout=0.95)
    move_files(tmp_path / "photos", "fox/*/*.jpg", "cat")
    split(holdout=0.95)
    for path in (tmp_path / "photos").glob("cat/*/*01_00000?.jpg"):
        path.unlink()
    assert split(holdout=0.95)[0] >= train - {0}


@pytest.mark.parametrize(
    "content", [b"", b"a,b\r\n1", b"\xff\x00" * 100_000], ids=["empty", "cut off", "binary"]
)
def test_damaged_table_is_written_again(tmp_path, content):
    write_bursts(tmp_path / "photos", range(4))
    feed, _, table = create_table(tmp_path, tmp_path / "photos", layout=2)
    table.update(NumberEncoder)
    whole = feed.table.read_bytes()
    feed.table.write_bytes(content)
    table.update(NumberEncoder)
    assert feed.table.read_bytes() == whole


def test_split_by_folder_holds_out_a_visit_in_all_classes(tmp_path, split):
    write_bursts(tmp_path / "photos", range(20))
    _, test = split(split_by="folder")
    assert len(test) == 4
    assert len({number // 4 for number in test}) == 1


def test_file_between_two_groups_merges_neither():
    vectors = 10_000 * np.eye(3, dtype=np.int16)
    first = Member(b"a", "fox", vectors[0], Fingerprint(0), b"a")
    second = Member(b"b", "fox", vectors[1], Fingerprint(100), b"b")
    between = replace(first, key=b"c", fingerprint=Fingerprint(50), group=None)
    assign_groups([first, second, between])
    assert [first.group, second.group, between.group] == [b"a", b"b", b"a"]


def test_stored_feed_keeps_its_layout(tmp_path):
    feed, settings, _ = create_table(tmp_path, tmp_path / "photos")
    assert choose_layout(tmp_path, settings).layout == 2
    feed.save_settings(settings)
    assert choose_layout(tmp_path, settings) == settings

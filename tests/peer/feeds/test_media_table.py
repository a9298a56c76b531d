"""A table of vectors follows its folder, and only new content is encoded."""

import asyncio
import csv
import os

import pytest

from peer.feeds import encoder_process, media_feed
from peer.feeds.encoder_requests import Update
from peer.feeds.media_table import OutOfTimeError
from peer.learning.embeddings import Embedding, parse_embedding
from peer.learning.errors import DataError
from peer.media import limits
from peer.media.examples import detect_medium
from tests.peer.feeds.media import (
    EMBEDDING,
    NumberEncoder,
    create_table,
    serve_in_process,
    write_files,
)

FILES = {"owl/a.jpg": "1 2 3", "owl/2024/b.JPEG": "4 5 6", "wren/c.HeIc": "-10000 0 10000"}


@pytest.fixture
def photos(tmp_path):
    write_files(tmp_path / "photos", FILES)
    return tmp_path / "photos"


def read_rows(feed):
    with feed.table.open(newline="", encoding="utf-8") as file:
        return list(csv.reader(file))


def test_table_has_one_labelled_row_per_file(tmp_path, photos):
    feed, _, table = create_table(tmp_path, photos)
    table.update(NumberEncoder)
    header, *rows = read_rows(feed)
    assert parse_embedding(header[:-1]) == EMBEDDING
    assert sorted(rows) == [
        ["-1.0000", "0.0000", "1.0000", "wren"],
        ["0.0001", "0.0002", "0.0003", "owl"],
        ["0.0004", "0.0005", "0.0006", "owl"],
    ]


def test_only_new_content_is_encoded(tmp_path, photos):
    feed, _, table = create_table(tmp_path, photos)
    table.update(NumberEncoder)
    before = feed.table.read_bytes()
    write_files(photos, {"auk/new.png": "7 8 9"})
    (photos / "owl/a.jpg").rename(photos / "owl/renamed.jpg")
    assert table.update(NumberEncoder).n_encoded == 1
    assert feed.table.read_bytes() == before + b"0.0007,0.0008,0.0009,auk\r\n"

    (photos / "owl/renamed.jpg").rename(photos / "wren/a.jpg")
    (photos / "auk/new.png").unlink()
    update = table.update(lambda: pytest.fail("nothing is new"))
    assert update.classes == {"owl": 1, "wren": 2}
    assert table.find_examples([[7, 8, 9]]) == [None]
    assert table.find_examples([[1, 2, 3]])[0].name == "wren/a.jpg"


def test_interrupted_update_resumes(tmp_path, photos):
    def interrupt(done, total):
        if done == 2:
            raise KeyboardInterrupt

    feed, _, table = create_table(tmp_path, photos)
    with pytest.raises(KeyboardInterrupt):
        table.update(NumberEncoder, interrupt)
    assert not feed.table.exists()
    update = table.update(NumberEncoder)
    assert (update.n_encoded, update.state.rows) == (1, 3)


def test_files_that_move_during_an_update_get_their_own_vectors(tmp_path, photos):
    def swap_files():
        (photos / "owl/a.jpg").rename(photos / "owl/moved.jpg")
        (photos / "owl/2024/b.JPEG").rename(photos / "owl/a.jpg")
        write_files(photos, {"owl/2024/b.JPEG": "7 8 9"})
        return NumberEncoder()

    _, _, table = create_table(tmp_path, photos)
    assert table.update(swap_files).classes == {"wren": 1}
    table.update(NumberEncoder)
    found = table.find_examples([[1, 2, 3], [4, 5, 6], [7, 8, 9]])
    assert [each.name for each in found] == ["owl/moved.jpg", "owl/a.jpg", "owl/2024/b.JPEG"]


def test_updates_without_time_still_make_progress(tmp_path, photos):
    _, _, table = create_table(tmp_path, photos)
    encoder = NumberEncoder()
    for _ in range(5):
        with pytest.raises(OutOfTimeError):
            table.update(lambda: encoder, time_limit_s=-1.0)
    assert table.update(lambda: encoder, time_limit_s=-1.0).state.rows == encoder.n_encoded == 3


def test_update_without_time_keeps_its_whole_batch(tmp_path, photos):
    _, _, table = create_table(tmp_path, photos)
    table.update(NumberEncoder)
    write_files(photos, {f"owl/new-{k}.jpg": f"{k} 1 1" for k in range(6)})
    encoder = NumberEncoder()
    encoder.batch_size = 4
    while not encoder.n_encoded:
        with pytest.raises(OutOfTimeError):
            table.update(lambda: encoder, time_limit_s=-1.0)
    assert encoder.n_encoded == 4


def test_unusable_files_are_named_and_sidecars_ignored(tmp_path, photos, monkeypatch):
    monkeypatch.setitem(limits.MAX_FILE_BYTES, "image", 100)
    ignored = ["owl/a.xmp", "owl/a.txt", "owl/._a.jpg", ".cache/x.jpg", "owl/@eaDir/a.jpg"]
    write_files(photos, dict.fromkeys(ignored, "9 9 9"))
    unusable = {"owl/bad.jpg": "?", "owl/empty.png": "", "owl/huge.png": "1" * 101}
    write_files(photos, unusable | {"owl/call.wav": "8 8 8", "loose.jpg": "7 7 7"})
    write_files(photos, {"owl/a.NEF": "1 2 4"})
    if os.name == "posix":
        (photos / "owl/loop").symlink_to(photos)
    _, _, table = create_table(tmp_path, photos)
    for n_encoded in (4, 0):
        update = table.update(NumberEncoder)
        assert (update.state.rows, update.n_encoded) == (3, n_encoded)
        skipped = {each.name for each in update.skipped}
        assert skipped == {*unusable, "owl/call.wav", "loose.jpg", "owl/a.NEF"}
    assert detect_medium(photos) == "image"


def test_copies_make_one_row_and_never_a_test_example(tmp_path, photos):
    write_files(photos, {"owl/copy.jpg": "1 2 3", "wren/also.jpg": "4 5 6"})
    feed, _, table = create_table(tmp_path, photos)
    update = table.update(NumberEncoder)
    assert update.classes == {"owl": 1, "wren": 1}
    assert {each.name for each in update.skipped} == {"wren/also.jpg", "owl/2024/b.JPEG"}

    write_files(tmp_path / "test", {"owl/seen.jpg": "1 2 3", "owl/unseen.jpg": "3 2 1"})
    _, _, test = create_table(tmp_path, tmp_path / "test", training_feed=feed.folder.name)
    assert [each.name for each in test.update(NumberEncoder).skipped] == ["owl/seen.jpg"]


@pytest.mark.parametrize("other", ["Test/owl", "Testing/owl", "dev/owl", "eval/owl", "test"])
def test_folders_of_a_split_are_not_taken_for_classes(tmp_path, other):
    write_files(tmp_path / "all", {"train/owl/a.jpg": "1 2 3", f"{other}/b.jpg": "4 5 6"})
    with pytest.raises(DataError) as caught:
        create_table(tmp_path, tmp_path / "all")[2].update(NumberEncoder)
    assert str(tmp_path / "all/train") in caught.value.next


def test_class_may_have_the_name_of_a_split(tmp_path):
    write_files(tmp_path / "all", {"train/a.jpg": "1 2 3", "train/2024/b.jpg": "4 5 6"})
    assert create_table(tmp_path, tmp_path / "all")[2].update(NumberEncoder).classes == {"train": 2}


def test_texts_come_from_their_column(tmp_path):
    source = tmp_path / "tickets.csv"
    source.write_text('id,Message,topic\n1,1 2 3,"a, b"\n2,,c\n3,4 5 6,\n4,7 8 9,c\n')
    embedding = Embedding("text", "./mine", EMBEDDING.digest, "body (raw) by hand")
    feed, _, table = create_table(
        tmp_path, source, target="topic", text_column="message", embedding=embedding
    )
    update = table.update(NumberEncoder)
    assert (update.classes, len(update.skipped)) == ({"a, b": 1, "c": 1}, 2)
    assert parse_embedding(read_rows(feed)[0][:-1]) == embedding


def test_feed_follows_changes_and_outlasts_a_missing_folder(tmp_path, photos, monkeypatch):
    monkeypatch.setattr(media_feed, "POLL_S", 0.01)
    monkeypatch.setattr(media_feed, "MAX_SETTLING_S", 0.0)
    feed, settings, _ = create_table(tmp_path, photos)
    runner = media_feed.MediaFeed(feed, settings, "photos")

    async def wait_for(condition):
        for _ in range(3000):
            if condition():
                return
            await asyncio.sleep(0.01)
        pytest.fail(f"the feed stays at {runner.state}")

    async def follow():
        running = asyncio.create_task(runner.run())
        await wait_for(lambda: runner.state.rows == 3)
        away = photos.rename(tmp_path / "unmounted")
        await wait_for(lambda: runner.state.error)
        assert len(read_rows(feed)) == 4
        write_files(away, {"owl/new.jpg": "7 8 9"})
        away.rename(photos)
        await wait_for(lambda: runner.state.rows == 4 and runner.state.error is None)
        running.cancel()

    encoder = NumberEncoder()
    with serve_in_process(encoder):
        asyncio.run(follow())
    assert encoder.n_encoded == 4


@pytest.mark.slow
def test_child_process_answers_and_exits_when_idle(tmp_path, photos, monkeypatch):
    monkeypatch.setattr(encoder_process, "IDLE_S", 0.0)
    feed, settings, table = create_table(tmp_path, photos)
    table.update(NumberEncoder)
    (photos / "owl/a.jpg").unlink()

    async def ask():
        process = encoder_process.EncoderProcess(tmp_path)
        answer = await process.ask(Update(str(feed.folder), settings))
        await asyncio.wait_for(process._process.wait(), 30)
        return answer

    assert asyncio.run(ask()).state.rows == 2

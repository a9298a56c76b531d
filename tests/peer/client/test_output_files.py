"""The paths that count as training data, or are protected for another reason."""

import os
from contextlib import suppress

import msgspec
import pytest

from peer.cli import main
from peer.client.output_files import OutputRefused, OutputWriter
from peer.core.persisted_records import StoreValue
from peer.core.vertical.stored_state import OFFERS, LocalOffer, TableSettings
from peer.feeds.storage import MediaSettings, choose_folder
from peer.home.store import Store
from peer.learning.embeddings import Embedding
from peer.tabular.io.source_spec import Source


@pytest.fixture
def home(tmp_path):
    assert main(["--home", str(tmp_path / "home"), "init"]) == 0
    return tmp_path / "home"


@pytest.mark.parametrize("source", ["logs", "logs/*.csv", "l*/a*", "logs/a.csv", "notes", "*/*"])
@pytest.mark.parametrize(
    "name", ["logs/a.csv", "logs/b.json", "logs/.a.csv", "logs/old/a.csv", "notes/b.json", "a.csv"]
)
def test_new_file_is_included_exactly_if_the_reader_would_list_it(tmp_path, source, name):
    for existing in ("logs/jan.csv", "logs/old/dec.csv", "notes/jan.txt"):
        (tmp_path / existing).parent.mkdir()
        (tmp_path / existing).touch()
    parsed = Source.parse(tmp_path / source)
    is_predicted = parsed.includes(tmp_path / name)
    (tmp_path / name).touch()
    assert is_predicted == parsed.includes(tmp_path / name)


@pytest.mark.parametrize("name", ["home/config.toml", "home/identity/key.pem", "cat.jpg"])
def test_home_folder_and_pictures_are_not_replaced(home, tmp_path, name):
    (tmp_path / name).touch()
    with pytest.raises(OutputRefused):
        OutputWriter(home).check(tmp_path / name)


def test_examples_of_a_media_feed_are_protected_but_not_its_folder(home, tmp_path):
    (tmp_path / "texts" / "spam").mkdir(parents=True)
    feed = choose_folder(home, "media", "texts")
    feed.create_folder()
    embedding = Embedding("text", "encoder", "0" * 16)
    feed.save_settings(
        MediaSettings(
            source=str(tmp_path / "texts"), target="label", embedding=embedding, encoder_folder=""
        )
    )
    OutputWriter(home).check(tmp_path / "texts" / "predictions.csv")
    with pytest.raises(OutputRefused, match="training"):
        OutputWriter(home).check(tmp_path / "texts" / "spam" / "new.txt")


def test_offered_table_is_protected_even_in_place(home, tmp_path):
    path = tmp_path / "customers.csv"
    path.write_text("id,age\n" + "".join(f"{k},{20 + k % 7}\n" for k in range(30)))
    assert main(["--home", str(home), "data", "add", str(path)]) == 0
    writer = OutputWriter(home, is_in_place=True)
    writer.check(path)
    offer = msgspec.msgpack.encode(LocalOffer(b"", TableSettings(str(path), "id")))
    store = Store(home)
    store.commit([StoreValue(OFFERS, "ab" * 32, offer)])
    store.close()
    with pytest.raises(OutputRefused, match="training"):
        writer.check(path)


def test_damaged_settings_prevent_only_the_replacement_of_a_file(home, tmp_path):
    (home / "config.toml").write_text("[peer")
    files = {tmp_path / "out.csv": b"a\n"}
    OutputWriter(home).write(files)
    with pytest.raises(Exception, match=r"config\.toml"):
        OutputWriter(home).write(files)


@pytest.mark.skipif(os.name != "posix", reason="needs file modes")
@pytest.mark.parametrize("mode", [0o644, 0o640, 0o600])
@pytest.mark.parametrize("origin", ["rows.csv", "r*.csv#header=2"])
def test_new_file_is_as_private_as_its_origin(tmp_path, mode, origin):
    (tmp_path / "rows.csv").touch(mode)
    OutputWriter(tmp_path, origins=[f"{tmp_path}/{origin}"]).write({tmp_path / "out": b""})
    assert (tmp_path / "out").stat().st_mode & 0o044 == (
        tmp_path / "rows.csv"
    ).stat().st_mode & 0o044


def test_new_file_takes_its_owner_from_the_folder(tmp_path):
    with suppress(AttributeError, OSError):  # Only root can give the folder away.
        os.chown(tmp_path, 54321, 54321)
    OutputWriter(tmp_path).write({tmp_path / "out": b""}, is_private=True)
    assert (tmp_path / "out").stat().st_uid == tmp_path.stat().st_uid


@pytest.mark.parametrize("has_home", [True, False])
def test_unusable_default_home_is_ignored(home, tmp_path, monkeypatch, has_home):
    (home / "config.toml").write_text("[")
    monkeypatch.setenv("CHINWAG_HOME", str(home) if has_home else "~no-such-account/home")
    for content in (b"first", b"second"):
        OutputWriter().write({tmp_path / "model.npz": content})
    assert (tmp_path / "model.npz").read_bytes() == b"second"


def test_input_is_protected_under_a_spelling_with_another_inode(tmp_path):
    for name in ("Train.csv", "train.csv"):
        (tmp_path / name).write_text("x")
        os.utime(tmp_path / name, (1, 1))
    with pytest.raises(OutputRefused):
        OutputWriter(tmp_path, [tmp_path / "Train.csv"]).check(tmp_path / "train.csv")

"""The paths that count as training data, or are protected for another reason."""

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

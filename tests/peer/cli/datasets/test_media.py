"""An encoder is downloaded only with the owner's consent, and a missing extra is explained."""

from types import SimpleNamespace

import click
import pytest
from click.testing import CliRunner

from peer.cli.datasets.media import choose_encoder, obtain_task_encoder
from peer.cli.datasets.media_options import describe_unread_media
from peer.cli.tasks.media import _find_medium
from peer.learning.embeddings import Embedding
from peer.learning.errors import DataError
from peer.media import encoder_files
from peer.terminal.output import GlobalOptions, get_output
from peer.text.errors import ControlError
from tests.peer.feeds.media import write_files

DEFAULT = encoder_files.DEFAULT_ENCODERS["image"]


@pytest.fixture
def encoder(tmp_path):
    folder = tmp_path / "encoder"
    folder.mkdir()
    for name in encoder_files.list_required_files("image"):
        (folder / name).write_text(name)
    return folder


@pytest.fixture
def downloads(monkeypatch, encoder):
    """Replace the Hub by one that offers `encoder`, and return the names that are downloaded."""
    names = []

    def download(name, medium):
        names.append(name)
        return encoder

    monkeypatch.setattr(encoder_files, "PACKAGES", {})
    monkeypatch.setattr(encoder_files, "find_cached", lambda name, medium: None)
    monkeypatch.setattr(encoder_files, "plan_download", lambda name, medium: 88_000_000)
    monkeypatch.setattr(encoder_files, "download_encoder", download)
    return names


def run(home, step):
    """Run `step(out)` as a command without a terminal."""
    command = click.Command("step", callback=lambda: step(get_output()))
    return CliRunner().invoke(command, obj=GlobalOptions(), env={"CHINWAG_HOME": str(home)})


def describe(encoder, name):
    return Embedding("image", name, encoder_files.compute_digest(encoder, "image"))


@pytest.mark.parametrize("is_sure", [False, True])
def test_download_follows_name_size_and_consent(tmp_path, downloads, is_sure):
    result = run(tmp_path, lambda out: choose_encoder(out, None, "image", is_sure=is_sure))
    assert f"{DEFAULT} (88" in result.stderr
    assert downloads == [DEFAULT] * is_sure


def test_yes_does_not_cover_an_encoder_that_another_device_chose(tmp_path, downloads, encoder):
    embedding = describe(encoder, "someone/large")
    result = run(tmp_path, lambda out: obtain_task_encoder(out, embedding, None, is_sure=True))
    assert isinstance(result.exception, ControlError)
    assert downloads == []
    run(tmp_path, lambda out: obtain_task_encoder(out, embedding, "someone/large", is_sure=True))
    assert downloads == ["someone/large"]


@pytest.mark.parametrize("changed", encoder_files.list_required_files("image"))
def test_differing_encoder_is_refused(tmp_path, downloads, encoder, changed):
    embedding = describe(encoder, DEFAULT)

    def obtain(out):
        obtain_task_encoder(out, embedding, str(encoder), is_sure=True)

    assert run(tmp_path, obtain).exception is None
    (encoder / changed).write_text("changed")
    assert isinstance(run(tmp_path, obtain).exception, DataError)
    assert downloads == []


def test_pickled_weights_are_refused(encoder):
    (encoder / "model.safetensors").rename(encoder / "pytorch_model.bin")
    with pytest.raises(DataError, match="safetensors"):
        encoder_files.compute_digest(encoder, "image")


@pytest.mark.parametrize(
    "config",
    [
        '{"vision_config": {"_attn_implementation": "someone/kernel"}}',
        '{"attn_implementation": {"": "someone/kernel"}}',
        '{"transformers_weights": "other.bin"}',
    ],
)
def test_configuration_may_not_name_other_code_or_weights(encoder, config):
    (encoder / "config.json").write_text('{"attn_implementation": "eager"}')
    encoder_files.check_self_contained(encoder)
    (encoder / "config.json").write_text(config)
    with pytest.raises(ValueError, match="other code or weights"):
        encoder_files.check_self_contained(encoder)


def test_missing_extra_names_what_to_install(tmp_path, monkeypatch):
    monkeypatch.setattr(encoder_files, "PACKAGES", {"absent_module": "absent-package"})
    result = run(tmp_path, lambda out: choose_encoder(out, None, "image", is_sure=True))
    assert result.exception.next.endswith(" absent-package")


@pytest.mark.parametrize(("target", "medium"), [("fault", None), ("class", "image")])
def test_table_beside_subfolders_is_a_sidecar_unless_it_has_the_target(tmp_path, target, medium):
    write_files(tmp_path, {"owl/a.jpg": "1 2 3", "notes.csv": "temp,fault\n1,no\n2,yes\n"})
    unset = dict.fromkeys(("text", "encoder", "forecast", "define", "model"))
    chosen = SimpleNamespace(target=(target,), **unset)
    assert _find_medium(None, str(tmp_path), chosen) == medium


def test_folder_that_is_read_as_a_table_names_the_command_for_its_pictures(tmp_path):
    write_files(tmp_path, {"old/day1.txt": "1,2\n", "notes.csv": "temp,fault\n1,no\n"})
    assert describe_unread_media(str(tmp_path)) == []
    write_files(tmp_path, {"owl/a.jpg": "1 2 3"})
    [note] = describe_unread_media(str(tmp_path))
    assert "chinwag task new NAME --data" in note

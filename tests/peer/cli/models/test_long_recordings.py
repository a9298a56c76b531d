"""Tests of the windows of a long recording, and of the note that suggests them."""

import io

import click
import numpy as np
import pytest

soundfile = pytest.importorskip("soundfile")

from peer.cli.models.long_recordings import WindowLength, suggest_windows  # noqa: E402
from peer.media.limits import UnreadableError  # noqa: E402
from peer.media.sound_windows import read_windows  # noqa: E402

RATE = 1000


def record(path, seconds):
    path.parent.mkdir(parents=True, exist_ok=True)
    samples = np.linspace(-1, 1, round(seconds * RATE), dtype=np.float32)
    soundfile.write(path, np.column_stack([samples, -samples]), RATE, subtype="FLOAT")
    return samples


@pytest.mark.parametrize(("seconds", "starts"), [(6, [0, 3]), (7.5, [0, 3, 4.5]), (2, [0])])
def test_windows_cover_a_recording_and_keep_its_channels(tmp_path, seconds, starts):
    samples = record(tmp_path / "night.wav", seconds)
    windows = list(read_windows(tmp_path / "night.wav", 3.0))
    assert [window.start_s for window in windows] == starts
    for window in windows:
        channels, _ = soundfile.read(io.BytesIO(window.content), dtype="float32")
        expected = samples[round(window.start_s * RATE) :][: 3 * RATE]
        np.testing.assert_array_equal(channels, np.column_stack([expected, -expected]))


def test_file_that_is_no_sound_is_unreadable():
    with pytest.raises(UnreadableError):
        list(read_windows(b"not a sound", 3.0))


def test_windows_are_suggested_with_the_length_of_the_training_clips(tmp_path):
    record(tmp_path / "clips" / "owl" / "0.wav", 2)
    for seconds, is_suggested in ((5, False), (7, True)):
        record(tmp_path / "night.wav", seconds)
        note = suggest_windows(["night.wav"], [tmp_path / "night.wav"], tmp_path / "clips")
        assert note.endswith("--window 2s") if is_suggested else note is None


def test_window_length_needs_a_unit_and_a_size_that_the_encoder_hears_in_full():
    lengths = [WindowLength().convert(text, None, None) for text in ("3s", "1.5s", "500ms", "1m")]
    assert lengths == [3.0, 1.5, 0.5, 60.0]
    for text in ("3", "0s", "61s", "-1s", "nans"):
        with pytest.raises(click.BadParameter):
            WindowLength().convert(text, None, None)

"""Cutting a long recording into windows, of which only one is in memory at a time."""

from __future__ import annotations

import io
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import soundfile

from .limits import MAX_SAMPLES_PER_S, UnreadableError, open_example


@dataclass(frozen=True, slots=True)
class Window:
    """A part of a recording, as the bytes of a WAV file."""

    start_s: float
    content: bytes


@contextmanager
def open_sound(content: Path | bytes) -> Iterator[soundfile.SoundFile]:
    """Open a sound within the limits. Raises UnreadableError, also if reading it fails."""
    with open_example(content, "sound") as file:
        try:
            with soundfile.SoundFile(file) as sound:
                if sound.samplerate * sound.channels > MAX_SAMPLES_PER_S:
                    raise UnreadableError(f"has more than {MAX_SAMPLES_PER_S:,} samples per second")
                yield sound
        except soundfile.SoundFileError, OSError:
            raise UnreadableError("is not a readable WAV, FLAC, OGG or MP3 file") from None


def read_windows(content: Path | bytes, window_s: float) -> Iterator[Window]:
    """Yield the consecutive windows of a sound. Raises UnreadableError, also after some windows.

    The last window ends with the sound. It overlaps the one before, because a short remainder would
    not resemble the training clips.
    """
    with open_sound(content) as sound:
        yield from _cut_sound(sound, window_s)


def _cut_sound(sound: soundfile.SoundFile, window_s: float) -> Iterator[Window]:
    length = max(round(window_s * sound.samplerate), 1)
    end = 0
    previous = None
    # The header of an interrupted recording misstates its length, so read until nothing is left.
    while len(samples := sound.read(length, dtype="float32", always_2d=True)):
        end += len(samples)
        if previous is not None and len(samples) < length:
            samples = np.concatenate([previous[len(samples) :], samples])
        previous = samples
        output = io.BytesIO()
        soundfile.write(output, samples, sound.samplerate, format="WAV", subtype="FLOAT")
        yield Window((end - len(samples)) / sound.samplerate, output.getvalue())
    if previous is None:
        raise UnreadableError("contains no sound")


def measure_duration_s(content: Path | bytes) -> float | None:
    """Return the length of a sound according to its header, or None if it cannot be read."""
    try:
        with open_example(content, "sound") as file:
            return float(soundfile.info(file).duration)
    except UnreadableError, soundfile.SoundFileError, OSError:
        return None

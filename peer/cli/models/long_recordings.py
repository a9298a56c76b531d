"""The option --window of `chinwag predict`, and the note that suggests it."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from statistics import median
from typing import Any, Final

import click

from ...text.durations import parse_duration

MIN_WINDOW_S: Final = 0.1
MAX_WINDOW_S: Final = 60.0
"""The encoder pads a shorter sound, and hears only excerpts of a longer one."""

DEFAULT_CLIP_S: Final = 5.0
"""The length that is assumed for training clips that are not on this device."""

LONG_RECORDING_FACTOR: Final = 3.0
"""A recording of more than this many clip lengths dilutes an event that lasts for one."""

MAX_MEASURED_CLIPS: Final = 50


class WindowLength(click.ParamType):  # type: ignore[type-arg]  # generic only in click 8.4 and later
    """A click parameter type that converts a length such as 3s, 0.5s or 500ms to seconds."""

    name = "length"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        seconds = parse_duration(str(value))
        if seconds is not None and MIN_WINDOW_S <= seconds <= MAX_WINDOW_S:
            return seconds
        limits = f"{MIN_WINDOW_S:g}s to {MAX_WINDOW_S:g}s"
        self.fail(f"{value!r} is not a length from {limits}, such as 3s", param, ctx)


window_option = click.option(
    "--window",
    "window_s",
    type=WindowLength(),
    help="Cut each sound into windows of this length, such as 3s, and write one line per window "
    "with its start in seconds.",
)


def suggest_windows(
    names: Sequence[str], contents: Sequence[Path | bytes], training_folder: Path | None
) -> str | None:
    """Return a note if some recordings are much longer than the training clips."""
    from ...learning.errors import DataError
    from ...media.examples import walk_files
    from ...media.sound_windows import measure_duration_s

    clips: list[Path] = []
    if training_folder is not None:
        with suppress(DataError):
            clips += islice(walk_files(training_folder), MAX_MEASURED_CLIPS)
    clip_s = median(list(filter(None, map(measure_duration_s, clips))) or [DEFAULT_CLIP_S])
    long_names = [
        name
        for name, content in zip(names, contents, strict=True)
        if (measure_duration_s(content) or 0.0) > LONG_RECORDING_FACTOR * clip_s
    ]
    if not long_names:
        return None
    subject = f"{long_names[0]} is"
    if len(long_names) > 1:
        subject = f"{long_names[0]} and {len(long_names) - 1:,} more are"
    window_s = min(max(round(clip_s, 1), MIN_WINDOW_S), MAX_WINDOW_S)
    return (
        f"{subject} much longer than a clip of {clip_s:.1f} s, so a short event is averaged away. "
        f"For one line per window, add: --window {window_s:g}s"
    )

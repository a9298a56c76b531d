"""The checks that keep predictions and exports from overwriting rows that cannot be recovered."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from ...home.config import Home, NoPeerHere, load_config
from ...home.datasets import DatasetRegistry
from ...local_api.api_client import ControlError, Exit
from ...tabular.io.source_spec import Source
from ...worker.file_prediction import OTHER_OUTPUT_ADVICE, is_file_of


def reject_training_file(home: Path, target: str) -> None:
    """Raise ControlError if the output file holds this device's training or test rows."""
    if target == "-" or not Path(target).is_file():
        return
    sources: list[str | None] = [each.source for each in DatasetRegistry(home).list_current()]
    with suppress(NoPeerHere):  # An exported model needs no home folder.
        config = load_config(Home(home))
        sources.append(config.rows.source)
        for table in config.tasks.values():
            sources += [table.source, table.test]
    if any(is_file_of(target, Source.parse(source)) for source in sources if source):
        raise ControlError(
            f"{target} holds this device's training or test rows, so it was not overwritten.",
            OTHER_OUTPUT_ADVICE,
            Exit.USAGE,
        )


def reject_input_file(files: Iterable[str], target: str) -> None:
    """Raise ControlError if the output file is an input whose content it would not repeat."""
    if any(is_file_of(target, Source.parse(file)) for file in files):
        raise ControlError(
            f"{target} is also an input, so it was not overwritten.",
            OTHER_OUTPUT_ADVICE,
            Exit.USAGE,
        )

"""The folder with the tables and figures of an analysis plan."""

from __future__ import annotations

from pathlib import Path

from ..analytics.plans.plan_run import PlanRun
from ..home.atomic_files import make_folder
from ..reports.manuscript import render_item_files
from ..reports.study_report import POLICY
from .output_files import OutputWriter, has_signature


def save_items(writer: OutputWriter, run: PlanRun, folder: Path, *, is_rounded: bool) -> list[Path]:
    """Write the files of each item, and return their paths. Raises OSError."""
    items = [
        {folder / name: text.encode() for name, text in files.items()}
        for files in render_item_files(run, is_rounded=is_rounded)
    ]
    for page, *others in items:
        # An item's page shows that the files of the same name are Chinwag's too.
        writer.check_unnamed(page, *others, is_own=has_signature(page, POLICY))
    make_folder(folder)
    for files in items:
        writer.write(files)
    return [path for files in items for path in files]

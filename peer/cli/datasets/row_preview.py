"""Preview of three local rows as a task will interpret them, so that the owner can spot parsing
errors that validation missed.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final

from ...client.responses import unwrap_response
from ...terminal.output import align_columns
from ...text.formatting import group_numbered

if TYPE_CHECKING:
    from protocol.cards.tasks import Task

    from ...schemas.responses import Task as TaskSummary

PREVIEW_ROWS: Final = 3
"""Number of rows previewed: the first, middle and last. The last row reveals a totals line below
the table.
"""

MAX_COLUMNS_SHOWN: Final = 24
"""Maximum number of columns in the preview."""


def format_row_preview(
    task: Task,
    source: str,
    mapping: Mapping[str, str],
    on_progress: Callable[[float], None] | None = None,
) -> list[str]:
    """Format sample rows with one line per column. Raise DataError if the file does not fit the
    task.

    `on_progress` receives the fraction of the file that has been read.
    """
    from ...tabular.encoding.row_display import decode_row
    from ...tabular.loader import read_rows, read_rows_to_join

    if task.forecast is None:
        rows, _, _ = read_rows_to_join(task, source, mapping, on_progress)
    else:
        rows = read_rows(task, source, mapping, allow_missing=True, on_progress=on_progress)
    # Under noise, unusable values cause no error and the model is trained once, so the owner needs
    # these notes before deciding.
    notes = []
    if task.epsilon is not None:
        notes = list(rows.notes)
    if not len(rows):
        return [*notes, "The task can use none of your rows, so this device would add only noise."]
    indices = sorted({0, len(rows) // 2, len(rows) - 1})[:PREVIEW_ROWS]
    samples = [decode_row(task, rows, i) for i in indices]
    origins = list(dict.fromkeys(column.origin for column in task.columns))
    shown = origins
    if len(origins) > MAX_COLUMNS_SHOWN:
        # One column stands for each numbered series. The first pixel of a picture is mostly blank.
        shown = [group[len(group) // 3] for group in group_numbered(origins)][:MAX_COLUMNS_SHOWN]
    names = [*shown, *([task.target.name] if task.has_target else [])]
    lines = [[name, *(row[name] for row in samples)] for name in names]
    if len(origins) > MAX_COLUMNS_SHOWN:
        more = [f"  and {len(origins) - len(shown)} more columns"]
    else:
        more = []
    return [
        f"{len(indices)} rows, as the task sees them:",
        *(f"  {line}" for line in align_columns(lines)),
        *more,
        *notes,
    ]


def draft_from_card(card: TaskSummary) -> Task:
    """Build an unsigned `Task` from a task definition returned by the REST API."""
    import msgspec

    from protocol.cards.forecasts import Forecast
    from protocol.cards.task_definitions import TaskDefinitions
    from protocol.cards.task_drafts import draft_task
    from protocol.cards.tasks import Column, Settings, Target

    def lists_to_tuples(view: object) -> dict[str, Any]:
        return {
            name: tuple(value) if isinstance(value, list) else value
            for name, value in unwrap_response(view).items()
        }

    columns = tuple(Column(**lists_to_tuples(column)) for column in card.columns)
    fields: dict[str, Any] = _build_secagg_fields(card) | {
        "definitions": msgspec.convert(card.definitions, TaskDefinitions | None)
    }
    if card.extra_targets:
        # A file may lack any of the targets, so preview only the features.
        return draft_task(columns, Target("", ()), "standard-scaling", name=card.name, **fields)
    settings = Settings(**lists_to_tuples(card.settings)) if card.settings else None
    if card.forecast:
        return draft_task(
            columns,
            Target("", ()),
            card.model,
            name=card.name,
            forecast=Forecast(**unwrap_response(card.forecast)),
        )
    target = Target(card.target, tuple(card.classes), *(card.target_range or ()))
    return draft_task(
        columns,
        target,
        card.model,
        card.alpha,
        name=card.name,
        settings=settings,
        **fields,
    )


def _build_secagg_fields(card: TaskSummary) -> dict[str, Any]:
    from protocol.cards.tasks import Thresholds

    limits = unwrap_response(card.thresholds) if card.thresholds else {}
    if card.epsilon:
        # The summary fills in a default, which a card with noise may not have.
        limits.pop("max_rows", None)
    if card.privacy == "sums":
        fields = {"privacy": "sums", "thresholds": Thresholds(**limits)}
    else:
        fields = {}
    if card.updates:
        fields["updates"] = card.updates
    if card.is_extensible:
        fields["is_extensible"] = True
    if card.epsilon:
        fields["epsilon"] = card.epsilon
    return fields

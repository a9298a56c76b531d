"""The `chinwag budget` command, which shows and caps the differential privacy budgets."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import click

from ...client import routes
from ...client.responses import unwrap_response
from ...local_api.api_client import Control
from ...privacy.accounting import DELTA, MAX_CAP
from ...terminal.output import CommandOutput, get_output
from ...text.errors import ControlError, Exit
from ..root_command import Command

if TYPE_CHECKING:
    from ...schemas.responses.budgets import Budget


@click.command(cls=Command, short_help="Show or cap the differential privacy budgets.")
@click.argument("dataset", required=False)
@click.option(
    "--cap",
    type=click.FloatRange(0, MAX_CAP),
    metavar="EPSILON",
    help="Set the total epsilon that the dataset may spend.",
)
def budget(dataset: str | None, cap: float | None) -> None:
    """Show how much of each dataset's privacy budget the tasks and studies with --epsilon have
    spent.

    DATASET is a dataset's name, a file or an id from the list; --cap uses the default dataset if
    none is given. A smaller epsilon means stronger privacy. Spending is permanent, even if the file
    is edited or the task is erased.
    """
    out = get_output()
    control = Control.of(out.home)
    selected = (
        _identify_dataset(out.home, dataset) if dataset is not None or cap is not None else {}
    )
    if cap is None:
        response = routes.BUDGETS.call(control)
    else:
        response = routes.CAP_BUDGET.call(control, body={**selected, "cap": cap})
    budgets = [
        entry for entry in response.budgets if not selected or entry.dataset == selected["dataset"]
    ]
    out.print_result(
        {"budgets": [unwrap_response(entry) for entry in budgets]},
        *(_format_budgets(out, budgets) if budgets else ["No privacy budget has been spent."]),
    )


def _identify_dataset(home: Path, dataset: str | None) -> dict[str, str]:
    """Return the request fields that identify a dataset given by id or file name, or else the
    device's default dataset.
    """
    from ...client.sources import resolve_source
    from ...home.config import Home, load_config
    from ...home.datasets import DatasetRegistry
    from ...tabular.io.file_validation import source_label
    from ...worker.dataset_registration import register_source

    if dataset is not None and re.fullmatch("[0-9a-f]{16}", dataset):
        known = DatasetRegistry(home).get(dataset)
        return {"dataset": dataset if known is None else known.budget}
    if not (source := dataset or load_config(Home(home)).rows.source):
        raise ControlError(
            "This device has no default data file.", "chinwag budget FILE --cap EPSILON", Exit.USAGE
        )
    source = resolve_source(source)
    return {"dataset": register_source(home, source).budget, "label": source_label(source)}


def _format_budgets(out: CommandOutput, budgets: list[Budget]) -> Iterator[str]:
    rows = [["dataset", "id", "spent", "left", "cap"]]
    for entry in budgets:
        rows.append(
            [
                entry.label,
                entry.dataset,
                f"{entry.spent:.2f}",
                f"{entry.left:.2f}",
                f"{entry.cap:g}",
            ]
        )
        rows += [
            [f"  {charge.name}", "", f"{charge.epsilon:.2f}", "", ""] for charge in entry.charges
        ]
    yield from out.table(rows)
    yield out.faint(
        f"Values are epsilon at delta {DELTA:g}. Several releases together cost less than the sum of their epsilons."
    )
    for entry in budgets:
        if entry.has_exact_release:
            yield f"{entry.label or entry.dataset} is also used without noise, so it is not covered by differential privacy."

"""The measurements of a scenario as a tidy table: one row per cell, seed, time and peer, with a
column for each swept setting.
"""

from __future__ import annotations

import csv
import io
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from peer.client.file_replacement import replace_files

from .results import Results, list_score_columns, select_named_scores
from .targets import find_arrival


def list_columns(results: Results) -> list[str]:
    """Return the names of the columns. A swept setting has its dotted name, such as
    "data.alpha".
    """
    axes = sorted(results.cells[0].axes)
    return [
        "scenario",
        "cell",
        *axes,
        "seed",
        "time_s",
        "peer",
        "is_byzantine",
        "exchanges",
        "bytes_sent",
        "score",
        "seconds_to_target",
        "bytes_to_target",
        *list_score_columns(results.cells),
    ]


def iterate_rows(results: Results) -> Iterator[tuple[Any, ...]]:
    """Yield the rows of the table. The score of a peer without a model is None, and so are the
    time and bytes without a target. Those are infinite if the seed never arrived.
    """
    names = list_score_columns(results.cells)
    for result in results.cells:
        arrival = find_arrival(result) or (None, None)
        settings = [value for _, value in sorted(result.axes.items())]
        # Tuples can be grouped by, unlike lists.
        settings = [tuple(value) if isinstance(value, list) else value for value in settings]
        # The final measurement replaces a periodic one that was taken at the same time.
        indices = {(round(each[0], 6), each[1]): k for k, each in enumerate(result.samples)}
        for (at, peer), index in indices.items():
            is_byzantine = result.peers[peer].liar is not None
            yield (
                results.scenario,
                result.cell,
                *settings,
                result.seed,
                at,
                peer,
                is_byzantine,
                *result.samples[index][2:],
                *arrival,
                *select_named_scores(result, names, index),
            )


def write(results: Results, path: Path) -> None:
    """Write the table as a CSV file."""
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="\n")
    writer.writerow(list_columns(results))
    writer.writerows(iterate_rows(results))
    replace_files({path: text.getvalue().encode()})

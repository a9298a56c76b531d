"""The encoding of each site's validation scores as one row of the array `site_scores` (SPEC 17.3).

A row holds the start of the site's peer id, a status, the numbers of rows and events, and the value
and standard error of each measure. The event is the task's second class. Arrays must be finite, so
`ABSENT` stands for an undefined number.
"""

from __future__ import annotations

import math
from enum import IntEnum
from typing import Final, NamedTuple

import numpy as np

from protocol.cards.site_validation import SCORES_PER_SITE

from .stats.sufficient_statistics import Floats
from .validation import Estimate, Validation

ID_BYTES: Final = 6
"""Length of the part of a peer id that a row holds. A float64 represents it exactly."""

ABSENT: Final = -1e9


class Status(IntEnum):
    """Whether a site has scores, or why it has none. A row of zeros belongs to no site."""

    SCORED = 1
    TOO_FEW_ROWS = 2
    NO_MODEL = 3
    TOO_FEW_SITES = 4


class SiteScores(NamedTuple):
    """One site's result. `peer` is its peer id or the start of that id. `validation` is None unless
    the status is SCORED.
    """

    peer: bytes
    status: Status
    validation: Validation | None = None


def encode_scores(scores: SiteScores) -> Floats:
    """Convert a site's result to its row of the array."""
    row = np.zeros(SCORES_PER_SITE)
    row[0] = int.from_bytes(scores.peer[:ID_BYTES], "big")
    row[1] = scores.status
    if scores.validation is not None:
        rows, events, *estimates = scores.validation
        row[2:4] = rows, events
        row[4:] = np.ravel(np.array(estimates))
    return np.where(np.abs(row) < 256.0**ID_BYTES, row, ABSENT)


def decode_scores(array: Floats) -> list[SiteScores]:
    """Convert the array to the results of its sites. Rows that are empty or impossible are
    skipped.
    """
    results = []
    for peer_number, status, rows, events, *numbers in array.tolist():
        if status not in list(Status) or not 0 <= peer_number < 256**ID_BYTES:
            continue
        peer = int(peer_number).to_bytes(ID_BYTES, "big")
        if status != Status.SCORED:
            results.append(SiteScores(peer, Status(int(status))))
        elif 0 <= events <= rows:
            numbers = [math.nan if number == ABSENT else number for number in numbers]
            estimates = map(Estimate, numbers[::2], numbers[1::2], strict=False)
            results.append(
                SiteScores(peer, Status.SCORED, Validation(int(rows), int(events), *estimates))
            )
    return results

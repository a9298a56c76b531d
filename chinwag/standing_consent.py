"""`chinwag.allow` and `chinwag.disallow`, which give and revoke standing consent through the
running daemon.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from datetime import date, datetime, time, timedelta
from pathlib import Path
from typing import Any

from peer.client.responses import unwrap_response
from peer.client.standing_grants import (
    GrantLimits,
    allow_device,
    describe_uncovered_work,
    revoke_grants,
)
from peer.home.config import Home
from peer.home.datasets import DatasetRegistry
from peer.local_api.api_client import Control
from peer.terminal.output import CommandOutput, GlobalOptions
from peer.terminal.short_form import format_request
from peer.text.errors import ControlError
from peer.text.formatting import escape_unprintable

__all__ = ["allow", "disallow"]


def allow(
    device: str,
    data: str | Path | None = None,
    *,
    columns: Sequence[str] | None = None,
    topics: bool = False,
    updates: str | None = None,
    trees: bool = False,
    exact_answers: bool = False,
    exact_times: bool = False,
    epsilon: float | None = None,
    noisy_only: bool = False,
    until: date | str | None = None,
    no_end: bool = False,
    use: str | None = None,
    dry_run: bool = False,
    home: str | Path | None = None,
) -> dict[str, Any]:
    """Accept a device's tasks and studies on one dataset without asking, like `chinwag allow`.

    The call gives the owner's consent and prints its terms to standard error. To read them first,
    use `dry_run=True`.

    Parameters
    ----------
    device : str
        The name or id of the device whose requests are accepted.
    data : str or path, optional
        The name of a dataset, or a file. By default, the device's default dataset is used.
    columns : sequence of str, optional
        The columns that requests may read. By default, they may read all present ones.
    topics : bool
        For an MQTT feed, whether to cover the sensors that first report on its topics later.
    updates : {"batched", "per-site", "immediate"}, optional
        The least protective update policy to accept. By default, it is the device's default policy.
    trees, exact_answers : bool
        Whether to accept boosted trees and k-means, and studies, without noise. They often reveal
        single rows.
    exact_times : bool
        Whether studies with exact answers may also show the time of each event.
    epsilon : float, optional
        The largest privacy cost of one differentially private request. By default, such requests
        ask.
    noisy_only : bool
        Whether to accept only differentially private requests.
    until : date or str, optional
        The last day of the consent. By default, it lasts 90 days.
    no_end : bool
        Whether the consent lasts until it is revoked.
    use : {"shared", "personalized", "local", "best", "auto"}, optional
        The model that this device serves for the accepted tasks. By default, it is auto, or the
        shared one for a task with noise.
    home : path, optional
        The home folder of the daemon.

    Returns
    -------
    dict
        The grant, with its `terms` and the requests that it has `accepted`.

    Raises
    ------
    ValueError
        If an argument is invalid, or the daemon is not running.
    """
    if noisy_only and updates is not None:
        raise ValueError("noisy_only excludes updates, which applies to requests without noise.")
    if no_end and until is not None:
        raise ValueError("no_end excludes until.")
    folder = Home.find(home).path
    limits = GrantLimits(
        topics=topics,
        updates=updates,
        trees=trees,
        exact_answers=exact_answers,
        exact_times=exact_times,
        epsilon=epsilon,
        noisy_only=noisy_only,
        no_end=no_end,
        use=use,
    )
    if columns is not None:
        limits = limits._replace(columns=[columns] if isinstance(columns, str) else list(columns))
    if until is not None:
        last_day = date.fromisoformat(until) if isinstance(until, str) else until
        limits = limits._replace(
            until=datetime.combine(last_day + timedelta(days=1), time.min).timestamp()
        )
    try:
        if data is not None:
            is_name = DatasetRegistry(folder).get(str(data)) is not None
            limits = limits._replace(source=str(data) if is_name else str(Path(data).absolute()))
        grant = allow_device(Control.of(folder), device, limits, is_dry_run=dry_run)
    except ControlError as error:
        raise ValueError(error.sentence) from None
    lines = format_request(
        CommandOutput(GlobalOptions(is_plain=True)), grant.form, dataset=grant.terms.dataset_name
    )
    lines += map(describe_uncovered_work, grant.uncovered or ())
    print(escape_unprintable("\n".join(lines)), file=sys.stderr)
    return unwrap_response(grant)


def disallow(
    device: str, data: str | None = None, *, leave: bool = False, home: str | Path | None = None
) -> list[dict[str, Any]]:
    """Revoke a device's standing consent, like `chinwag disallow`, and return the revoked grants.

    `data` limits this to the dataset with that name. With `leave`, this device also leaves the
    tasks and studies that the consent accepted. Raises ValueError if the device has no standing
    consent, or the daemon is not running.
    """
    try:
        revoked = revoke_grants(Control.of(Home.find(home).path), device, data, leave=leave)
    except ControlError as error:
        raise ValueError(error.sentence) from None
    return [unwrap_response(grant) for grant in revoked]

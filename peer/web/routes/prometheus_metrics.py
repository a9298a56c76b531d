"""The Prometheus metrics endpoint, in text exposition format 0.0.4.

The response size is bounded, because a peer knows at most 256 tasks and reports only those that it
takes part in.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Final

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...core.tasks.owner_decision import OwnerDecision
from ...learning.forecasting.report import SeriesSummary
from ...schemas.responses.device_status import FeedStatus, Status
from ...schemas.responses.task_status import TaskStatus
from ...schemas.responses.tasks import Task
from ...status.task_records import Coverage
from ..routing import json_route
from .activities import list_daemon_activities

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon

FORMAT: Final = "text/plain; version=0.0.4; charset=utf-8"

Sample = tuple[Mapping[str, str], float | None]
"""The labels and value of one sample. A sample whose value is None is omitted."""

TASK_METRICS: Final = (
    ("score", "Score of the federated model on this device's held-out rows.", "now"),
    ("score_alone", "Score of the local baseline on this device's held-out rows.", "alone"),
    ("rows", "Training rows on this device.", "rows"),
    ("epoch", "Number of the epoch.", "epoch"),
    ("exchanges_total", "Exchanges with other devices that were committed.", "exchanges"),
)
"""Per-task metrics as (name, help text, task status field)."""


def routes(daemon: Daemon) -> list[Route]:
    async def metrics(request: Request) -> Response:
        """Return metrics in the Prometheus text format."""
        status = msgspec.convert(daemon.status(), Status)
        now = daemon.clock.now()
        requests = Counter(
            awaited.kind
            for activity in list_daemon_activities(daemon)
            for awaited in activity.list_requests()
        )
        update_times = {task.id: daemon.get_model_update_time(task.id) for task in status.tasks}
        text = render_metrics(
            status,
            [each["state"] for each in daemon.peers()],
            msgspec.convert(daemon.tasks(), list[Task]),
            len(daemon.guests()),
            requests["approval"],
            update_times,
            now,
        )
        return Response(text, media_type=FORMAT)

    return [json_route("GET", "/metrics", metrics, "text/plain", command=None)]


def render_metrics(
    status: Status,
    peer_states: Sequence[str],
    tasks: Sequence[Task],
    guests: int,
    approvals: int = 0,
    update_times: Mapping[str, float | None] | None = None,
    now: float = 0.0,
) -> str:
    """Render all metrics from the daemon's status, the state of each peer and the task list.

    `guests` and `approvals` count the unconfirmed devices and the approvals that await the owner.
    `update_times` holds the Unix time of each model's last update, by task id.
    """
    lines = [
        *_render_device_metrics(status, peer_states),
        *_render_request_metrics(tasks, guests, approvals),
        *_render_feed_metrics(status.feeds or ()),
        *_render_task_metrics(status.tasks, update_times or {}, now),
    ]
    return "".join(lines)


def _render_device_metrics(status: Status, peer_states: Sequence[str]) -> Iterator[str]:
    """Render the metrics of this device, its membership and its connections."""
    last = status.last_exchange
    states = Counter(peer_states)
    yield from _render_metric(
        "info",
        "Device name and version; always 1.",
        [({"name": status.name, "version": status.version}, 1)],
    )
    yield from _render_value("start_time_seconds", "When the daemon started.", status.since)
    yield from _render_metric(
        "peers",
        "Other devices.",
        [({"state": s}, states[s]) for s in ("live", "quiet", "lost", "revoked")],
    )
    yield from _render_value(
        "paused", "1 while sharing is paused.", status.paused_since is not None
    )
    yield from _render_value(
        "last_exchange_time_seconds",
        "When an exchange was last committed.",
        last.at if last else None,
    )
    refused = [({"reason": reason}, count) for reason, count in status.refused.items()]
    yield from _render_metric("refused_total", "Connections rejected or dropped.", refused)
    if forwarding := status.forwarding:
        yield from _render_value(
            "forwarded_connections",
            "Connections that this device forwards between other members.",
            forwarding.n_streams,
        )
        yield from _render_value(
            "forwarded_bytes_total",
            "Bytes forwarded between other members.",
            forwarding.forwarded_bytes,
        )
    if (updates := status.updates) and updates.root:
        yield from _render_metric(
            "update_state",
            "State of the newest release; always 1.",
            [({"state": updates.state}, 1)],
        )
        yield from _render_value(
            "release_expiry_time_seconds", "When the newest release expires.", updates.expires
        )
    # Loops can share a name, and Prometheus rejects duplicate series.
    failing_names = sorted({loop.name for loop in status.failing_loops or ()})
    yield from _render_metric(
        "loop_failing",
        "A background loop that has failed and not yet recovered; always 1.",
        [({"loop": name}, 1) for name in failing_names],
    )
    yield from _render_metric(
        "device_warning",
        "A problem that leaves the daemon running; always 1.",
        [({"kind": warning.kind}, 1) for warning in status.device_warnings or ()],
    )

    membership = status.membership
    warnings = [({"kind": warning.kind}, 1) for warning in membership.warnings]
    yield from _render_value(
        "certificate_expiry_time_seconds",
        "When this device's membership expires.",
        status.certificate_until,
    )
    yield from _render_value(
        "revoked", "1 if this device's membership was revoked.", status.is_revoked
    )
    yield from _render_value(
        "inviters", "Devices known to be able to invite.", len(membership.inviters)
    )
    yield from _render_metric(
        "membership_warning", "A warning about the network's membership; always 1.", warnings
    )


def _render_feed_metrics(feeds: Sequence[FeedStatus]) -> Iterator[str]:
    """Render the state of each feed, or nothing on a device without feeds."""
    labelled = [({"dataset": feed.dataset}, feed) for feed in feeds]
    failing = [(labels, feed.error is not None) for labels, feed in labelled]
    warnings = [(labels, feed.warning is not None) for labels, feed in labelled]
    times = [(labels, feed.updated_at) for labels, feed in labelled]
    rows = [(labels, feed.rows) for labels, feed in labelled]
    yield from _render_metric("feed_failing", "1 while a feed cannot update its table.", failing)
    yield from _render_metric(
        "feed_warning", "1 while a feed has a problem that does not stop it.", warnings
    )
    yield from _render_metric(
        "feed_update_time_seconds", "When a feed last ran its query or received a reading.", times
    )
    yield from _render_metric("feed_rows", "Rows in a feed's table.", rows)


def _render_request_metrics(tasks: Sequence[Task], guests: int, approvals: int) -> Iterator[str]:
    """Render the numbers of offered tasks, unconfirmed devices and approvals that await the
    owner.
    """
    offered = [
        task
        for task in tasks
        if task.decision == OwnerDecision.OFFERED
        and not (task.obstacle or task.declined or task.is_closed)
    ]
    waiting = [
        ({"of": "task"}, len(offered)),
        ({"of": "device"}, guests),
        ({"of": "approval"}, approvals),
    ]
    yield from _render_metric(
        "requests_waiting", "Requests awaiting the owner's decision.", waiting
    )


def _render_task_metrics(
    tasks: Sequence[TaskStatus], update_times: Mapping[str, float | None], now: float
) -> Iterator[str]:
    """Render the metrics of the tasks that this device takes part in."""
    active = [(_labels(task), task) for task in tasks if task.state not in ("offered", "left")]
    for name, help, field in TASK_METRICS:
        yield from _render_metric(
            name, help, [(labels, getattr(task, field)) for labels, task in active]
        )
    counts = [
        (labels, task.served.n_devices if task.served else task.peers) for labels, task in active
    ]
    yield from _render_metric("model_contributors", "Devices whose rows the model holds.", counts)
    traffic = [
        ({**labels, "direction": direction}, size_bytes)
        for labels, task in active
        for direction, size_bytes in (("sent", task.bytes_sent), ("received", task.bytes_received))
    ]
    yield from _render_metric("bytes_total", "Bytes transferred in exchanges.", traffic)

    states = [({**labels, "state": task.state}, 1) for labels, task in active]
    causes = [
        ({**labels, "cause": task.blocked.cause}, 1) for labels, task in active if task.blocked
    ]
    approvals = [(labels, task.approval is not None) for labels, task in active]
    yield from _render_metric("task_state", "State of the task; always 1.", states)
    yield from _render_metric(
        "task_blocked", "Reason why the model's update waits; always 1.", causes
    )
    yield from _render_metric(
        "task_approval_waiting", "1 while the task awaits this owner's approval.", approvals
    )

    ages = [(labels, _compute_age(update_times.get(task.id), now)) for labels, task in active]
    coverages = [(labels, task.coverage) for labels, task in active if task.coverage]
    missing = [(labels, len(coverage.missing)) for labels, coverage in coverages]
    offline_ages = [
        (labels, _compute_age(_find_oldest_offline_rows(coverage), now))
        for labels, coverage in coverages
    ]
    yield from _render_metric(
        "model_age_seconds", "Time since the model was last updated on this device.", ages
    )
    yield from _render_metric(
        "model_missing_devices", "Participants whose rows the model lacks.", missing
    )
    worse = [(labels, bool(task.is_worse_than_local)) for labels, task in active if task.assessment]
    yield from _render_metric(
        "model_worse_than_local",
        "1 while this device serves a shared model that is clearly worse than its own.",
        worse,
    )
    histories = [(labels, task.model_history) for labels, task in active if task.model_history]
    yield from _render_metric(
        "model_held",
        "1 while the newest model is held back, because it is clearly worse than a kept one.",
        [(labels, history.held is not None) for labels, history in histories],
    )
    yield from _render_metric(
        "model_pinned",
        "1 while the owner has pinned a kept model.",
        [(labels, history.pinned is not None) for labels, history in histories],
    )
    yield from _render_metric(
        "score_fell",
        "1 while the score is clearly below its best, unless that was dismissed.",
        [(labels, task.alarm is not None) for labels, task in active if task.now is not None],
    )
    unreadable = [(labels, len(task.unreadable)) for labels, task in active]
    yield from _render_metric(
        "task_unreadable_files",
        "Participants whose data file is short, cannot be read, or ends in rows that are left out.",
        unreadable,
    )
    yield from _render_metric(
        "model_offline_rows_age_seconds",
        "Age of the oldest contribution of an offline device to the model.",
        offline_ages,
    )

    unread = [(labels, task.unread.rows) for labels, task in active if task.unread]
    yield from _render_metric(
        "task_unread_rows", "Appended rows that wait for more before they are learned.", unread
    )
    waiting = [
        (labels, sum(question.has_waiting_rows for question in task.questions or ()))
        for labels, task in active
    ]
    yield from _render_metric(
        "task_waiting_questions", "Questions about the file for whose answer rows wait.", waiting
    )
    sizes = [(labels, task.source_size) for labels, task in active if task.source_size]
    ratios = [(labels, size.size_bytes / size.limit_bytes) for labels, size in sizes]
    yield from _render_metric(
        "task_source_size_ratio", "Size of the data relative to the limit, from 0.8 on.", ratios
    )

    forecasts: list[tuple[Mapping[str, str], SeriesSummary]] = []
    for labels, task in active:
        forecast = task.forecast
        if forecast and forecast.series:
            forecasts += [({**labels, "series": each.column}, each) for each in forecast.series]
        elif forecast:
            forecasts.append((labels, forecast))
    yield from _render_forecast_metrics(forecasts)


def _render_forecast_metrics(
    forecasts: Sequence[tuple[Mapping[str, str], SeriesSummary]],
) -> Iterator[str]:
    """Render the metrics of forecast tasks, each given by its labels and its summary."""
    errors = [
        ({**labels, "method": method}, error)
        for labels, summary in forecasts
        for method, error in summary.errors.items()
    ]
    stale = [(labels, summary.is_stale) for labels, summary in forecasts]
    unusual = [(labels, summary.is_unusual) for labels, summary in forecasts]
    yield from _render_metric(
        "forecast_error", "Mean absolute error on the held-out readings.", errors
    )
    yield from _render_metric("forecast_stale", "1 while the readings are overdue.", stale)
    yield from _render_metric("forecast_unusual", "1 while the latest reading is unusual.", unusual)


def _find_oldest_offline_rows(coverage: Coverage) -> float | None:
    times = [
        device.as_of
        for device in coverage.devices
        if not device.is_online and device.as_of is not None
    ]
    return min(times, default=None)


def _compute_age(at: float | None, now: float) -> float | None:
    return None if at is None else max(now - at, 0.0)


def _labels(task: TaskStatus) -> dict[str, str]:
    """Return the Prometheus labels of a task: its name and, because names are not unique, a prefix
    of its id.
    """
    return {"task": task.name, "id": task.id[:12]}


def _render_value(name: str, help: str, value: float | None) -> Iterator[str]:
    """Render a metric that has one sample without labels."""
    return _render_metric(name, help, [({}, value)])


def _render_metric(name: str, help: str, samples: Iterable[Sample]) -> Iterator[str]:
    """Render a metric, or nothing if it has no samples. Only a counter's name ends in "_total"."""
    kind = "counter" if name.endswith("_total") else "gauge"
    present = [(labels, value) for labels, value in samples if value is not None]
    if not present:
        return
    yield f"# HELP chinwag_{name} {help}\n# TYPE chinwag_{name} {kind}\n"
    for labels, value in present:
        pairs = ",".join(f'{label}="{_escape_label(text)}"' for label, text in labels.items())
        yield f"chinwag_{name}{f'{{{pairs}}}' if pairs else ''} {float(value)!r}\n"


def _escape_label(text: str) -> str:
    """Escape a label value, so that a name chosen by another peer cannot terminate the label or the
    line.
    """
    return text.replace("\\", r"\\").replace("\n", r"\n").replace('"', r"\"")

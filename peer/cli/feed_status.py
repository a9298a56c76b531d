"""The lines that describe a feed in `chinwag status` and `chinwag data list`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..terminal.output import CommandOutput, format_time
from ..text.formatting import format_duration, plural

if TYPE_CHECKING:
    from ..schemas.responses.device_status import FeedStatus


def format_feed(out: CommandOutput, feed: FeedStatus, label: str, now: float) -> list[str]:
    """Describe where a feed reads from and how current its table is, followed by its problem if it
    has one.
    """
    if feed.updated_at is None:
        age = "no reading yet"
    else:
        age = f"{'last reading' if feed.kind == 'mqtt' else 'updated'} {format_duration(now - feed.updated_at)} ago"
    lines = [f"  {label}{feed.address}   {plural(feed.rows, 'row')}, {age}"]
    if feed.error is not None:
        kept = " The last good table stays in use." if feed.rows else ""
        lines.append(
            f"    {out.bad('failing')} since {format_time(feed.failing_since or now, now)}: {feed.error}{kept}"
        )
        lines.append(f"    to repair it: {feed.next}")
    elif feed.warning is not None:
        lines.append(f"    {out.bad('warning')}: {feed.warning}")
    if feed.skipped:
        lines.append(f"    skipped: {feed.skipped:,}, most recently {feed.skipped_example}")
    return lines

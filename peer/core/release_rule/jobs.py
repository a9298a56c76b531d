"""The trainer jobs of the release rule. `peer/worker/release_rule/jobs.py` runs them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from protocol.release_rule.comparison import Comparison
from protocol.release_rule.log_progress import LogProgress

from ..jobs import Job, JobDone, JobResult, RowsOpened


class LoadLegacyRows(Job[RowsOpened], frozen=True):
    """Read the rows of a task once, to import the history that release 0.2.0 has stored."""


class RelatedScopes(JobResult, frozen=True):
    """Other tasks and studies read the same rows, so their ledgers must be merged first."""

    scopes: Sequence[bytes]


class RowsCompared(JobResult, frozen=True, kw_only=True):
    """The relation of a scope's rows to its dataset's releases, and the state of the copies."""

    comparison: Comparison
    has_copy: bool
    has_current_copy: bool
    forgettable: Sequence[int] = ()
    """The numbers of the releases that the trainer's history has absorbed."""
    progress: LogProgress | None = None
    must_reload: bool = False
    """True if the task must read its rows again, because it now trains on its test rows too."""
    has_lost_rows: bool = False
    """True if the scope's last release holds rows that have since been deleted or edited."""
    former_views: Mapping[bytes, str] = {}
    """The id that the current rows had in each scope of `CompareRows.approvers`."""


class CompareRows(Job[RowsCompared | RelatedScopes], frozen=True, kw_only=True):
    """Compare the rows in `view` with those that the dataset has released, and delete the views and
    copies that no scope needs.
    """

    view: str
    min_rows: int
    is_per_site: bool
    scopes: Sequence[bytes]
    releases: Sequence[tuple[str, bytes, bool, bool, int]]
    """The fields of each `peer.worker.release_rule.release_history.Release`."""
    in_use: Sequence[str | None]
    idle: Mapping[bytes, str]
    """The last compared view of each scope that is left or frozen."""
    retired: Sequence[bytes]
    replaced: Sequence[bytes] = ()
    """The retired scopes that a revision has replaced. They never read their rows again."""
    successors: Mapping[bytes, bytes] = {}
    """The newest revision of each replaced scope, if it has only added classes."""
    approvers: Sequence[bytes] = ()
    """The predecessors of the compared scope in `successors` that hold an unused approval."""


class DeleteCopies(Job[JobDone], frozen=True):
    """Delete the stored copies of the dataset that `scopes` read, unless a `spared` scope reads
    the same copy.
    """

    scopes: Sequence[bytes]
    spared: Sequence[bytes] = ()

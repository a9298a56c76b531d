"""Hash-chained audit log of all data-derived messages that this device sends.

Each numbered line is hashed together with the previous hash, so changing, removing or inserting a
line breaks the chain. The chain alone cannot reveal truncation. That requires a checkpoint held by
the owner or by neighbours (`peer/core/audit_witnesses.py`).

Each day ends with a summary line that counts messages and bytes per task and recipient. Detail
lines are pruned after a month. A summary stores the hashes of the previous summary and of its last
detail line, so the chain still verifies after pruning.

Lines name the local columns from which a message was computed. A summary keeps them apart from its
totals, which releases up to 0.16.0 recompute when they verify the log.

Lines contain no data values. This module performs no I/O; `peer/home/audit_log.py` stores the log.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import field
from hashlib import sha256
from typing import Any, Final, NamedTuple, NotRequired, TypedDict

from protocol.light_dataclasses import dataclass

CARD: Final = "card"
"""The `part` of the entry logged when the owner creates a task, whose definition discloses column
and class names to all peers.
"""

TOKEN_HOLDER: Final = bytes(32)
"""The recipient of the answers for a prediction token. No device has this id."""

DAY_S: Final = 86_400

MAX_UNSUMMARIZED_LINES: Final = 10_000
"""Number of detail lines that triggers a summary before the day ends. Rereading this many takes
50 ms.
"""

START: Final = bytes(32)
"""Initial hash of the chain."""

MAX_CHECKPOINTS: Final = 512
"""Maximum number of other peers' checkpoints stored (200 bytes each), equal to the neighbour
limit.
"""

CHECKPOINT_DIGITS: Final = 32
"""Hexadecimal digits in a printed checkpoint: 128 bits, which is short enough to copy by hand."""


class DetailLine(TypedDict):
    """The stored form of an `AuditEntry`. Flags that are false are left out, and releases up to
    0.16.0 wrote no `columns`.
    """

    n: int
    first: int
    at: float
    task: str
    name: str
    part: str
    to: str | None
    who: str
    epoch: int
    bytes: int
    digest: str
    columns: NotRequired[list[str]]
    grant: NotRequired[str]
    is_result: NotRequired[bool]
    is_own: NotRequired[bool]
    is_masked: NotRequired[bool]


SentTotal = TypedDict(
    "SentTotal",
    {
        "task": str,
        "name": str,
        "to": str | None,
        "who": str,
        "times": int,
        "bytes": int,
        "from": float,
        "until": float,
        "own": NotRequired[int],
    },
)
"""The stored total of the messages that were sent to one recipient for one task."""


class SummaryLine(TypedDict):
    """The stored summary of a day. `since` and `end` are hashes of the chain. `columns` has the
    columns of each task whose lines have all recorded them.
    """

    n: int
    first: int
    at: float
    since: str
    end: str
    sums: list[SentTotal]
    columns: dict[str, list[str]]


@dataclass(frozen=True, slots=True)
class AuditEntry:
    """Audit entry for one outgoing message derived from local data.

    `to` is None for a broadcast. `is_result` marks a result on which several devices converged, as
    opposed to this device's current state. `is_own` marks state that was not yet averaged with any
    other peer's. `is_masked` marks a masked input to secure aggregation. `name` and `who` store the
    display names of the task and recipient, which may be unavailable later.
    """

    at: float
    task: bytes
    name: str
    part: str
    to: bytes | None
    who: str
    size: int
    digest: bytes
    epoch: int = 0
    is_result: bool = False
    is_own: bool = False
    is_masked: bool = False
    grant: str = ""
    """`SignedGrant.name` of the authorizing grant. Empty for a task card, which the owner
    authorizes by creating the task.
    """
    columns: tuple[str, ...] = ()
    """The local columns that the task reads, unless a recent entry of the task lists them."""

    def line(self, number: int, first: int) -> str:
        """Serialize the entry as JSON for line `number` of the audit log. `first` is the first line
        after the log's last daily summary.
        """
        fields = DetailLine(
            n=number,
            first=first,
            at=round(self.at, 3),
            task=self.task.hex(),
            name=self.name,
            part=self.part,
            to=self.to.hex() if self.to else None,
            who=self.who,
            epoch=self.epoch,
            bytes=self.size,
            digest=self.digest.hex(),
            columns=list(self.columns),
        )
        if self.grant:
            fields["grant"] = self.grant
        if self.is_result:
            fields["is_result"] = True
        if self.is_own:
            fields["is_own"] = True
        if self.is_masked:
            fields["is_masked"] = True
        return _to_json(fields)


@dataclass(frozen=True, slots=True)
class WitnessReport:
    """The number and hash of a line of this device's audit log, as stored and sent back by a
    neighbour.

    Comparing it with the log reveals truncation. `name` is the neighbour's display name.
    """

    peer: bytes
    number: int
    hash: bytes
    at: float
    name: str


class Row(NamedTuple):
    """A raw audit log line with its stored number and hash."""

    number: int
    line: bytes
    hash: bytes


def chain_hash(before: bytes, line: bytes) -> bytes:
    """Return the SHA-256 hash that chains `line` to the previous line's hash."""
    return sha256(before + line).digest()


def find_open_segment(last: str, at: float) -> tuple[int, bool]:
    """Determine whether the audit log's recent entries are due for their daily summary at time
    `at`.

    Return (number of the first unsummarized line, is_due). `last` is the log's newest line. Raises
    ValueError, KeyError or TypeError if it is corrupt.
    """
    entry = json.loads(last)
    is_over = (
        int(entry["at"] // DAY_S) != int(at // DAY_S)
        or entry["n"] - entry["first"] + 1 >= MAX_UNSUMMARIZED_LINES
    )
    return int(entry["first"]), is_over


def build_summary_line(number: int, lines: Iterable[str], end: bytes, since: bytes) -> str:
    """Build the audit log's daily summary: a JSON line with the message and byte counts of `lines`
    per task and recipient.

    `end` is the hash of the last of these lines, and `since` is the hash of the previous summary.
    """
    entries = [json.loads(line) for line in lines]
    fields = SummaryLine(
        n=number,
        first=entries[-1]["first"],
        at=entries[-1]["at"],
        since=since.hex(),
        end=end.hex(),
        sums=_total_entries(entries),
        columns=_collect_columns(entries),
    )
    return _to_json(fields)


def _to_json(fields: DetailLine | SummaryLine) -> str:
    return json.dumps(fields, ensure_ascii=False, separators=(",", ":"))


# Summaries


def _total_entries(entries: Iterable[dict[str, Any]]) -> list[SentTotal]:
    """Total the messages and bytes sent per task and recipient from decoded audit log lines, most
    recent last.

    The latest display names are used. A total's `own` field, omitted when zero, counts messages
    derived from local data alone.
    """
    sums: dict[tuple[str, str | None], SentTotal] = {}
    for line in entries:
        for item in line.get("sums") or [
            line
            | {"times": 1, "from": line["at"], "until": line["at"], "own": int("is_own" in line)}
        ]:
            key = (item["task"], item["to"])
            before = sums.pop(key, None) or _start_total(item["from"])
            own = before.get("own", 0) + item.get("own", 0)
            sums[key] = {
                "task": item["task"],
                "name": item["name"],
                "to": item["to"],
                "who": item["who"] or before["who"],
                "times": before["times"] + item["times"],
                "bytes": before["bytes"] + item["bytes"],
                "from": before["from"],
                "until": item["until"],
            }
            if own:
                sums[key]["own"] = own
    return list(sums.values())


def _collect_columns(entries: Sequence[dict[str, Any]]) -> dict[str, list[str]]:
    """Return the columns that the lines of each task name, unless one of them has no record."""
    unrecorded = {line["task"] for line in entries if "columns" not in line}
    columns: dict[str, list[str]] = {}
    for line in entries:
        columns.setdefault(line["task"], []).extend(line.get("columns", ()))
    return {task: list(dict.fromkeys(columns[task])) for task in columns if task not in unrecorded}


def _start_total(at: float) -> SentTotal:
    """Return an empty total that begins at the Unix time `at`."""
    return {
        "task": "",
        "name": "",
        "to": None,
        "who": "",
        "times": 0,
        "bytes": 0,
        "from": at,
        "until": at,
    }


def summarize_lines(lines: Iterable[str]) -> list[SentTotal]:
    """Total the messages and bytes sent per task and recipient from JSON audit log lines, most
    recent last.

    To avoid double counting, pass the daily summaries and only those entries that follow the last
    summary.
    """
    return _total_entries(json.loads(line) for line in lines)


# Verification


class AuditLogError(Exception):
    """Raised when the audit log fails verification. The message identifies the line."""


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """Number and hash of the last audit log line, printed as "412-9f3a…" so that it can be stored
    elsewhere.
    """

    number: int
    hash: str

    @classmethod
    def read(cls, text: str) -> Checkpoint:
        """Parse an audit log checkpoint written as "LINE_NUMBER-HASH". Raises ValueError if it is
        malformed.
        """
        number, _, digits = text.strip().lower().partition("-")
        if (
            not number.isascii()
            or not number.isdigit()
            or len(digits) != CHECKPOINT_DIGITS
            or set(digits) - set("0123456789abcdef")
        ):
            raise ValueError(text)
        return cls(int(number), digits)

    @classmethod
    def of(cls, number: int, hash: bytes) -> Checkpoint:
        return cls(number, hash.hex()[:CHECKPOINT_DIGITS])

    def __str__(self) -> str:
        return f"{self.number}-{self.hash}"


@dataclass(frozen=True, slots=True)
class VerificationResult:
    """The result of successfully verifying the audit log's hash chain.

    `is_noted_found` and `remembered` say whether the log contains the line hashes saved earlier by
    the owner and by neighbours, respectively. They hold None for a line that has been pruned.
    """

    head: Checkpoint
    lines: int
    has_sums: bool = False
    is_noted_found: bool | None = None
    remembered: Mapping[Checkpoint, bool | None] = field(default_factory=dict)


def check(
    rows: Iterable[Row], noted: Checkpoint | None = None, remembered: Collection[Checkpoint] = ()
) -> VerificationResult:
    """Verify the audit log's hash chain from its first line, and raise AuditLogError at the first
    altered line.

    `noted` is a line number and hash that the owner recorded earlier. The error is also raised if
    the log contradicts it or ends before it.
    """
    wanted = {head.number for head in (*remembered, *([noted] if noted is not None else []))}
    before, since, number, count = START, START, 0, 0
    open_lines: list[dict[str, Any]] = []
    hashes = {0: START}
    for row in rows:
        try:
            line = json.loads(row.line)
            is_sum = "sums" in line
            if is_sum and not count and row.number > number + 1:
                # Its detail lines and all earlier ones were pruned.
                is_valid = line["first"] == number + 1
                number = row.number - 1
                before = bytes.fromhex(line["end"])
                hashes[number] = before
            elif is_sum:
                is_valid = line["first"] == number + 1 - len(open_lines) and line[
                    "sums"
                ] == _total_entries(open_lines)
            else:
                count += 1
                is_valid = line["first"] == number + 1 - len(open_lines)
            is_valid &= row.number == line["n"] == number + 1 and row.hash == chain_hash(
                before, row.line
            )
            is_valid &= not is_sum or (line["since"], line["end"]) == (since.hex(), before.hex())
        except ValueError, KeyError, TypeError, AttributeError:
            is_valid = False
        if not is_valid:
            raise AuditLogError(
                f"Line {row.number:,} has been altered, or a line before it is missing."
            )
        number, before = row.number, row.hash
        if is_sum:
            since, open_lines = before, []
        else:
            open_lines.append(line)
        if number in wanted:
            hashes[number] = before

    def contains(checkpoint: Checkpoint) -> bool | None:
        found = hashes.get(checkpoint.number)
        if found is not None:
            return Checkpoint.of(checkpoint.number, found) == checkpoint
        if checkpoint.number <= number:
            return None
        return False

    if noted is not None and noted.number > number:
        raise AuditLogError(
            f"The log ends at line {number:,}; when {noted} was noted it had {noted.number:,}."
        )
    is_noted_found = contains(noted) if noted is not None else None
    if noted is not None and is_noted_found is False:
        raise AuditLogError(f"Line {noted.number:,} does not match the checkpoint {noted}.")
    return VerificationResult(
        Checkpoint.of(number, before),
        count,
        since != START,
        is_noted_found,
        {checkpoint: contains(checkpoint) for checkpoint in remembered},
    )

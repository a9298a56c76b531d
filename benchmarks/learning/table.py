"""The generator of benchmarks/results/gossip-exact.tsv."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from .exact import ERROR_CHECKPOINTS, SCORE_CHECKPOINTS


def render_table(records: Sequence[Mapping[str, Any]]) -> str:
    """Return the records of results.jsonl as tab-separated text."""
    header = ["model", "data", "peers", "failed exchanges (not counted)", "pooled score"]
    for exchanges in SCORE_CHECKPOINTS:
        header.append(f"gap of the worst peer after {exchanges} exchanges")
    for exchanges in ERROR_CHECKPOINTS:
        header.append(f"mean relative error of the statistics after {exchanges} exchanges")
    header.append("KB sent per exchange, without framing and TLS")
    lines = ["\t".join(header)]
    lines.extend(_render_row(record) for record in records)
    return "\n".join(lines) + "\n"


def _render_row(record: Mapping[str, Any]) -> str:
    cells = [record["model"], record["data"], str(record["peers"])]
    cells.append(f"{100 * record['lost']:.0f} %")
    cells.append(f"{100 * record['pooled']:.1f}")
    for exchanges in SCORE_CHECKPOINTS:
        gap = record[f"gap_{exchanges}"]
        cells.append(f"{100 * gap:z.1f}")
    for exchanges in ERROR_CHECKPOINTS:
        error = record[f"error_{exchanges}"]
        cells.append(f"{error:.0e}")
    cells.append(f"{record['state_bytes'] / 1000:.1f}")
    return "\t".join(cells)

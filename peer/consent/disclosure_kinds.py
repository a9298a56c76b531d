"""The wording of the kinds of disclosure that the audit log records, shared by the CLI and the web
page.
"""

from __future__ import annotations

from typing import Final

ROW_SCORES: Final = "scores of single rows"
"""The audit log's name for a partner's scores in a vertical task. Each score is derived from one
row.
"""

PART_DESCRIPTIONS: Final = {
    "statistics": "sums over its rows",
    "scaling": "sums over rows, averaged over several devices",
    "slopes": "gradient sums over its rows",
    "weights": "weights trained on its rows",
    "update": "its script's weights, example count and metrics",
    "total": "a total of several devices' updates",
    "group totals": "a total over one or more groups of devices",
    "checkpoint": "the shared weights of a custom model, or a stored step of an app",
    "best": "the shared weights of a custom model that had the best monitored metric",
    "reply": "its app's reply, or in a masked task its names, shapes, open metrics, file checksums or initial weights",
    "drift": "gradient corrections from its rows",
    "centres": "cluster centres of its rows",
    "evaluation": "evaluation statistics",
    "offer": "whether its rows are new or have changed",
    "account": "which tasks and aggregates use the same rows",
    "waiver approval": "the owner's consent to reveal this device's totals",
    "correction approval": "the owner's approval of a change to its rows",
    "lost-device approval": "the owner's consent to go on without an absent device",
    "card": "the task's card: names of columns and classes",
    "answer": "masked sums for a study's questions, or their answers",
    "blinded identifiers": "blinded identifiers of single rows, for matching",
    "encrypted products": "encrypted columns and their products",
    "prediction": "a prediction, readable at the broker",
    "token": "predictions, for the holder of a token",
    "model": "model scores, readable at the broker",
}


def describe_part(part: str) -> str:
    """Describe the content of a disclosure, given the `part` of its audit log entry."""
    return PART_DESCRIPTIONS.get(part, part)

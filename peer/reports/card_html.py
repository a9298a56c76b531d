"""Rendering of a model card as a self-contained HTML page without scripts."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Iterable, Mapping
from html import escape
from typing import Any, Final

import msgspec

from ..analytics.validation_report import (
    ValidationReport,
    build_forest_plot,
    format_table,
    list_footnotes,
)
from ..text.formatting import format_count, format_score
from . import html_layout
from .importance_display import HEADER, list_importance_rows
from .metric_display import format_number, format_worst_score, list_validation_rows
from .plots import render_svg
from .task_descriptions import describe_source_columns, get_alpha_label, get_model_title

MAX_COLUMNS_SHOWN: Final = 100
"""Maximum number of numeric columns listed on the page. The JSON model card lists all of them."""

STYLE: Final = """
h1 + p { margin-bottom: 8px; } .big { font-size: 2rem; font-weight: 600; margin-bottom: 8px; }
tbody th, .columns td:not(:first-child, :nth-child(3)) { white-space: nowrap; } .facts td { overflow-wrap: anywhere; }
.columns td:first-child { overflow-wrap: anywhere; min-width: 8rem; }
.sites { font-size: 0.875rem; } img { max-width: 100%; height: auto; margin-top: 16px; }
"""


class CardColumn(msgspec.Struct, frozen=True):
    """A feature, and the value that replaces a missing one. A derived feature has a `source`."""

    name: str
    fill: float
    unit: str | None = None
    low: float | None = None
    high: float | None = None
    source: str | None = None
    part: str | None = None
    texts: list[str] | None = None
    is_other: bool | None = None


class Participant(msgspec.Struct, frozen=True):
    """The name and the short id of a device that took part in the training."""

    name: str
    short: str


class NetworkScores(msgspec.Struct, frozen=True):
    """The score of the federated model on all devices, and on the lowest-scoring one."""

    score: float | None
    worst: float | None


class CardScores(msgspec.Struct, frozen=True):
    """The held-out scores of the exported model (`now`), of its counterpart without the other
    devices (`alone`), and of a constant answer (`baseline`).
    """

    metric: str | None
    now: float | None
    alone: float | None
    exchanges: int
    network: NetworkScores | None = None
    baseline: float | None = None


class OddsRatio(msgspec.Struct, frozen=True):
    """The odds ratio of a feature. `basis` names the unit or the reference category."""

    name: str
    basis: str
    odds_ratio: float


class ModelCard(msgspec.Struct, frozen=True, kw_only=True):
    """A model's task, training and scores. `made` is the time of the export.

    These are the fields that the page shows. The JSON file has further ones.
    """

    id: str
    task: str
    about: str
    model: str
    variant: str = "shared"
    alpha: float
    settings: dict[str, float | int | bool | str | tuple[int, ...]]
    columns: list[CardColumn]
    derived_columns: dict[str, str] = {}
    population: str | None = None
    target: str
    classes: list[str]
    classes_without_rows: list[str] = []
    positive: str | None = None
    predicts: str = ""
    privacy: str
    updates: str | None = None
    epsilon: float | None = None
    disclosures: list[str] = []
    epoch: int
    peers: float | None = None
    rows: float | None = None
    is_peers_estimated: bool = False
    is_rows_estimated: bool = False
    took_part: list[Participant]
    scores: CardScores
    verdict: list[str] = []
    importance: dict[str, float] = {}
    importance_intervals: dict[str, tuple[float, float]] = {}
    local_columns: list[str] = []
    odds_ratios: list[OddsRatio] = []
    validation: dict[str, int | dict[str, float | None]] | None = None
    site_validation: ValidationReport | None = None
    made: str
    version: str


def _to_builtin(value: float | str) -> float | str:
    """Convert a subclass, such as a NumPy float, which `json` accepts but msgspec does not."""
    return float(value) if isinstance(value, float) else str(value)


def render_model_card(fields: Mapping[str, Any]) -> str:
    """Render the model card built by `chinwag model export` as HTML."""
    card = msgspec.convert(msgspec.to_builtins(fields, enc_hook=_to_builtin), ModelCard)
    participants = [(peer.name, peer.short) for peer in card.took_part]
    parts = [
        ("Performance", _render_scores(card)),
        ("Columns that matter", _render_importance(card)),
        ("Validation", _render_validation(card)),
        ("Validation by site", _render_site_validation(card)),
        ("Odds ratios", _render_odds_ratios(card)),
        ("Model details", html_layout.render_html_table(_list_details(card), kind="facts")),
        (
            "Columns",
            html_layout.render_html_table(
                _list_columns(card), ("name", "unit", "values", "imputed value"), "columns"
            ),
        ),
        ("Devices that took part", html_layout.render_html_table(participants, ("name", "id"))),
    ]
    about = f"<p>{escape(card.about)}</p>" if card.about else ""
    head = f'<p class="note">Chinwag model</p><h1>{escape(card.task)}</h1>{about}<p class="soft">{escape(_describe_training(card))}</p>'
    sections = [
        html_layout.render_html_section(title, body, is_ledger=True)
        for title, body in parts
        if body
    ]
    return html_layout.render_document(
        f"{card.task}: model card", "\n".join([head, *sections]), STYLE
    )


def _describe_training(card: ModelCard) -> str:
    kind = get_model_title(card.model)
    summary = f"{kind[:1].upper()}{kind[1:]} ({card.model})"
    if card.peers and card.rows:
        rows = format_count(card.rows, "row", is_estimated=card.is_rows_estimated)
        devices = format_count(card.peers, "device", is_estimated=card.is_peers_estimated)
        summary += f", trained on {rows} on {devices}"
    if card.variant != "shared":
        summary += f". This is the {card.variant} model, which is fitted to the exporting device's rows and may reveal them"
    return f"{summary}. No row left the device that holds it."


def _render_scores(card: ModelCard) -> str:
    scores = card.scores
    metric = scores.metric
    if metric is None or (scores.now is None and scores.alone is None):
        return ""
    subject = "federated" if card.variant == "shared" else card.variant
    rows = [
        (f"{subject} model on this device", format_score(scores.now, metric)),
        ("local baseline on this device", format_score(scores.alone, metric)),
    ]
    is_federated = round(card.peers or 0) != 1
    if not is_federated:
        del rows[0]
    if scores.baseline is not None:
        rows.append(("always the same answer", format_score(scores.baseline, metric)))
    if evaluation := scores.network:
        rows.append(("federated model on all devices", format_score(evaluation.score, metric)))
        rows.append(("lowest-scoring device", format_worst_score(evaluation.worst, metric)))
    title = {"accuracy": "accuracy", "r2": "R²", "explained": "variance explained"}[metric]
    headline = f'<p class="big">{escape(rows[0][1])}</p>'
    if card.verdict:
        outcome, *remarks = (escape(line[0].upper() + line[1:]) for line in card.verdict)
        headline = f'<p class="big">{outcome}</p><p>{". ".join(remarks)}.</p>'
    elif is_federated and scores.now is not None and scores.alone is not None:
        headline = html_layout.render_score_disc(
            format_score(scores.alone, metric), format_score(scores.now, metric)
        )
    return headline + html_layout.render_html_table(
        rows, ("measured on held-out rows", title), "numbers"
    )


def _render_importance(card: ModelCard) -> str:
    rows = list_importance_rows(card.importance, card.importance_intervals)
    return html_layout.render_html_table(rows, HEADER, "numbers") if rows else ""


def _render_validation(card: ModelCard) -> str:
    if card.validation is None:
        return ""
    event = escape(f"{card.target} = {card.positive}")
    about = f"<p>The risk of {event} on the exporting device's held-out rows. Perfect calibration has slope 1 and intercept 0.</p>"
    return about + html_layout.render_html_table(
        list_validation_rows(card.validation), ("measure", "value (95 % interval)"), "numbers"
    )


def _render_site_validation(card: ModelCard) -> str:
    report = card.site_validation
    if report is None:
        return ""
    header, *rows = format_table(report)
    # An interval stays on one line.
    rows = [[cell.replace(", ", ",\N{NO-BREAK SPACE}") for cell in row] for row in rows]
    parts = [
        f"<p>{escape(' '.join(list_footnotes(report)))}</p>",
        html_layout.render_html_table(rows, header, "sites"),
    ]
    plot = build_forest_plot(report)
    if plot is not None:
        image = b64encode(render_svg(plot).encode()).decode()
        parts.append(
            f'<img src="data:image/svg+xml;base64,{image}" alt="Forest plot of the values in the table above">'
        )
    return "".join(parts)


def _render_odds_ratios(card: ModelCard) -> str:
    ratios = card.odds_ratios[:MAX_COLUMNS_SHOWN]
    if not ratios:
        return ""
    event = escape(f"{card.target} = {card.positive}")
    about = f"<p>The odds of {event}. The fit is penalized, so the ratios have no intervals; a study's regression gives those.</p>"
    rows = [(f"{ratio.name}, {ratio.basis}", _format_ratio(ratio.odds_ratio)) for ratio in ratios]
    return about + html_layout.render_html_table(rows, ("feature", "odds ratio"), "numbers")


def _format_ratio(ratio: float) -> str:
    """Format an odds ratio. One that is close to 1, as per unit of a large quantity, gets more
    decimals.
    """
    if 0.0 < abs(ratio - 1.0) < 0.01:
        return f"{ratio:.5f}"
    return format_number(ratio)


def _list_details(card: ModelCard) -> Iterable[tuple[str, str]]:
    settings = ", ".join(f"{name} {value}" for name, value in card.settings.items())
    target = f"{card.target}: {', '.join(card.classes)}" if card.classes else card.target
    facts = [
        ("predicts", target),
        (
            "derived columns",
            "; ".join(f"{name} = {text}" for name, text in card.derived_columns.items()),
        ),
        ("trained on rows where", card.population or ""),
        (get_alpha_label(card.model, card.target) or "", f"{card.alpha:g}"),
        ("settings", settings),
        ("training", _describe_protocol(card)),
        ("privacy", _describe_privacy(card)),
        ("disclosed in training", "; ".join(card.disclosures)),
        ("prediction rule", card.predicts),
        ("classes without training rows", ", ".join(card.classes_without_rows)),
        ("written", f"{card.made}, by Chinwag {card.version}"),
        ("task", card.id),
    ]
    return ((name, value) for name, value in facts if name and value)


def _describe_protocol(card: ModelCard) -> str:
    if card.privacy == "open":
        return f"gossip averaging, epoch {card.epoch}, {card.scores.exchanges:,} exchanges by this device"
    return f"secure aggregation, epoch {card.epoch}"


def _describe_privacy(card: ModelCard) -> str:
    if card.epsilon is not None:
        return (
            f"the shared model is differentially private, with a total epsilon of {card.epsilon:g}"
        )
    if card.privacy != "open" and card.peers == 1:
        return "none: this local model was fitted to one device's rows alone"
    parts = ["each device's sums were masked, and the members saw their total"]
    if card.privacy == "open":
        parts = ["open: the partner of an exchange sees this device's sums"]
    if card.updates:
        parts.append(f"update policy: {card.updates}")
    parts.append(
        "no noise was added, so anyone who took part can sometimes work out one person's values"
    )
    return "; ".join(parts)


def _list_columns(card: ModelCard) -> Iterable[tuple[str, ...]]:
    numeric = [column for column in card.columns if not column.source]
    for source, description in describe_source_columns(card.columns).items():
        yield source, "", description, ""
    for name in card.local_columns:
        yield name, "", "text, learned on the exporting device alone", ""
    for column in numeric[:MAX_COLUMNS_SHOWN]:
        has_range = column.low is not None and column.high is not None
        span = f"{column.low:g} to {column.high:g}" if has_range else ""
        yield column.name, column.unit or "", span, f"{column.fill:.6g}"
    if len(numeric) > MAX_COLUMNS_SHOWN:
        yield f"and {len(numeric) - MAX_COLUMNS_SHOWN:,} more", "", "", ""

"""The values of the options of `chinwag task new` and `chinwag task accept`.

Each field has the name of a click parameter, and None means that the option was not given.
`evaluation_options.py` collects the options on splitting and serving separately.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal

if TYPE_CHECKING:
    from ..consent.term_options import TermOptions
    from .series_kinds import KindChoice

Pairs = tuple[tuple[str, str], ...]
"""The values of a repeated option of the form COLUMN=VALUE."""


@dataclass(frozen=True, kw_only=True)
class JoinOptions:
    """The options of both commands. `sheet` combines --sheet, --header, --pivot and --carry."""

    source: str | None
    sheet: str | None
    test: str | None
    holdout: float | None
    is_sure: bool
    propose: bool | None
    cluster: str | None
    share_rare_columns: bool | None

    # Pictures, sounds and text
    text: str | None
    encoder: str | None

    # Vertical tasks
    timezone: str | None
    duplicates: str | None
    reuse_identifiers: bool


@dataclass(frozen=True, kw_only=True)
class AcceptOptions(JoinOptions):
    """The options of `chinwag task accept`. `texts` holds the values of --map."""

    texts: tuple[str, ...]
    classes: tuple[str, ...]
    at_once: bool
    terms: TermOptions

    # Vertical tasks
    predictions: str | None
    disclose_values: bool


@dataclass(frozen=True, kw_only=True)
class NewOptions(JoinOptions):
    """The options of `chinwag task new`. `texts` holds the values of --category, and `meanings`
    those of --map.
    """

    about: str
    ends: int | None
    is_dry_run: bool

    # Data
    target: tuple[str, ...]
    drop: tuple[str, ...]
    define: tuple[str, ...]
    where: tuple[str, ...]
    keep: tuple[str, ...]
    kinds: Pairs
    meanings: Pairs
    units: Pairs
    ranges: Pairs
    classes: tuple[str, ...]
    texts: Pairs
    parts: Pairs
    has_gaps: bool | None

    # Model
    model: str | None
    is_auto_model: bool
    alpha: float | None
    components: int | None
    size: int | None
    gamma: float | None
    hidden: tuple[int, ...] | None
    strategy: str | None
    auto_tune: bool | None
    solver: str | None
    seed: int | None
    encoding: str

    # Forecasts
    forecast: str | None
    by: str | None
    horizon: int | None
    step: int | None
    time_column: str | None
    readings: tuple[KindChoice, ...]
    is_counter: bool | None

    # Boosted trees
    rounds: int | None
    learning_rate: float | None
    depth: int | None
    bins: int | Literal["auto", "tails"] | None
    min_leaf: int | None
    column_fraction: float | None
    patience: int | None
    balance_classes: bool

    # Privacy
    privacy: str | None
    updates: str | None
    epsilon: float | None
    allows_few_rows: bool
    colluders: int | None
    protocol: str | None

    # Sites
    expect: tuple[str, ...]
    min_peers: int | None
    wait_for_absent: int | None
    min_rows: int
    max_rows: int | None
    min_version: str | None
    is_evaluated: bool
    is_validated: bool
    clusters: str | None
    optional_columns: bool

    # Vertical tasks
    join_on: str | None
    partners: tuple[str, ...]
    splines: bool
    id_kind: str | None
    bucket_s: int | None

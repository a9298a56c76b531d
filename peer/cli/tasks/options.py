"""The click options that describe a new task. `card.py` converts their values to `TaskOptions`.

This module imports nothing heavy, because `chinwag --help` loads it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import click

from ...privacy.accounting import MAX_EPSILON, MIN_EPSILON
from ..datasets.options import ColumnValueParam, column_type_option, value_map_option
from .parameter_types import (
    BinsParam,
    EndDateParam,
    HiddenLayersParam,
    ModelParam,
    PrivacyParam,
    WaitParam,
)

Decorator = Callable[[Any], Any]

POSITIVE: Final = click.IntRange(1)
FRACTION: Final = click.FloatRange(0, 1, min_open=True)

updates_option: Final = click.option(
    "--updates",
    type=click.Choice(["per-site", "batched", "immediate"]),
    metavar="POLICY",
    help="When changed rows enter a secure model. per-site: once enough of a site's rows are new, which mixes edits. batched: "
    "once three devices have new rows, which mixes devices. immediate: at once (default: as chosen at init, or batched).",
)

at_once_option: Final = click.option(
    "--at-once",
    is_flag=True,
    help="With secure aggregation, waive the release rule: do not wait for new rows elsewhere.",
)

share_rare_columns_option: Final = click.option(
    "--share-rare-columns/--no-share-rare-columns",
    default=None,
    help="In a task with optional columns, also sum those that too few devices have or lack. Others can then derive sums of your rows.",
)

COLUMN_OPTIONS: Final = (
    click.option(
        "--target",
        metavar="COLUMN",
        multiple=True,
        help="Column to predict (default: the one given to init). Repeat for several.",
    ),
    click.option("--drop", metavar="COLUMN", multiple=True, help="Exclude a column."),
    click.option(
        "--define",
        metavar='"NAME = EXPRESSION"',
        multiple=True,
        help="Derive a column on every device, as in a study.",
    ),
    click.option(
        "--where",
        metavar="CONDITION",
        multiple=True,
        help="Use only the rows that meet a condition, e.g. 'age >= 18'.",
    ),
    click.option(
        "--keep",
        metavar="COLUMN",
        multiple=True,
        help="Use a column as a feature although a derived target depends on it.",
    ),
    column_type_option,
    value_map_option,
    click.option(
        "--unit",
        "units",
        type=ColumnValueParam("COLUMN=UNIT"),
        multiple=True,
        help="Measurement unit of a column, e.g. temp=°C.",
    ),
    click.option(
        "--range",
        "ranges",
        type=ColumnValueParam("COLUMN=LOW:HIGH"),
        multiple=True,
        help="Valid range of a column, e.g. temp=-40:120.",
    ),
    click.option(
        "--class",
        "classes",
        metavar="A,B,C",
        multiple=True,
        help="Additional classes that your file lacks.",
    ),
    click.option(
        "--category",
        "texts",
        type=ColumnValueParam("COLUMN=A,B"),
        multiple=True,
        help="Additional categories that your file lacks.",
    ),
    click.option(
        "--propose/--no-propose",
        default=None,
        help="Let participants add their own classes and categories (default: yes, with one target).",
    ),
    click.option(
        "--parts",
        type=ColumnValueParam("COLUMN=PARTS"),
        multiple=True,
        help="Features to derive from a date column: weekday, hour, season, years.",
    ),
    click.option(
        "--gaps/--no-gaps",
        "has_gaps",
        default=None,
        help="Allow missing values, or refuse files that have any (default: allowed up to 32 columns, and wherever that is cheap; elsewhere, incomplete rows are left out).",
    ),
)

auto_tune_option = click.option(
    "--auto-tune/--no-auto-tune",
    default=None,
    help="Let a neural network's penalty and training follow the pooled rows (default: on, unless --alpha or --epsilon is given).",
)

MODEL_OPTIONS: Final = (
    click.option(
        "--model",
        type=ModelParam("auto"),
        metavar="MODEL",
        help="A model from below (default: lda or ridge). auto takes a neural network if the file favours one.",
    ),
    click.option(
        "--alpha",
        type=click.FloatRange(0),
        help="Regularization strength per row (default: depends on the model).",
    ),
    click.option(
        "--components", type=POSITIVE, help="Number of components of pca or truncated-svd."
    ),
    click.option(
        "--size",
        type=POSITIVE,
        help="Number of k-means clusters, random features, categories or imputation bins.",
    ),
    click.option(
        "--gamma",
        type=click.FloatRange(0),
        help="RBF kernel coefficient of the rff models (default: 1/columns).",
    ),
    auto_tune_option,
    click.option(
        "--hidden", type=HiddenLayersParam(), help="Sizes of the hidden layers, e.g. 64,32."
    ),
    click.option(
        "--strategy",
        type=click.Choice(["mean", "median", "most-frequent"]),
        help="Imputation strategy for missing values.",
    ),
    click.option(
        "--solver", type=click.Choice(["sgd", "adam"]), help="Optimizer of a neural network."
    ),
    click.option("--seed", type=click.IntRange(0), help="Random seed shared by all devices."),
    click.option(
        "--encoding",
        type=click.Choice(["int8", "f32"]),
        default="int8",
        show_default=True,
        help="Wire encoding of weights.",
    ),
)

TREE_OPTIONS: Final = (
    click.option("--rounds", type=POSITIVE, help="Maximum number of boosting rounds."),
    click.option("--learning-rate", type=FRACTION, help="Shrinkage of each tree (default: 0.2)."),
    click.option(
        "--depth", type=click.IntRange(1, 16), help="Maximum depth, up to 16 (default: 8)."
    ),
    click.option(
        "--bins",
        type=BinsParam(),
        metavar="N|auto|tails",
        help="Histogram bins per numeric column, up to 255. auto chooses them in training, and tails also isolates extreme values (default: tails).",
    ),
    click.option(
        "--min-leaf", type=POSITIVE, help="Minimum rows per leaf, over all devices (default: 20)."
    ),
    click.option(
        "--column-fraction",
        type=FRACTION,
        help="Fraction of the columns tried on each level (default: about 0.25).",
    ),
    click.option(
        "--patience",
        type=click.IntRange(0),
        help="Stop after this many rounds without gain; 0 never (default: 15).",
    ),
    click.option(
        "--balance-classes",
        is_flag=True,
        help="Give every class the same total weight in training. --class-weight changes only this device's predictions.",
    ),
)

PRIVACY_OPTIONS: Final = (
    click.option(
        "--privacy",
        type=PrivacyParam(),
        metavar="secure|open",
        help="secure: others see totals, which can still expose a rare row. open: they see each device's statistics "
        "(default: secure where possible).",
    ),
    updates_option,
    click.option(
        "--epsilon",
        type=click.FloatRange(MIN_EPSILON, MAX_EPSILON),
        help="Train once with differential privacy; smaller is more private. Declare --class and --category; --range saves budget.",
    ),
    click.option(
        "--allow-few-rows",
        "allows_few_rows",
        is_flag=True,
        help="With --epsilon: create the task although this file's size suggests too few rows in all.",
    ),
    click.option(
        "--colluders",
        type=POSITIVE,
        help="Number of colluding devices that secure aggregation protects against (default: 1).",
    ),
    click.option(
        "--protocol",
        # The first two are older spellings of --privacy.
        type=click.Choice(["gossip", "synchronous", "robust"]),
        metavar="robust",
        help="Train in the open, with rounds that tolerate poisoned weights.",
    ),
)

SITE_OPTIONS: Final = (
    click.option(
        "--expect",
        metavar="DEVICE",
        multiple=True,
        help="Device that the first model waits for (default: all members under batched, and otherwise those that are online).",
    ),
    click.option(
        "--min-peers",
        type=POSITIVE,
        help="Start once this many devices take part, and never use fewer (default: 2; with secure aggregation, 3 and the expected ones).",
    ),
    click.option(
        "--wait-for-absent",
        type=WaitParam(),
        help="How long an update waits for contributors that are offline (default: 3d). Models fitted from one sum keep their rows "
        "without waiting.",
    ),
    click.option(
        "--min-rows",
        type=POSITIVE,
        default=20,
        show_default=True,
        help="Rows that a device needs to contribute.",
    ),
    click.option(
        "--max-rows",
        type=POSITIVE,
        help="With secure aggregation, the most rows per device (default: no limit).",
    ),
    click.option(
        "--min-version",
        metavar="X.Y.Z",
        help="Exclude devices that run an older version of Chinwag.",
    ),
    click.option(
        "--evaluate",
        "is_evaluated",
        is_flag=True,
        help="Also aggregate the model's scores on each device's held-out rows.",
    ),
    click.option(
        "--validate",
        "is_validated",
        is_flag=True,
        help="Also score each site on a model of the others; see `chinwag validate`.",
    ),
    click.option(
        "--clusters",
        metavar="K|auto|A,B",
        help="Train a model per cluster of devices: K clusters, as many as help, or named ones that owners declare with --cluster.",
    ),
    click.option(
        "--optional-columns",
        is_flag=True,
        help="Refit the model for devices that lack columns, and leave out rare columns.",
    ),
)

GENERAL_OPTIONS: Final = (
    click.option(
        "--about", default="", help="Purpose of the task, shown to the owners of other devices."
    ),
    click.option("--ends", type=EndDateParam(), help="The last day of the task (default: none)."),
    click.option(
        "--dry-run",
        "is_dry_run",
        is_flag=True,
        help="Show the task, and with --epsilon the expected noise, but create nothing.",
    ),
)

DEVICE_OPTIONS: Final = (
    click.option(
        "--cluster",
        metavar="NAME",
        help="Declare the cluster of this device, which then aggregates by itself.",
    ),
    share_rare_columns_option,
)

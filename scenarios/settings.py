"""The schema of scenario files: tables and settings with their defaults, bounds and descriptions.

The parser, its error messages and `docs/reference/scenarios.md` all follow these declarations. In a
file, any setting of the tables in `TABLES` may be given as a list, which makes it an axis of a
parameter sweep.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any, Final, Literal, get_args

import msgspec
from msgspec import Meta

from peer.core.overlay.partial_view import MAX_NEIGHBOURS
from peer.drafting.options import (
    NO_CLUSTERS,
    Clusters,
    DraftError,
    TaskOptions,
    UpdatePolicy,
    normalize_settings,
)
from peer.drafting.rules import apply_rules
from peer.home.toml import Table, suggest_spelling
from peer.learning.model_plugins import list_all_kinds
from peer.tabular.io.formats.sklearn_datasets import DATASETS
from protocol.cards.forecasts import FORECAST_MODEL, MAX_HORIZON_STEPS
from protocol.custom_models.messages import MAX_ROUNDS
from protocol.model_registry import KINDS
from protocol.secagg.attendance import MAX_WAIT_FOR_ABSENT_S

from .reporting.results import DEFAULT_WITHIN
from .sim.inputs_and_results import ATTACK_KINDS

Share = Annotated[float, Meta(ge=0, le=1)]

PeerList = Annotated[tuple[int | str, ...], Meta(min_length=1)]
"""Peers by their zero-based indices, their names or the names of their sites."""

LIST_SETTINGS: Final = (
    ("attack", "peers"),
    ("data", "drop"),
    ("peers", "speeds"),
    ("network", "uplinks_bytes_per_s"),
)
"""The settings whose value is a list, and which therefore cannot be swept."""

STRUCTURED_PARTITIONS: Final = ("sites", "vertical", "permuted", "shifted", "targets", "logs")
"""The partitions that also determine the rows themselves, or each peer's test rows."""

PARTITIONS: Final = (
    "iid",
    "dirichlet",
    "shards",
    "quantity",
    "features",
    "files",
    *STRUCTURED_PARTITIONS,
)

if TYPE_CHECKING:
    ModelName = str
else:
    ModelName = Literal[tuple(list_all_kinds())]


class Data(Table, frozen=True):
    """The `[data]` table, which selects the dataset and how it is partitioned among peers.

    `alpha` applies to the dirichlet and quantity partitions, and `shards` to the shards partition.
    """

    source: Annotated[
        str,
        Meta(
            description="digits, breast_cancer, wine, iris, diabetes, synthetic, CSV files, arrays or a media folder"
        ),
    ] = "digits"
    target: Annotated[str | None, Meta(description="target column of the CSV files")] = None
    drop: Annotated[
        tuple[str, ...] | None,
        Meta(description="list of columns to exclude, as in task new --drop"),
    ] = None
    encoder: Annotated[
        str | None,
        Meta(description="encoder of a media folder, as in task new --encoder"),
    ] = None
    define: Annotated[
        str | None,
        Meta(
            description="derived columns, one NAME = EXPRESSION per line, as in task new --define"
        ),
    ] = None
    where: Annotated[
        str | None, Meta(description="condition that the rows must meet, as in task new --where")
    ] = None
    partition: Annotated[str, Meta(description="how rows are partitioned among peers")] = "iid"
    alpha: Annotated[
        float, Meta(gt=0, le=1e6, description="concentration: 0.1 is severe skew, 100 hardly any")
    ] = 0.1
    shards: Annotated[int, Meta(ge=1, le=100, description="label-sorted shards per peer")] = 2
    least: Annotated[int, Meta(ge=1, description="minimum rows per peer")] = 2
    test: Annotated[
        Annotated[float, Meta(gt=0, lt=1)] | str,
        Meta(description="fraction of rows held out for testing, or a table of test rows"),
    ] = 0.25
    rows: Annotated[
        Annotated[int, Meta(ge=2)] | None,
        Meta(description="maximum rows per file or dataset; all if not set"),
    ] = None
    site: Annotated[
        str | None,
        Meta(description="column or array that names each row's site, for the sites partition"),
    ] = None
    late_rows: Annotated[
        Annotated[int, Meta(ge=2)] | None,
        Meta(
            description="periods in the log of a late peer, for the logs partition; all if not set"
        ),
    ] = None
    grows_every_s: Annotated[
        Annotated[float, Meta(ge=0.1)] | None,
        Meta(description="interval at which each peer appends rows; files are complete if not set"),
    ] = None
    initial: Annotated[
        float, Meta(gt=0, lt=1, description="fraction of its rows with which a growing file starts")
    ] = 0.1

    def __post_init__(self) -> None:
        if self.partition not in PARTITIONS and not self.has_partition_function:
            hint = suggest_spelling(self.partition, PARTITIONS)
            raise ValueError(
                f'partition: {self.partition!r} is not known.{hint} Name a function as "FILE.py:NAME"'
            )

    @property
    def has_partition_function(self) -> bool:
        return ":" in self.partition

    def omit_partition(self) -> Data:
        """Return the table without the settings that only divide the same rows among the peers."""
        partition = self.partition if self.partition in STRUCTURED_PARTITIONS else "iid"
        names = ("alpha", "shards", "least", "grows_every_s", "initial")
        defaults = {name: getattr(Data(), name) for name in names}
        return msgspec.structs.replace(self, partition=partition, **defaults)

    @property
    def has_file_source(self) -> bool:
        """True unless the source is a bundled or synthetic dataset."""
        return self.source not in (*DATASETS, "synthetic")


class Peers(Table, frozen=True):
    """The `[peers]` table, which sets the number of peers, the topology and the fractions of
    atypical peers.

    Late, slow and relay peers are taken from the end of the peer list. They need no shuffling
    because the partition is already random.
    """

    count: Annotated[
        Annotated[int, Meta(ge=1, le=100_000)] | None,
        Meta(description="number of peers; with files, one for each"),
    ] = None
    topology: Annotated[
        str,
        Meta(
            description="full, ring, torus, exponential, regular, cities, an edge list file or a name in [graphs]"
        ),
    ] = "full"
    degree: Annotated[
        int,
        Meta(
            ge=1,
            le=100_000,
            description="neighbours of each peer, or of each city, in regular and cities",
        ),
    ] = 4
    cities: Annotated[
        int,
        Meta(
            ge=2, le=10_000, description="number of fully connected clusters in the cities topology"
        ),
    ] = 10
    late: Annotated[Share, Meta(description="fraction of peers that join late")] = 0.0
    late_at_s: Annotated[float, Meta(ge=0, description="time at which late peers join")] = 30.0
    slow: Annotated[Share, Meta(description="fraction of peers with a slow CPU")] = 0.0
    slow_cpu: Annotated[float, Meta(gt=0, le=1, description="relative CPU speed of slow peers")] = (
        0.1
    )
    speeds: Annotated[
        tuple[Annotated[float, Meta(ge=0.001, le=1000)], ...] | None,
        Meta(description="list with the relative CPU speed of each peer"),
    ] = None
    relays: Annotated[Share, Meta(description="fraction of peers without data")] = 0.0
    view: Annotated[
        Annotated[int, Meta(ge=16, le=MAX_NEIGHBOURS)] | None,
        Meta(description="peers that each may know; a daemon's 512, but 16 above 64 open peers"),
    ] = None


class NetworkTable(Table, frozen=True):
    """The `[network]` table of a scenario file, which sets the latency, bandwidth and packet loss
    of links between peers.

    All pairs of peers have the same conditions unless `latency_across` is set.
    """

    latency_ms: Annotated[float, Meta(ge=0, le=60_000, description="median one-way delay")] = 5.0
    latency_spread: Annotated[
        float, Meta(ge=0, le=3, description="log-normal spread of the delay from packet to packet")
    ] = 0.3
    latency_across: Annotated[
        float, Meta(ge=0, le=3, description="log-normal spread of the delay from pair to pair")
    ] = 0.0
    bytes_per_s: Annotated[
        Annotated[float, Meta(gt=0)] | None,
        Meta(description="bandwidth of a link; no limit if not set"),
    ] = None
    uplink_bytes_per_s: Annotated[
        Annotated[float, Meta(gt=0)] | None,
        Meta(description="upload bandwidth of a peer, shared by its links; no limit if not set"),
    ] = None
    uplinks_bytes_per_s: Annotated[
        tuple[Annotated[float, Meta(gt=0)], ...] | None,
        Meta(description="list with the upload bandwidth of each peer"),
    ] = None
    loss: Annotated[float, Meta(ge=0, lt=1, description="packet loss rate")] = 0.0

    def __post_init__(self) -> None:
        if self.uplink_bytes_per_s is not None and self.uplinks_bytes_per_s is not None:
            raise ValueError("takes either uplink_bytes_per_s or uplinks_bytes_per_s")


class Churn(Table, frozen=True):
    """The `[churn]` table, which determines when peers are online. A peer shuts down cleanly and
    resumes from its persisted state.
    """

    kind: Annotated[
        Literal["none", "phones", "sessions", "shifts", "trace"],
        Meta(description="availability model"),
    ] = "none"
    online: Annotated[
        float, Meta(gt=0, lt=1, description="fraction of the time that a peer is online")
    ] = 0.5
    day_s: Annotated[float, Meta(ge=1, description="length of a day")] = 600.0
    session_s: Annotated[
        float,
        Meta(ge=0.1, description="mean (phones) or median (sessions) duration of an online period"),
    ] = 60.0
    trace: Annotated[
        str | None, Meta(description="CSV file with the columns peer, on_s, off_s")
    ] = None
    until_s: Annotated[
        Annotated[float, Meta(ge=0)] | None,
        Meta(description="time after which all peers stay online; never if not set"),
    ] = None


class Attack(Table, frozen=True):
    """The `[attack]` table of a scenario file, which sets the fraction of Byzantine peers and their
    attack.

    Attackers are taken from the start of the peer list, whereas late and slow peers are taken from
    its end.
    """

    kind: Annotated[
        Literal[
            "none",
            "sign_flip",
            "noise",
            "label_flip",
            "stale_replay",
            "silence",
            "garbage_bytes",
            "false_sizes",
        ],
        Meta(description="behaviour of the Byzantine peers"),
    ] = "none"
    share: Annotated[Share, Meta(description="fraction of peers that are Byzantine")] = 0.1
    peers: Annotated[
        PeerList | None, Meta(description="list of the Byzantine peers, instead of a share")
    ] = None
    at_s: Annotated[float, Meta(ge=0, description="time at which the attack starts")] = 0.0


Count = Annotated[int, Meta(ge=0, le=1000)]


class Upkeep(Table, frozen=True):
    """The `[upkeep]` table, which turns the peers into unattended loggers with an exact model and
    boosted trees on each log.

    It sets how often each kind of event happens. The days and devices are drawn from the seed.
    """

    days: Annotated[
        Annotated[int, Meta(ge=1, le=3650)] | None,
        Meta(description="length of the run; no upkeep if not set"),
    ] = None
    appends_every_days: Annotated[
        int,
        Meta(
            ge=1, le=30, description="days between new readings, which also come with every event"
        ),
    ] = 30
    sleeps: Annotated[
        Count, Meta(description="times that a logger is switched off for up to eight days")
    ] = 0
    rotations: Annotated[
        Count, Meta(description="times that a log is replaced by a nearly empty one")
    ] = 0
    locks: Annotated[
        Count, Meta(description="times that a log cannot be read for up to eight days")
    ] = 0
    windows: Annotated[Count, Meta(description="loggers that keep only their latest 40 rows")] = 0
    partitions: Annotated[
        Count, Meta(description="times that the network is split in half for up to eight days")
    ] = 0
    restores: Annotated[
        Count, Meta(description="times that a home folder is restored from a backup")
    ] = 0
    replacements: Annotated[
        Annotated[int, Meta(ge=0, le=8)],
        Meta(description="loggers that fail, and are revoked and replaced"),
    ] = 0


SETTING_NAMES: Final = {
    "open": 'privacy = "open" (instead of privacy = "sums")',
    "secure": 'privacy = "sums"',
    "wait": "wait_for_absent",
    "robust": 'rounds = "robust"',
    "auto_bins": 'bins = "auto" or "tails"',
    **{name: name for name in ("epsilon", "updates", "min_rows", "clusters", "auto_tune")},
}
"""The names in `[protocol]` of the features that the rules on task options refer to."""


class Protocol(Table, frozen=True):
    """The `[protocol]` table, which selects the model, the privacy mode, the contribution
    thresholds and the exchange period.
    """

    model: Annotated[ModelName, Meta(description="the model")] = "lda"
    alpha: Annotated[
        Annotated[float, Meta(ge=0, le=1e6)] | None,
        Meta(description="L2 penalty per row; the task default if not set"),
    ] = None
    encoding: Annotated[Literal["int8", "f32"], Meta(description="wire encoding of weights")] = (
        "int8"
    )
    min_rows: Annotated[int, Meta(ge=1, description="minimum rows for a peer to contribute")] = 1
    min_peers: Annotated[
        int, Meta(ge=1, description="minimum number of peers before any contributes")
    ] = 1
    period_s: Annotated[
        Annotated[float, Meta(ge=0.01, le=3600)] | None,
        Meta(description="seconds between exchanges; adaptive if not set"),
    ] = None
    lost_after_s: Annotated[
        float, Meta(ge=1, description="timeout after which a silent neighbour is considered lost")
    ] = 60.0
    size: Annotated[
        Annotated[int, Meta(ge=1, le=2**16)] | None,
        Meta(description="the model's size, as in `task new --size`; its default if not set"),
    ] = None
    bins: Annotated[
        Annotated[int, Meta(ge=2, le=255)] | Literal["auto", "tails"] | None,
        Meta(description="histogram bins of boosted trees; 32 if not set"),
    ] = None
    auto_tune: Annotated[
        bool, Meta(description="let a neural network's penalty and training follow the pooled rows")
    ] = False
    horizon: Annotated[
        Annotated[int, Meta(ge=1, le=MAX_HORIZON_STEPS)] | None,
        Meta(description="steps that the model forecast covers; a day if not set"),
    ] = None
    mixture: Annotated[
        bool,
        Meta(
            description="score the mixture that devices serve, instead of the shared forecast model"
        ),
    ] = False
    use: Annotated[
        Literal["shared", "personalized", "local", "best", "auto"],
        Meta(description="variant of the model that is scored"),
    ] = "shared"
    privacy: Annotated[
        Literal["open", "sums"],
        Meta(description="open: gossip averaging; sums: secure aggregation"),
    ] = "open"
    updates: Annotated[UpdatePolicy, Meta(description="update policy of secure aggregation")] = (
        "batched"
    )
    wait_for_absent: Annotated[
        Annotated[int, Meta(ge=0, le=MAX_WAIT_FOR_ABSENT_S)] | None,
        Meta(
            description="seconds for which a secure update waits for offline contributors; 3 days if not set"
        ),
    ] = None
    rounds: Annotated[
        Literal["gossip", "robust"], Meta(description="round protocol of an open task")
    ] = "gossip"
    absent: Annotated[
        Literal["auto", "kept", "forgotten"],
        Meta(description="an offline peer's rows in an open task; auto follows task new"),
    ] = "auto"
    clusters: Annotated[
        int, Meta(ge=1, le=8, description="maximum number of clusters, chosen by validation loss")
    ] = 1
    epsilon: Annotated[  # The upper bound is the default cap on a device's privacy budget.
        Annotated[float, Meta(ge=0.1, le=10)] | None,
        Meta(description="differential privacy of secure aggregation; no noise if not set"),
    ] = None

    def __post_init__(self) -> None:
        try:
            warnings = apply_rules(self.to_options(), SETTING_NAMES).warnings
        except DraftError as error:
            warnings = (str(error),)
        if warnings:  # A setting without effect would make the results misleading.
            raise ValueError(warnings[0].removesuffix("."))
        if self.absent != "auto" and self.privacy != "open":
            raise ValueError('absent applies only to privacy = "open"')
        if self.horizon is not None and self.model != FORECAST_MODEL:
            raise ValueError(f"{self.model} has no horizon")
        if self.mixture and self.model != FORECAST_MODEL:
            raise ValueError(f"{self.model} has no mixture")
        for name in ("size", "bins"):
            if getattr(self, name) is not None and name not in KINDS[self.model].settings:
                raise ValueError(f"{self.model} has no {name}")

    def to_options(self) -> TaskOptions:
        """Return the settings that are options of a task."""
        names = ("size", "bins", "auto_tune")
        settings = {name: getattr(self, name) for name in names if getattr(self, name)}
        # A scenario states these itself, so that the planner's defaults do not change a file.
        if "auto_tune" in KINDS[self.model].settings:
            settings["auto_tune"] = self.auto_tune
        if KINDS[self.model].is_boosted and self.bins is None:
            settings["auto_bins"] = False
        return TaskOptions(
            model=self.model,
            settings=normalize_settings(settings),
            is_robust=self.rounds == "robust",
            privacy=self.privacy,
            updates=self.updates if self.privacy == "sums" else None,
            epsilon=self.epsilon,
            wait_for_absent=self.wait_for_absent,
            min_rows=self.min_rows,
            clusters=Clusters(self.clusters, is_pruned=True) if self.clusters > 1 else NO_CLUSTERS,
        )


class ModelTable(Table, frozen=True):
    """The `[model]` table, which replaces the built-in model by the user's own. A function is named
    as "FILE.py:NAME".
    """

    build: Annotated[str | None, Meta(description="function that returns a new model")] = None
    train: Annotated[
        str | None, Meta(description="function that trains a model on a peer's rows for one round")
    ] = None
    score: Annotated[
        str | None,
        Meta(description="function that scores a model on test rows; accuracy or R² if not set"),
    ] = None
    task: Annotated[Literal["classification", "regression"], Meta(description="kind of target")] = (
        "classification"
    )
    features: Annotated[
        Literal["standardized", "raw"],
        Meta(description="scaling of the features; raw for arrays if not set"),
    ] = "standardized"


OWN_GOSSIP: Final = "chinwag"
"""The value of `[algorithm] peer` that selects Chinwag's round protocol in a sweep."""


class Algorithm(Table, frozen=True):
    """The `[algorithm]` table, which defines the rounds of an experiment with the user's own model
    or rule.
    """

    peer: Annotated[
        str | None,
        Meta(description="subclass of chinwag.Peer that each peer runs, or chinwag for its gossip"),
    ] = None
    partners: Annotated[
        str | None,
        Meta(description="function that chooses the neighbours whose models a peer receives"),
    ] = None
    merge: Annotated[
        str | None, Meta(description="function that combines a peer's model with the received ones")
    ] = None
    rounds: Annotated[
        Annotated[int, Meta(ge=1, le=MAX_ROUNDS)] | None,
        Meta(description="number of rounds; as many as [stop] allows if not set"),
    ] = None
    train_s: Annotated[
        float,
        Meta(
            ge=0.05, le=1e6, description="virtual seconds that local training takes in each round"
        ),
    ] = 1.0
    deadline_s: Annotated[
        float, Meta(ge=0, le=86_400, description="longest wait for slower neighbours in a round")
    ] = 10.0

    def __post_init__(self) -> None:
        if self.peer is not None and (self.partners is not None or self.merge is not None):
            raise ValueError("takes either peer, or partners and merge")

    @property
    def has_rule(self) -> bool:
        """True if the user's code replaces Chinwag's round protocol."""
        if self.peer is not None:
            return self.peer != OWN_GOSSIP
        return self.partners is not None or self.merge is not None


class Stop(Table, frozen=True):
    """The `[stop]` table. A run ends after `seconds`, or earlier once every peer has completed
    `exchanges` exchanges.
    """

    seconds: Annotated[float, Meta(gt=0, le=1e7, description="virtual seconds")] = 60.0
    exchanges: Annotated[
        Annotated[int, Meta(ge=1)] | None,
        Meta(description="stop once every peer has completed this many exchanges"),
    ] = None
    sample_every_s: Annotated[float, Meta(ge=0.01, description="sampling interval for metrics")] = (
        1.0
    )


FAULT_VALUE_BOUNDS: Final[dict[str, tuple[float, float, bool]]] = {
    "crash": (0.0, 1.0, False),
    "cut": (0.0, 1.0, False),
    "slow_cpu": (0.001, 1.0, False),
    "slow_link": (1.0, 1e12, True),
    "bad_rows": (0.0, 100.0, True),
    "clock_jump": (-1e6, 1e6, True),
    "clock_drift": (-0.5, 0.5, True),
    "leave": (0.0, 1.0, False),
    "rows_change": (0.0, 1.0, False),
    "append": (0.0, 1.0, True),
    "correct": (0.0, 1.0, True),
}
"""The (minimum, maximum, is_required) of `value` for each fault kind that accepts one."""


class ScheduledFault(Table, frozen=True):
    """A `[[fault]]` entry, which schedules a fault for the listed `peers` or for a random `share`
    of the peers.
    """

    kind: Literal[
        "crash", "restart", "cut", "partition", "one_way", "clog", "slow_cpu", "clock_jump",
        "clock_drift", "full_disk", "leave", "rows_change", "stop", "join", "append", "correct",
        "approve", "slow_link", "bad_rows",
    ]  # fmt: skip
    at_s: Annotated[float, Meta(ge=0, description="start time")]
    until_s: Annotated[
        Annotated[float, Meta(ge=0)] | None, Meta(description="end time; permanent if not set")
    ] = None
    peers: Annotated[PeerList | None, Meta(description="indices, names or sites of peers")] = None
    share: Annotated[
        Annotated[float, Meta(gt=0, le=1)] | None, Meta(description="fraction of peers affected")
    ] = None
    value: Annotated[float | None, Meta(description="parameter of the fault, if it takes one")] = (
        None
    )

    def __post_init__(self) -> None:
        if (self.peers is None) == (self.share is None):
            raise ValueError("needs either peers or share")
        if self.until_s is not None and self.until_s < self.at_s:
            raise ValueError(
                f"ends before it starts: {self.kind} from {self.at_s:g} to {self.until_s:g} s"
            )
        is_momentary = self.kind in ("join", "append", "correct", "approve", "bad_rows")
        if self.until_s is not None and is_momentary:
            raise ValueError(f"{self.kind} takes no until_s")
        minimum, maximum, is_required = FAULT_VALUE_BOUNDS.get(self.kind, (0.0, 0.0, False))
        if self.value is None and is_required:
            raise ValueError(f"{self.kind} needs a value from {minimum:g} to {maximum:g}")
        if self.value is not None and self.kind not in FAULT_VALUE_BOUNDS:
            raise ValueError(f"{self.kind} takes no value")
        if self.value is not None and not minimum <= self.value <= maximum:
            raise ValueError(
                f"{self.kind} takes a value from {minimum:g} to {maximum:g}, not {self.value:g}"
            )


Measure = Literal[
    "mean",
    "worst",
    "median",
    "pooled",
    "alone",
    "fedavg",
    "scaffold",
    "exchanges",
    "kilobytes",
    "seconds_to_target",
    "kilobytes_to_target",
    "spread",
    "agreeing",
    "devices",
    "rows",
]

MEASURES: Final = get_args(Measure)


class Expectation(Table, frozen=True):
    """A `[[finding]]` entry of a scenario file: an assertion that a metric, such as the peers' mean
    score, lies within given bounds.
    """

    says: Annotated[str, Meta(description="description of the expectation")]
    measure: Measure
    minus: Annotated[
        Literal["mean", "worst", "median", "pooled", "alone", "fedavg", "scaffold", "constant"]
        | None,
        Meta(description="measure to subtract"),
    ] = None
    at_least: float | None = None
    at_most: float | None = None
    after_exchanges: Annotated[
        Annotated[int, Meta(ge=1)] | None,
        Meta(description="evaluate after this many exchanges; at the end if not set"),
    ] = None
    at_s: Annotated[
        Annotated[float, Meta(ge=0)] | None, Meta(description="evaluate at this time")
    ] = None
    peers: Annotated[
        Literal["all", "late", "slow", "others", "present"] | PeerList,
        Meta(description="peers to evaluate"),
    ] = "all"
    when: Annotated[dict[str, Any], Meta(description="only in cells with these settings")] = (
        msgspec.field(default_factory=dict)
    )
    among: Annotated[
        Literal["all", "woken"], Meta(description="peers that `devices` and `pooled` refer to")
    ] = "all"
    over: Annotated[
        Literal["each", "seeds"], Meta(description="bound each seed, or the mean over the seeds")
    ] = "each"

    def __post_init__(self) -> None:
        is_qualified = (self.minus, self.at_s, self.after_exchanges) != (None, None, None)
        if self.needs_target and is_qualified:
            raise ValueError(f"has {self.measure}, which takes no minus, at_s or after_exchanges")
        if self.among != "all" and not {self.measure, self.minus} & {"devices", "pooled"}:
            raise ValueError("has among, which applies only to devices and pooled")
        if self.at_least is None and self.at_most is None:
            raise ValueError("needs at_least or at_most")

    @property
    def needs_target(self) -> bool:
        return self.measure.endswith("_to_target")

    @property
    def baselines(self) -> list[str]:
        """The baselines that the expectation needs, apart from one for the target."""
        named = ("pooled" if self.measure == "agreeing" else self.measure, self.minus)
        return [name for name in ("pooled", "alone", "fedavg", "scaffold") if name in named]

    @property
    def quantity(self) -> str:
        """The name of the bounded value, such as "worst minus pooled"."""
        return f"{self.measure} minus {self.minus}" if self.minus else self.measure


TABLES: Final[dict[str, type[Table]]] = {
    "data": Data,
    "peers": Peers,
    "network": NetworkTable,
    "churn": Churn,
    "attack": Attack,
    "upkeep": Upkeep,
    "protocol": Protocol,
    "model": ModelTable,
    "algorithm": Algorithm,
    "stop": Stop,
}
"""Tables whose settings may be swept."""

ACTIVE_ATTACKS: Final = tuple(kind for kind in ATTACK_KINDS if kind != "copied_key")

SETTING_DEPENDENCIES: Final[dict[tuple[str, str], tuple[str, tuple[str, ...]]]] = {
    ("data", "alpha"): ("partition", ("dirichlet", "quantity")),
    ("data", "shards"): ("partition", ("shards",)),
    ("data", "late_rows"): ("partition", ("logs",)),
    ("data", "site"): ("partition", ("sites",)),
    ("peers", "degree"): ("topology", ("regular", "cities")),
    ("peers", "cities"): ("topology", ("cities",)),
    ("churn", "online"): ("kind", ("phones", "sessions", "shifts")),
    ("churn", "day_s"): ("kind", ("phones", "shifts")),
    ("churn", "session_s"): ("kind", ("phones", "sessions")),
    ("churn", "trace"): ("kind", ("trace",)),
    **{("attack", key): ("kind", ACTIVE_ATTACKS) for key in ("share", "peers", "at_s")},
    ("protocol", "encoding"): (
        "model",
        tuple(name for name, kind in list_all_kinds().items() if kind.is_trained),
    ),
    ("protocol", "updates"): ("privacy", ("sums",)),
}
"""Settings that take effect only if another setting in the same table has one of the listed
values.
"""


BaselineName = Literal["alone", "pooled", "fedavg", "scaffold", "best"]

MetricName = Literal[
    "accuracy", "balanced_accuracy", "auc", "average_precision", "recall", "precision", "log_loss",
    "r2", "rmse", "mae",
]  # fmt: skip


class ScenarioHeader(Table, frozen=True):
    """The `[scenario]` table, which holds the name, the description and the seeds."""

    name: Annotated[str | None, Meta(description="scenario name; the file name if not set")] = None
    about: Annotated[str, Meta(description="short description of the scenario")] = ""
    seeds: Annotated[
        tuple[Annotated[int, Meta(ge=0)], ...],
        Meta(min_length=1, description="every cell is run once with each"),
    ] = (1, 2, 3)
    release: Annotated[
        str | None,
        Meta(description="release of Chinwag whose defaults apply"),
    ] = None
    baselines: Annotated[
        tuple[BaselineName, ...] | None,
        Meta(description="baselines to compute; all that apply if not set"),
    ] = None
    metric: Annotated[
        MetricName | None, Meta(description="score of a built-in model; accuracy or R² if not set")
    ] = None
    within: Annotated[
        float, Meta(ge=0, le=1, description="distance of the target from the pooled score")
    ] = DEFAULT_WITHIN
    target: Annotated[
        float | None, Meta(description="score to reach; derived from the pooled score if not set")
    ] = None
    keep_weights: Annotated[
        bool, Meta(description="store each peer's final weights of your own model or algorithm")
    ] = False

"""Immutable inputs and outputs of a simulation. A `World` and a seed fully determine a run."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from peer.learning.encoded_dataset import Rows
from protocol.cards.tasks import Settings, Task
from protocol.secagg.cohort import MAX_COHORT_SIZE
from protocol.tensors import Array

from .peer_measurements import PeerMeasurements
from .scoring import Scorer
from .trace import TraceEvent

FAULTS: Final = (
    "crash", "restart", "cut", "partition", "one_way", "clog", "slow_cpu", "clock_jump",
    "clock_drift", "full_disk", "leave", "rows_change", "stop",
)  # fmt: skip
"""The kinds of injectable faults. `Fault` documents their parameters."""

RELAY_FAULTS: Final = ("broker_off", "bridge")
"""Additional fault kinds for worlds with two networks connected by a relay broker."""

ATTACK_KINDS: Final = (
    "sign_flip",
    "noise",
    "label_flip",
    "stale_replay",
    "silence",
    "garbage_bytes",
    "false_sizes",
    "copied_key",
)
"""The kinds of Byzantine behaviour, which `scenarios/sim/byzantine.py` implements."""


@dataclass(frozen=True, slots=True)
class Latency:
    """A log-normal model of one-way delay, with `median` in milliseconds and a minimum of 0.01 ms.

    `spread` is the standard deviation of the log delay between packets, and `across` is that
    between pairs of peers.
    """

    median: float = 1.0
    spread: float = 0.0
    across: float = 0.0


@dataclass(frozen=True, slots=True)
class NetworkConditions:
    """The latency, bandwidth, packet loss and topology of the simulated network.

    `loss` is the fraction of packets lost. Each loss causes a retransmission, and repeated losses
    break the connection. `topology` lists the undirected edges, or is None for a complete graph.
    `blocked_dials` lists the (dialler, listener) pairs whose dials a firewall drops.
    `bytes_per_s` limits each link, and `uplink_bytes_per_s` all outgoing links of a peer together.
    `uplinks_bytes_per_s` gives each peer its own value of the latter.
    """

    latency_ms: Latency = field(default_factory=Latency)
    bytes_per_s: float | None = None
    loss: float = 0.0
    topology: tuple[tuple[int, int], ...] | None = None
    blocked_dials: tuple[tuple[int, int], ...] = ()
    uplink_bytes_per_s: float | None = None
    uplinks_bytes_per_s: tuple[float, ...] | None = None


@dataclass(frozen=True, slots=True)
class PeerPlan:
    """The configuration of one simulated peer.

    `rows` is its data (None if it has none), `joins_at` its first start time, `cpu` its speed
    relative to a laptop, and `liar` an optional attack from `ATTACK_KINDS`.
    """

    name: str
    rows: Rows | None
    joins_at: float = 0.0
    cpu: float = 1.0
    liar: str | None = None
    test: Rows | None = None
    """The peer's own test rows, which replace those of the world."""
    lies_from: float = 0.0


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault that affects the peers with the indices `peers` from time `at` to `until`, or
    permanently if `until` is None.

    crash        Power fails, and the peer reboots at `until`. If `value` is 1, it fails during the
                 disk write of an exchange.
    restart      The daemon stops cleanly and restarts at `until`, or immediately.
    cut          A fraction `value` (default 1) of the peers' links break. Some stay half-open.
    partition    Traffic between these peers and the others is blocked and queued, as TCP would do.
    one_way      Traffic from these peers to the others is blocked; the reverse direction works.
    clog         All outgoing traffic is queued and then released in a burst.
    slow_cpu     The CPU speed is multiplied by `value`.
    slow_link    The peers send and receive at most `value` bytes per second.
    clock_jump   The clock is permanently shifted by `value` seconds.
    clock_drift  The clock runs fast by the fraction `value`.
    full_disk    The daemon stops at its next write and restarts at `until`.
    leave        The owner leaves the task and accepts it again at `until`. If `value` is 1, the
                 task state is erased.
    rows_change  The data is replaced by `rows`, or else only its leading fraction `value` is kept.
    approve      The owner grants the task's approval request, if there is one.
    stop         The device shuts down cleanly until `until`, as in churn.
    broker_off   The relay broker and all links through it go down.
    bridge       The two networks are joined until `until`.
    """

    at: float
    kind: str
    peers: tuple[int, ...]
    until: float | None = None
    value: float | None = None
    rows: Rows | None = None


@dataclass(frozen=True, slots=True)
class World:
    """The complete configuration of a run, apart from its seed. Times are in virtual seconds from
    the start.

    Attributes
    ----------
    classes
        The class labels, or an empty tuple if the task is not classification.
    lost_after_s
        The timeout after which a silent neighbour is considered permanently lost.
    exchanges
        If set, the run stops once every peer has committed this many exchanges.
    sync_ms
        The duration of a durable write. With 0, writes are instantaneous and cannot be interrupted.
    introductions
        The number of addresses that a starting peer discovers, as through mDNS or a static list. 0
        means all.
    view
        The maximum number of neighbours per peer. None selects the daemon's 512, or 16 for more
        than 64 peers, since full views would spend the run exchanging peer records.
    settings, is_evaluated
        The task card fields of the same names.
    card
        A task card that overrides the model fields above; its network, author and creation time are
        replaced. If None, a card is derived from the data.
    elsewhere
        The peers on a second network, which reach the others only through a relay broker.
    most_together
        The maximum cohort size for secure aggregation.
    compared_groups
        The named groups of peers whose models are compared at every sample.
    sites
        The site or file of each peer, if the partition gives each one.
    """

    peers: tuple[PeerPlan, ...]
    test: Rows
    model: str = "lda"
    classes: tuple[str, ...] = ()
    alpha: float = 0.001
    encoding: str = "int8"
    min_rows: int = 1
    min_peers: int = 1
    weather: NetworkConditions = field(default_factory=NetworkConditions)
    faults: tuple[Fault, ...] = ()
    period_s: float | None = None
    lost_after_s: float = 60.0
    seconds: float = 60.0
    sample_every_s: float = 1.0
    exchanges: int | None = None
    sync_ms: float = 0.0
    introductions: int = 8
    view: int | None = None
    settings: Settings | None = None
    is_evaluated: bool = False
    card: Task | None = None
    elsewhere: tuple[int, ...] = ()
    most_together: int = MAX_COHORT_SIZE
    protocol: str = "gossip"
    scorer: Scorer = field(default_factory=Scorer)
    variant: str = "shared"
    scores_alone: bool = True
    compared_groups: dict[str, frozenset[int]] = field(default_factory=dict)
    sites: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Sample:
    """The metrics of one peer at one point in time. `score` is None until the peer has a model.

    In the simulator, `bytes_sent` counts all protocol bytes. On a virtual LAN it counts all
    interface traffic, including TLS, TCP, mDNS and Ethernet headers. For daemons on loopback it
    counts only the task's messages.
    """

    at: float
    peer: int
    exchanges: int
    bytes_sent: int
    score: float | None
    named_scores: Mapping[str, float | None] = field(default_factory=dict)
    """The dictionary that the user's `score` returned, if it returns one."""


@dataclass(frozen=True, slots=True)
class Violation:
    """An invariant violation, with its seed, time, message (`says`) and the preceding trace
    events.
    """

    name: str
    seed: int
    at: float
    says: str
    events: tuple[TraceEvent, ...]


@dataclass(frozen=True, slots=True)
class Outcome:
    """The results of one run.

    `verdicts` maps each invariant to "holds" or a failure message, omitting those that the run was
    too short to check. `spread` is a time series of the largest relative distance between a running
    peer's model and the mean model. `peers` holds each peer's name, exchanges, bytes_sent, score
    and local baseline score (alone). `trace` lists all events, and `seconds` is the duration of the
    run.
    """

    samples: list[Sample]
    trace: list[TraceEvent]
    verdicts: dict[str, str]
    peers: list[dict[str, Any]]
    spread: list[tuple[float, float]]
    seconds: float
    violations: tuple[Violation, ...]
    coverage: tuple[tuple[float, float, float], ...] = ()
    """A time series of (time, share of the devices, share of their rows) in the model, averaged
    over the running peers.
    """
    join_times: dict[int, float] = field(default_factory=dict)
    """The time at which each daemon that was absent at first had joined the task. Simulated peers
    join on schedule.
    """
    first_skipped_s: float = math.inf
    """The time of the first scheduled step that real daemons did not take. On a busy machine, it
    can lie before the end of the run.
    """
    missed_deadlines: int = 0
    """The number of times that a peer of the user's algorithm gave up waiting for a neighbour."""
    measurements: PeerMeasurements = field(default_factory=PeerMeasurements)
    weights: Mapping[int, Array] = field(default_factory=dict)
    """The final flat weights of each peer that has a model, in a run with the user's functions."""

"""Cases for the quantization, scaling and initialization of weights and for control variates
(SPEC 5.3.7, 7.5).

A tested peer trains only between exchanges (SPEC 7.5.3), so the weights sent in one exchange
determine those it sends in the next.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final

import numpy as np

from protocol.cards.tasks import Settings, Target
from protocol.tensors import Array, Arrays

from ..case import case
from ..peer_test_harness import Trial
from ..reference_training import CONTROL_GAIN, Scale
from ..verdicts import Failed
from .exchange_fixtures import POLL_S, READY_S, ScriptedExchange, expect_rejection
from .result_download import converge
from .task_fixtures import OWNER, TaskFixture, accept_task, make_manifest

CLASSES: Final = ("oak", "ash", "elm")

ROWS: Final = (
    (1.0, -2.0, "oak"),
    (0.5, 4.0, "ash"),
    (-1.5, 0.25, "elm"),
    (2.0, 1.0, "ash"),
    (0.0, 3.0, "elm"),
    (1.0, 1.5, "oak"),
)
"""The target's training rows."""

NEARBY: Final = ((0.0, 1.0, "oak"), (1.0, -1.0, "ash"), (-1.0, 2.0, "elm"))
FAR_AWAY: Final = tuple((20.0 + 5.0 * a, -3.0 * b, y) for a, b, y in NEARBY)
"""Rows for simulated peers. The two sets produce different feature scales."""

STATISTICS: Final = make_manifest(rows=(), starter=(), counts=(3,), sums=(2,), squares=(2,))
WEIGHTS: Final = make_manifest(coef=(2, 3), intercept=(3,))
DRIFT: Final = make_manifest(rows=(), starter=(), size=(), coef=(2, 3), intercept=(3,))
"""Manifests for a `logistic` task with these columns and classes (SPEC 7.3.2, 7.5.10, 7.5.6)."""

ZERO_WEIGHTS: Final[Arrays] = {"coef": np.zeros((2, 3)), "intercept": np.zeros(3)}

TOLERANCE: Final = 1e-4
"""Relative tolerance for float32 rounding and summation order."""


def compute_statistics(rows: Iterable[tuple[float, float, str]]) -> dict[str, Array]:
    listed = list(rows)
    z, classes = np.array([row[:2] for row in listed]), [row[2] for row in listed]
    counts = np.array([float(classes.count(name)) for name in CLASSES])
    return {
        "rows": np.array(float(len(z))),
        "starter": np.array(1.0),
        "counts": counts,
        "sums": z.sum(0),
        "squares": (z**2).sum(0),
    }


@dataclass(frozen=True, slots=True)
class TrainingSetup:
    """A test task on which the tested peer is ready for gradient training, with the feature
    standardization that the peers agreed on.
    """

    fixture: TaskFixture
    scale: Scale
    statistics_exchange: ScriptedExchange
    """The exchange through which the statistics converged."""

    def exchange(self, **ours: Any) -> ScriptedExchange:
        """Prepare an exchange that averages model weights with the tested peer.

        The simulated peer's weights are zero unless given in `ours`.
        """
        about = self.fixture.part_spec("weights", WEIGHTS, self.fixture.task.encoding)
        return self.fixture.make_exchange(
            about, {**ZERO_WEIGHTS, **ours}, epoch=self.statistics_exchange.epoch, weight=3
        )

    def weights(self) -> Arrays:
        """Read the tested peer's weights without changing them."""
        return self.exchange().peek_state()

    def drift(self) -> Arrays:
        """Read the tested peer's running average of control variates (gradient corrections for
        non-IID data) without changing it.
        """
        zeros = {
            "rows": np.array(3.0),
            "starter": np.zeros(()),
            "size": np.zeros(()),
            **ZERO_WEIGHTS,
        }
        return self.fixture.make_exchange(
            self.fixture.part_spec("drift", DRIFT, "f32"),
            zeros,
            epoch=self.statistics_exchange.epoch,
        ).peek_state()


def accept_logistic_task(t: Trial, encoding: str = "f32") -> TaskFixture:
    target = Target("y", CLASSES)
    return accept_task(t, ROWS, model="logistic", target=target, alpha=0.01, encoding=encoding)


def set_up_training(
    t: Trial,
    rows: Iterable[tuple[float, float, str]] = NEARBY,
    given: TaskFixture | None = None,
    encoding: str = "f32",
) -> TrainingSetup:
    """Prepare the tested peer for gradient training by averaging feature statistics with it until
    they converge.

    The simulated partner holds `rows`. The task is `given`, or else a new logistic regression task.
    Return the task with the resulting feature scaling.
    """
    given = given or accept_logistic_task(t, encoding)
    exchange, state = converge(
        t, given.make_exchange(given.part_spec(arrays=STATISTICS), compute_statistics(rows))
    )
    return TrainingSetup(given, Scale.from_statistics(given.task, state), exchange)


def check_relatively_close(found: Arrays, wanted: Arrays, what: str) -> None:
    """Check that arrays match within TOLERANCE, relative to each array's largest magnitude."""
    for name, value in wanted.items():
        if not np.allclose(
            found[name], value, rtol=TOLERANCE, atol=TOLERANCE * float(np.max(np.abs(value)))
        ):
            raise Failed(f"{what}: {name} is {found[name]}, not {value}")


# Quantization.


@case("5.3.7", "int8 weights use stochastic rounding within one step", profile=OWNER)
def stochastic_rounding(t: Trial) -> None:
    exchange = set_up_training(t, encoding="int8").exchange()
    found = [exchange.peek_state() for _ in range(30)]
    for name in ("coef", "intercept"):
        offered = np.array([offer[name] for offer in found])
        # The sender chooses the size of a step, but each number lies between two adjacent steps.
        is_extreme = (offered == offered.min(axis=0)) | (offered == offered.max(axis=0))
        if not is_extreme.all():
            raise Failed(f"{name} differs by more than a step of int8")
        if name == "coef" and not np.ptp(offered, axis=0).any():
            raise Failed("the weights are rounded in the same way each time")


def _add_invalid_int8_case(what: str, place: int, replacement: bytes) -> None:
    """Register a conformance test that corrupts int8 weights at byte offset `place` and expects the
    tested peer to abort averaging.
    """

    def run(t: Trial) -> None:
        exchange = set_up_training(t, encoding="int8").exchange(coef=np.ones((2, 3)))
        payload = (
            exchange.payload[:place] + replacement + exchange.payload[place + len(replacement) :]
        )
        exchange.begin(digest=hashlib.sha256(payload).digest())
        exchange.send_payload(payload)
        expect_rejection(exchange.wire, exchange.xid)

    case("5.3.5", f"weights in int8 with {what}", profile=OWNER)(run)


_add_invalid_int8_case("the byte −128", 4, b"\x80")
_add_invalid_int8_case("a scale below 0", 0, np.array(-0.01, "<f4").tobytes())
_add_invalid_int8_case("a scale that is NaN", 0, np.array(np.nan, "<f4").tobytes())


# Feature scaling.


@case("7.5.5", "new statistics rescale the weights without changing predictions", profile=OWNER)
def weights_rescaled(t: Trial) -> None:
    before = set_up_training(t)
    first = before.exchange()
    # After its first exchange, the target stops its initial local updates and trains only after
    # exchanges.
    first.commit(first.swap()[1])
    weights = before.weights()
    after = set_up_training(t, FAR_AWAY, before.fixture)
    was, now = before.scale, after.scale
    shift = (now.mean - was.mean) * was.factor
    coef = weights["coef"] * (was.factor / now.factor)[:, None]
    check_relatively_close(
        after.weights(),
        {"coef": coef, "intercept": weights["intercept"] + shift @ weights["coef"]},
        "in another scale",
    )


@case("7.5.5", "the feature scale stays fixed within an epoch", profile=OWNER)
def scale_fixed_within_epoch(t: Trial) -> None:
    setup = set_up_training(t)
    weights = setup.weights()
    newcomer = setup.fixture.make_exchange(
        setup.statistics_exchange.about,
        compute_statistics(FAR_AWAY) | {"starter": np.array(0.0)},
        epoch=setup.statistics_exchange.epoch,
    )
    converge(t, newcomer)
    check_relatively_close(setup.weights(), weights, "after the average has moved")


# Initialization.

NETWORK: Final = make_manifest(
    coef=(2, 4), intercept=(4,), coef2=(4, 3), intercept2=(3,), coef3=(3, 1), intercept3=(1,)
)
ZERO_MLP_WEIGHTS: Final = {spec.name: np.zeros(spec.shape) for spec in NETWORK.tensors}

CONSTANT_ROWS: Final = ((1.0, 2.0, 3.0),) * 4
"""Rows with constant features and target, from which a model learns nothing."""


def make_mlp_exchange(t: Trial, rows: Sequence[tuple[float, float, float]]) -> ScriptedExchange:
    """Prepare a weight exchange for an `mlp-regressor` with hidden layers (4, 3), where both peers
    have `rows`.
    """
    settings = Settings(hidden=(4, 3), seed=7)
    fixture = accept_task(
        t, rows, model="mlp-regressor", alpha=0.0, encoding="f32", settings=settings
    )
    z = np.array(rows)
    sums, squares = z.sum(0), (z**2).sum(0)
    state = {
        "rows": np.array(float(len(z))),
        "starter": np.array(1.0),
        "sums": sums[:2],
        "squares": squares[:2],
        "target": [sums[2], squares[2]],
    }
    arrays = make_manifest(rows=(), starter=(), sums=(2,), squares=(2,), target=(2,))
    exchange, _ = converge(t, fixture.make_exchange(fixture.part_spec(arrays=arrays), state))
    return fixture.make_exchange(
        fixture.part_spec("weights", NETWORK, "f32"),
        ZERO_MLP_WEIGHTS,
        epoch=exchange.epoch,
        weight=len(z),
    )


def initial_coefficients(name: str, shape: tuple[int, int], variance: float) -> Any:
    """Compute a layer's deterministic initial coefficients (SPEC 7.5.11)."""
    stream = hashlib.shake_256(
        b"chinwag weights\0" + (7).to_bytes(8, "big") + name.encode()
    ).digest(8 * shape[0] * shape[1])
    u = (np.frombuffer(stream, "<u8") >> np.uint64(11)).astype(float) / 2.0**53
    return np.sqrt(3 * variance) * (2 * u - 1).reshape(shape)


@case("7.5.10", "no hidden layer: coef and intercept", profile=OWNER)
def one_layer(t: Trial) -> None:
    set_up_training(t).exchange().propose()


@case(
    "7.5.10",
    "a network with two hidden layers: coef, intercept, coef2, intercept2, coef3, intercept3",
    profile=OWNER,
)
def layers_in_order(t: Trial) -> None:
    make_mlp_exchange(t, [(1.0, 0.0, 2.0), (-1.0, 0.5, 1.0), (0.0, 2.0, 0.0)]).propose()


@case("7.5.11", "an MLP's later layers have the specified initial weights", profile=OWNER)
def deterministic_initialization(t: Trial) -> None:
    # Skip the first layer, which becomes 0 when rescaled for constant columns (SPEC 7.5.5).
    wanted = {
        "coef2": initial_coefficients("coef2", (4, 3), 2 / 4),
        "coef3": initial_coefficients("coef3", (3, 1), 1 / 3),
    }
    check_relatively_close(
        make_mlp_exchange(t, CONSTANT_ROWS).peek_state(),
        wanted | {f"intercept{k}": np.zeros(n) for k, n in (("", 4), (2, 3), (3, 1))},
        "at first",
    )


# Drift correction.


def build_control_variate(t: Trial) -> tuple[TrainingSetup, Arrays]:
    """Give the tested peer a nonzero control variate (gradient correction) by averaging weights
    once and then restarting averaging.

    Return the new training setup and the control variate that it should now have.
    """
    first = set_up_training(t)
    exchange = first.exchange(coef=np.array([[1.0, -1.0, 0.5], [0.0, 2.0, -2.0]]))
    theirs, digest = exchange.swap()
    exchange.commit(digest)
    share = exchange.weight / (exchange.weight + len(ROWS))
    control = {name: CONTROL_GAIN * share * (exchange.ours[name] - theirs[name]) for name in theirs}
    return set_up_training(t, given=first.fixture), control


def expected_drift(rows: int, control: Arrays) -> dict[str, Array]:
    """Return the arrays that a peer should contribute when control variates (gradient corrections)
    are averaged.

    They are its row count `rows`, and each array of its control variate `control` multiplied by
    that count.
    """
    return {
        "rows": np.array(float(rows)),
        **{name: rows * value for name, value in control.items()},
    }


@case(
    "7.5.7",
    "in a new epoch, `drift` restarts from the target's weighted control variate",
    profile=OWNER,
)
def drift_restarts(t: Trial) -> None:
    setup, control = build_control_variate(t)
    wanted = expected_drift(len(ROWS), control)
    size = np.sqrt(sum(float((value**2).sum()) for name, value in wanted.items() if name != "rows"))
    check_relatively_close(setup.drift(), wanted | {"size": np.array(size)}, "in the next epoch")


@case("7.5.8", "added rows increase `drift` in proportion to the control variate", profile=OWNER)
def drift_tracks_rows(t: Trial) -> None:
    setup, control = build_control_variate(t)
    setup.drift()
    more = (*ROWS, *ROWS[:3])
    setup.fixture.accept(more)
    deadline = t.clock() + READY_S
    while float((found := setup.drift())["rows"]) != len(more) and t.clock() < deadline:
        setup.statistics_exchange.wire.pause(POLL_S)
    check_relatively_close(found, expected_drift(len(more), control), "after adding rows")

"""Cases for the quantization, scaling and initialization of weights (SPEC 5.3.7, 7.5).

A tested peer trains only between exchanges (SPEC 7.5.3), so the weights sent in one exchange
determine those it sends in the next.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from typing import Any, Final

import numpy as np

from protocol.cards.tasks import Settings, Target
from protocol.tensors import Array, Arrays

from ..case import case
from ..peer_test_harness import Trial
from ..reference_training import Scale
from ..verdicts import Failed
from .exchange_fixtures import ScriptedExchange, expect_rejection
from .run_fixtures import ScriptedTrainer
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
"""The rows whose statistics are the first scaling."""

STATISTICS: Final = make_manifest(rows=(), starter=(), counts=(3,), sums=(2,), squares=(2,))
"""The manifest for a `logistic` task with these columns and classes (SPEC 7.3.2)."""

ZERO_WEIGHTS: Final[Arrays] = {"coef": np.zeros((2, 3)), "intercept": np.zeros(3)}

TOLERANCE: Final = 1e-4
"""Relative tolerance for float32 rounding and summation order."""


def compute_statistics(rows: Iterable[tuple[float, float, str]]) -> dict[str, Array]:
    listed = list(rows)
    z, classes = np.array([row[:2] for row in listed]), [row[2] for row in listed]
    counts = np.array([float(classes.count(name)) for name in CLASSES])
    return {
        "rows": np.array(float(len(z))),
        "starter": np.array(0.5),
        "counts": counts,
        "sums": z.sum(0),
        "squares": (z**2).sum(0),
    }


def accept_logistic_task(t: Trial, encoding: str = "f32") -> TaskFixture:
    target = Target("y", CLASSES)
    return accept_task(t, ROWS, model="logistic", target=target, alpha=0.01, encoding=encoding)


def set_up_training(t: Trial, encoding: str = "f32") -> ScriptedTrainer:
    """Make the tested peer accept a `logistic` task, and give it the scaling of `NEARBY`."""
    trainer = ScriptedTrainer(accept_logistic_task(t, encoding), compute_statistics(NEARBY))
    trainer.revise(compute_statistics(NEARBY))
    return trainer


def prepare_exchange(trainer: ScriptedTrainer, **ours: Any) -> ScriptedExchange:
    """Return an exchange of weights, in which the partner's are zero unless given in `ours`."""
    return trainer.prepare({**ZERO_WEIGHTS, **ours}, len(NEARBY))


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
    exchange = prepare_exchange(set_up_training(t, "int8"))
    found = [exchange.peek_state() for _ in range(30)]
    for name in ("coef", "intercept"):
        offered = np.array([offer[name] for offer in found])
        # The sender chooses the size of a step, but each number lies between two adjacent steps.
        is_extreme = (offered == offered.min(axis=0)) | (offered == offered.max(axis=0))
        if not is_extreme.all():
            raise Failed(f"{name} differs by more than a step of int8")
        if name == "coef" and not np.ptp(offered, axis=0).any():
            raise Failed("the weights are rounded in the same way each time")


@case("5.3.7", "the largest int8 weight needs at least 100 steps", profile=OWNER)
def int8_precision(t: Trial) -> None:
    exchange = prepare_exchange(set_up_training(t, "int8"))
    size = exchange.propose().size
    payload = exchange.wire.receive_payload(exchange.xid, size)
    steps = np.frombuffer(payload, np.int8, count=ZERO_WEIGHTS["coef"].size, offset=4)
    if (largest := np.abs(steps).max()) < 100:
        raise Failed(f"the largest coefficient has {largest} steps, not 100 to 127")


def _add_invalid_int8_case(what: str, place: int, replacement: bytes) -> None:
    """Register a conformance test that corrupts int8 weights at byte offset `place` and expects the
    tested peer to abort averaging.
    """

    def run(t: Trial) -> None:
        exchange = prepare_exchange(set_up_training(t, "int8"), coef=np.ones((2, 3)))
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
_add_invalid_int8_case("an infinite scale", 0, np.array(np.inf, "<f4").tobytes())


# Feature scaling.


@case("7.5.5", "new statistics rescale the weights without changing predictions", profile=OWNER)
def weights_rescaled(t: Trial) -> None:
    trainer = set_up_training(t)
    # After its first exchange, the target stops its initial local updates and trains only after
    # exchanges.
    prepare_exchange(trainer).complete()
    weights = prepare_exchange(trainer).peek_state()
    # No column becomes wider by half, for which a peer may shrink its weights (SPEC 7.9.3).
    moved = compute_statistics((20.0 + a / 5, -1.25 * b, y) for a, b, y in NEARBY)
    trainer.revise(moved)
    was = Scale.from_statistics(trainer.fixture.task, compute_statistics(NEARBY))
    now = Scale.from_statistics(trainer.fixture.task, moved)
    shift = (now.mean - was.mean) * was.factor
    coef = weights["coef"] * (was.factor / now.factor)[:, None]
    check_relatively_close(
        prepare_exchange(trainer).peek_state(),
        {"coef": coef, "intercept": weights["intercept"] + shift @ weights["coef"]},
        "in another scale",
    )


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
    statistics = {
        "rows": np.array(float(len(z))),
        "starter": np.array(0.5),
        "sums": sums[:2],
        "squares": squares[:2],
        "target": np.array([sums[2], squares[2]]),
    }
    trainer = ScriptedTrainer(fixture, statistics)
    trainer.revise(statistics)
    return trainer.prepare(ZERO_MLP_WEIGHTS, len(z))


def initial_coefficients(name: str, shape: tuple[int, int], variance: float) -> Any:
    """Compute a layer's deterministic initial coefficients (SPEC 7.5.11)."""
    stream = hashlib.shake_256(
        b"chinwag weights\0" + (7).to_bytes(8, "big") + name.encode()
    ).digest(8 * shape[0] * shape[1])
    u = (np.frombuffer(stream, "<u8") >> np.uint64(11)).astype(float) / 2.0**53
    return np.sqrt(3 * variance) * (2 * u - 1).reshape(shape)


@case("7.5.10", "no hidden layer: coef and intercept", profile=OWNER)
def one_layer(t: Trial) -> None:
    prepare_exchange(set_up_training(t)).propose()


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

"""The model family of forecasts, which connects `peer/learning/forecasting/` to aggregation
(SPEC 22.3).

    forecast    products (memories * leads, (f + 1)(f + 2) / 2)
        the sums of the products of f features and the target

The rows of such a task are the device's periods, with a time and a value each. The training rows
are derived from them here, so the release rule counts an edited reading as one changed row,
although it enters the features of many. With several series, each row also has the key of its
series, and the device adds up their products.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.cards.forecasts import Forecast
from protocol.cards.tasks import Task
from protocol.tensors import Arrays

from ..encoded_dataset import Rows
from ..errors import DataError
from ..fitted_models import Model
from ..forecasting.features import N_FEATURES
from ..forecasting.methods import Method
from ..forecasting.regression import FleetModel, count_memories, solve_model, sum_products
from ..forecasting.series import Series
from ..stats.pooled_moments import mean_row_count
from ..stats.sufficient_statistics import Floats, pack_triangle, unpack_triangle
from .base import Kind, Shapes

N_PRODUCTS: Final = (N_FEATURES + 1) * (N_FEATURES + 2) // 2


@dataclass(frozen=True, slots=True, eq=False)
class ForecastModel(Model):
    """A fleet's forecast model, with `coef` (memories, leads, N_FEATURES) and `naive_error_ratio`
    (1,). See `FleetModel`.
    """

    coef: Floats
    naive_error_ratio: Floats

    def __post_init__(self) -> None:
        settings = get_settings(self.task)
        if self.coef.shape != (count_memories(settings), len(settings.leads), N_FEATURES):
            raise ValueError("the coefficients do not fit the horizon")
        if self.naive_error_ratio.shape != (1,) or not 0.0 < self.naive_error_ratio[0] < np.inf:
            raise ValueError("the ratio of the naive errors must be one positive number")

    @property
    def fleet_model(self) -> FleetModel:
        """The model in the form that forecasts take."""
        return FleetModel(self.coef, float(self.naive_error_ratio[0]))

    def predict(self, X: Floats) -> NDArray[Any]:
        raise DataError(
            f"{self.task.name} forecasts a log of readings and does not predict single rows.",
            "chinwag forecast --help",
        )

    def score(self, rows: Rows) -> float:
        """Return the skill on the held-out periods of a log: one minus the error relative to the
        better naive forecast's, or else 0.

        A task that serves the mixture is scored by it. The skills of several series are averaged.
        """
        return float(
            np.mean([self._score_series(series) for series in split_series(self.task, rows)])
        )

    def _score_series(self, series: Series) -> float:
        # Every daemon imports this module, but only its trainer scores.
        from ..forecasting.outlook import build_mixture_predictor, build_predictor, score_series

        settings = get_settings(self.task)
        if settings.is_mixed:
            method: Method = "mixture"
            predictor = build_mixture_predictor(series, settings, self.fleet_model)
        else:
            method = "model"
            predictor = build_predictor(series, settings, self.fleet_model)
        errors = score_series(series, predictor).errors
        naive_error = min(errors.get("last_value", 0.0), errors.get("previous_cycle", 0.0))
        if not naive_error:
            return 0.0
        return 1.0 - errors[method] / naive_error

    def arrays(self) -> dict[str, Floats]:
        return {"coef": self.coef, "naive_error_ratio": self.naive_error_ratio}

    def describe(self) -> dict[str, Any]:
        return Model.describe(self) | {"forecast": asdict(get_settings(self.task))}


class Forecasting(Kind):
    """Forecasts of readings (`forecast`)."""

    def shapes(self, task: Task) -> Shapes:
        settings = get_settings(task)
        return {"products": (count_memories(settings) * len(settings.leads), N_PRODUCTS)}

    def bounds(self, task: Task, value: float) -> dict[str, float]:
        return {"products": 1.0}

    def add_rows(self, task: Task, found: dict[str, Floats], rows: Rows) -> None:
        products = np.sum(
            [sum_products(series, get_settings(task)) for series in split_series(task, rows)],
            axis=0,
        )
        squares = products.reshape(-1, N_FEATURES + 1, N_FEATURES + 1)
        found["products"] += np.array([pack_triangle(square) for square in squares])

    def add(
        self, task: Task, found: dict[str, Floats], z: Floats, y: NDArray[Any], weight: Floats
    ) -> None:
        raise NotImplementedError(
            "the periods of a series depend on each other, so they cannot be added in batches"
        )

    def fit(
        self, task: Task, statistics: Arrays, weights: Arrays | None, about: dict[str, Any]
    ) -> ForecastModel:
        # This raises NothingLearned if there are no rows.
        mean_periods = mean_row_count(statistics)
        # The statistics are means over the devices, but the penalty applies to their sum.
        n_devices = about["peers"] or 1.0
        squares = np.array([unpack_triangle(triangle) for triangle in statistics["products"]])
        products = n_devices * squares.reshape(
            count_memories(get_settings(task)), -1, N_FEATURES + 1, N_FEATURES + 1
        )
        about = {
            **about,
            "predicts": "the latest reading + coef @ features, for each memory and lead (SPEC 22)",
        }
        return _solve(task, products, mean_periods, about)


def _solve(
    task: Task, products: Floats, mean_periods: float, about: dict[str, Any]
) -> ForecastModel:
    model = solve_model(products, get_settings(task), task.alpha, mean_periods)
    return ForecastModel(
        task,
        np.zeros(len(task.columns)),
        about,
        model.coefficients,
        np.array([model.naive_error_ratio]),
    )


def fit_pooled(task: Task, logs: Sequence[Rows]) -> ForecastModel:
    """Fit the model that devices with these training rows would get from aggregation."""
    products = np.sum(
        [sum_products(to_series(task, rows), get_settings(task)) for rows in logs], axis=0
    )
    n_periods = sum(map(len, logs))
    return _solve(task, products, n_periods / len(logs), {"peers": len(logs), "rows": n_periods})


def get_settings(task: Task) -> Forecast:
    """Return the step and horizon of a forecast task."""
    assert task.forecast is not None
    return task.forecast


def to_rows(series: Series) -> Rows:
    """Represent a series as the rows of a forecast task: the number and the value of each
    period.
    """
    return Rows(
        np.column_stack([series.periods, series.values]),
        np.zeros(len(series)),
        positions=np.arange(len(series)),
    )


def to_keyed_rows(name: str, series: Series) -> Floats:
    """Return the rows (n, 3) of one of several series. The key depends only on the name, so a new
    sensor changes no other row.
    """
    # A float holds 48 bits exactly.
    key = int.from_bytes(hashlib.sha256(name.encode()).digest()[:6])
    return np.column_stack([series.periods, series.values, np.full(len(series), key)])


def split_series(task: Task, rows: Rows) -> list[Series]:
    """Convert the rows of one series or several back to series."""
    if rows.X.shape[1] == len(task.columns) or not len(rows):
        return [to_series(task, rows)]
    keys = rows.X[:, 2]
    return [to_series(task, rows.take(np.flatnonzero(keys == key))) for key in np.unique(keys)]


def to_series(task: Task, rows: Rows) -> Series:
    """Convert the result of `to_rows`, or a selection of it in any order, back to a series."""
    X = rows.X[np.argsort(rows.X[:, 0], kind="stable")]
    return Series(get_settings(task).step, X[:, 0].astype(np.int64), X[:, 1])

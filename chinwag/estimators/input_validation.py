"""Validation and encoding of the arrays and data frames that an estimator receives."""

from __future__ import annotations

from collections.abc import Sequence
from numbers import Number
from typing import Any, ClassVar, Final

import numpy as np
from sklearn.utils import check_array, check_X_y
from sklearn.utils.validation import check_is_fitted, validate_data

from peer.client.raw_rows import AMBIGUOUS_COLUMNS, RawRowEncoder
from peer.drafting.model_choice import AUTO_MODEL, NEURAL_NETWORKS
from peer.learning.encoded_dataset import MAX_VALUE
from peer.learning.errors import DataError
from peer.learning.fitted_models import Model
from peer.learning.input_limits import find_input_limits
from peer.learning.stats.sufficient_statistics import Floats
from peer.tabular.encoding.local_values import hash_local_values
from peer.tabular.encoding.training_reading import inherit_reading
from peer.tabular.io.memory_source import MemorySource
from peer.tabular.io.table import read_table
from peer.tabular.mapping.column_names import fold_name
from peer.tabular.profiling.column_format_detector import find_column_codes
from peer.tabular.profiling.column_types import IDENTIFIER_NAME, accepts_encoded_features
from peer.tabular.profiling.outliers import find_column_outliers
from peer.tabular.refused_rows import RefusedRows
from peer.tabular.train_test_split_keys import SAMPLE_ROWS, find_time_axis
from peer.text.formatting import plural
from peer.text.shell_quoting import append_next_step
from peer.worker.predictor import PredictionRun, Predictor
from protocol.cards.tasks import Column
from protocol.model_registry import KINDS, ModelKind

from ..caller_warnings import warn_caller
from ..dataframe_encoding import FrameReader, _to_cells, build_frame_reader, find_non_numeric_column
from . import task_from_arrays as inmemory
from .parameter_checks import check_parameters, get_model_kind
from .site_simulation import choose_sites, pop_site_column
from .sklearn_model_wrapper import describe_estimator

MAX_LISTED_OUTLIERS: Final = 5


def validate_sample_weight(sample_weight: Any, n_rows: int) -> Floats:
    """Return one weight per row. As in scikit-learn, a number applies to all rows, and None is 1.

    Raises
    ------
    ValueError
        If the weights are not finite, are all zero, or do not have the shape (n_rows,).
    """
    if sample_weight is None:
        return np.ones(n_rows)
    if isinstance(sample_weight, Number):
        sample_weight = np.full(n_rows, sample_weight)
    weights: Floats = check_array(
        sample_weight, ensure_2d=False, dtype=np.float64, order="C", input_name="sample_weight"
    )
    if weights.shape != (n_rows,):
        raise ValueError(f"sample_weight.shape == {weights.shape}, expected {(n_rows,)}")
    if not weights.any():
        raise ValueError("Sample weights must contain at least one non-zero number.")
    return weights


def read_local_values(model: Model, X: Any) -> dict[str, Floats]:
    """Return the hashed values of the local columns that both a model and a data frame have."""
    names = list(map(fold_name, model.local_columns))
    labels = [label for label in getattr(X, "columns", ()) if fold_name(str(label)) in names]
    columns = [_to_cells(X[label]) for label in labels]
    return hash_local_values(model.local_columns, list(map(str, labels)), columns) if labels else {}


def build_model_inputs(model: Any, features: Floats, X: Any) -> Floats:
    """Return the `features` of X with its local columns. Only a loaded model can have any."""
    if not isinstance(model, Model):
        return features
    return model.build_inputs(features, read_local_values(model, X))


class UnpredictableRows(ValueError):
    """Raised if a model from `load_model` cannot predict some rows. `rows` has their positions."""

    def __init__(self, message: str, rows: Sequence[int] = ()) -> None:
        super().__init__(message)
        self.rows = list(rows)


class InputValidationMixin:
    """Resolves an estimator's model family, and converts X and y to the arrays that this family
    accepts.
    """

    model: Any
    network: Any
    _on_card: tuple[Column, ...]
    model_: Any
    feature_names_in_: Any
    _selects_columns = False
    """True for a loaded model. Its user never passed a frame to `fit`, so a frame may have further
    columns, in any order.
    """
    _does: ClassVar[str]
    _default_model: ClassVar[str]
    """Name of the default model."""

    def _has_custom_estimator(self) -> bool:
        """Return True if `model` is a user-supplied estimator rather than a name."""
        return not (self.model is None or isinstance(self.model, str))

    def _name(self) -> str:
        """Return the model name, falling back to the task's model and then to the default."""
        if self._has_custom_estimator():
            return type(self.model).__name__
        if self.model and not self._is_auto_model():
            return str(self.model)
        return str(getattr(self, "_learns", self._default_model))

    def _is_auto_model(self) -> bool:
        """Return True if `fit` chooses between the linear model and a neural network."""
        return self._default_model in NEURAL_NETWORKS and self.model == AUTO_MODEL

    def _kind(self) -> ModelKind:
        """Look up the model family. Raises ValueError if it is unknown or does not suit this
        estimator type.
        """
        if self._has_custom_estimator():
            return describe_estimator(self.model, self._does)
        return get_model_kind(self._name(), self._does)

    def _is_categorical(self) -> bool:
        kind = None if self._has_custom_estimator() else KINDS.get(self._name())
        return kind is not None and kind.has_texts

    def _validate_for_fit(self, X: Any, y: Any = None, *, is_first: bool = True) -> Any:
        """Validate training data and record its feature names. Return X (n, d), or (X, y) if the
        model has a target.
        """
        kind = self._kind()
        if not is_first and hasattr(self, "target_models_"):
            raise ValueError("several targets need all rows at once; call fit")
        check_parameters(self, kind)
        self._site_column = getattr(self.network, "site", None)
        X, self._sites = pop_site_column(X, self._site_column)
        is_frame = hasattr(X, "columns")
        self._is_log = is_frame and self._is_auto_model() and _has_time_axis(X)
        if not kind.has_target:
            X = self._validate_input(X, is_first=is_first)
            self._warn_of_suspects(X, is_frame=is_frame)
            return X
        X, y = self._validate_input(X, y, is_first=is_first, y_numeric=self._does == "estimates")
        self._sites = choose_sites(self._sites, self.__dict__.pop("_groups", None), len(X))
        self._warn_of_suspects(X, y, is_frame=is_frame)
        if kind.is_count and (y < 0.0).any():
            raise ValueError(f"{self._name()} models counts, but y has a negative value")
        return X, y

    def _warn_of_suspects(self, X: Any, y: Any = None, *, is_frame: bool) -> None:
        """Warn of codes for missing values in the encoded rows, and of the outliers of a frame.

        A file's doubts stop its rows from being shared. A fit without a task shares none, and
        scikit-learn's contract lets it refuse no finite number. On a task, the daemon asks instead.
        """
        if self._is_categorical():
            return
        reader = getattr(self, "_reader", None)
        if reader is not None:
            columns = {
                column.name: X[:, k]
                for k, column in enumerate(reader.columns)
                if column.source is None
            }
        else:
            names = getattr(self, "feature_names_in_", [f"column {k}" for k in range(X.shape[1])])
            columns = dict(zip(names, X.T, strict=True))
        if y is not None and self._does == "estimates":
            columns["y"] = y
        notes = []
        for name, values in columns.items():
            if IDENTIFIER_NAME.search(name):
                continue
            values = np.asarray(values, np.float64)
            suspects = set() if self._on_card else set(find_column_codes(values))
            if is_frame:
                suspects.update(find_column_outliers(values))
            notes += [f"{name}: {value:.15g}" for value in sorted(suspects)]
        if notes:
            listed = "; ".join(notes[:MAX_LISTED_OUTLIERS])
            if len(notes) > MAX_LISTED_OUTLIERS:
                listed += f"; and {len(notes) - MAX_LISTED_OUTLIERS} more"
            warn_caller(
                f"Values that stand apart from all others are used as they are ({listed}). Check them for errors, and write NaN for a missing value.",
                UserWarning,
            )

    def _validate_for_predict(self, X: Any) -> Any:
        """Validate and encode rows for prediction. Missing values are accepted if the model family
        allows them in training.
        """
        check_is_fitted(self, "model_")
        refused = RefusedRows(lambda column: f"pass keep_outliers=[{column!r}] to load_model")
        if not isinstance(self.model_, Model):
            return self._validate_columns(X)
        run = PredictionRun(self._build_predictor(), refused)
        features = self._encode_for_predict(X, run)
        run.judge(range(1, len(features) + 1), features)
        notes = refused.describe(lambda number: f"row {number} of X")
        if refused.error is None:
            for note in notes:
                warn_caller(note, UserWarning)
            return features
        # A model from `load_model` is the device's served one, and gives the device's verdict.
        if hasattr(self, "_raw_encoder"):
            rows = sorted(number - 1 for number in refused.lines)
            raise UnpredictableRows(append_next_step(" ".join(notes), refused.error.next), rows)
        rows_text = plural(len(refused.lines), "row")
        warn_caller(
            f"{refused.error.sentence} The predictions of {rows_text} are unreliable.", UserWarning
        )
        return features

    def _build_predictor(self) -> Predictor:
        """Return the predictor of a built-in model. Only a loaded one has a reading of its own."""
        limits = getattr(self, "_input_limits", None)
        if limits is None:
            limits = find_input_limits(self.model_)
        encoder: RawRowEncoder | None = getattr(self, "_raw_encoder", None)
        models = getattr(self, "target_models_", [self.model_])
        reading = encoder.plain if encoder else inherit_reading({}, None)
        return Predictor(models, *reading, limits)

    def _encode_for_predict(self, X: Any, run: PredictionRun) -> Any:
        refused = run.refused
        media = getattr(self, "_media_inputs", None)
        features = self._encode_raw_rows(X, refused) if media is None else media.encode(X)
        if features is not None:
            return features
        if self._selects_columns:
            X = self._select_columns(X)
        features = self._validate_columns(X)
        encoder: RawRowEncoder | None = getattr(self, "_raw_encoder", None)
        if self._is_categorical():
            features = inmemory.encode_categories(features, self.model_.words())
        elif encoder is not None:
            if (np.abs(features) > MAX_VALUE).any():
                self._read_cells(encoder, X, refused)
            features, notes = run.remove_codes(range(1, len(features) + 1), features)
            for note in notes:
                warn_caller(note, UserWarning)
        if encoder is not None and _may_lack_inputs(encoder.model.task.columns, features):
            self._read_cells(encoder, X, refused)
        return features

    def _validate_columns(self, X: Any) -> Any:
        X, _ = pop_site_column(X, getattr(self, "_site_column", None))
        return self._validate_input(X, is_first=False)

    def _read_cells(self, encoder: RawRowEncoder, X: Any, refused: RefusedRows) -> None:
        """Refuse the rows of X, which has the model's inputs as its columns, that lack all of them
        or have an unreadable one. This is slow.
        """
        names = list(self.feature_names_in_)
        values = [X[name] for name in names] if hasattr(X, "columns") else np.asarray(X).T
        cells = dict(zip(names, map(_to_cells, values), strict=True))
        if encoder.has_sources(cells):
            encoder.encode(cells, refused)

    def _encode_raw_rows(self, X: Any, refused: RefusedRows) -> Any:
        """Map and derive the columns of a frame for a model from `load_model`. Return None if X has
        the model's inputs as they are, with no text in place of numbers.
        """
        encoder: RawRowEncoder | None = getattr(self, "_raw_encoder", None)
        if encoder is None or not hasattr(X, "columns"):
            return None
        names = set(map(str, X.columns))
        has_inputs = names.issuperset(self.feature_names_in_)
        task = encoder.model.task
        numeric = [c.name for c in task.columns if c.source is None and not c.is_category]
        has_text = has_inputs and any(np.asarray(X[name]).dtype.kind in "OU" for name in numeric)
        must_read = (has_text or task.definitions is not None) and encoder.has_sources(names)
        if has_inputs and not must_read and not encoder.has_mapping:
            return None
        columns = {str(name): _to_cells(X[name]) for name in X.columns}
        if encoder.is_ambiguous(columns):
            warn_caller(AMBIGUOUS_COLUMNS, UserWarning)
        if has_inputs and not must_read:
            return None
        try:
            features, notes = encoder.encode(columns, refused)
        except DataError as error:
            raise ValueError(append_next_step(error.sentence, error.next)) from None
        for note in notes if refused.error is None else ():
            warn_caller(note, UserWarning)
        return features

    def _select_columns(self, X: Any) -> Any:
        """Return the columns of a data frame that the model reads, in its order. Raises ValueError
        if one is absent.
        """
        if not hasattr(X, "columns"):
            return X
        names = list(self.feature_names_in_)
        missing = [name for name in names if name not in X.columns]
        if missing:
            raise ValueError(f"X has no column {missing[0]}; the model reads {', '.join(names)}")
        return X[names]

    def _validate_input(self, X: Any, *y: Any, is_first: bool, **settings: Any) -> Any:
        kind = self._kind()
        if is_first:
            reader = self._build_reader(X)
            self._reader = None if reader is None else reader.learn_conventions(X)
        settings["ensure_all_finite"] = "allow-nan" if kind.has_gaps else True
        if (reader := getattr(self, "_reader", None)) is not None:
            validated = self._read_frame(reader, X, *y, is_first=is_first, **settings)
        else:
            validated = validate_data(
                self,
                X,
                *y,
                reset=is_first,
                dtype=None if self._is_categorical() else np.float64,
                **settings,
            )
        X = validated[0] if y else validated
        if not kind.has_negatives and (X < 0.0).any():
            raise ValueError(f"Negative values in data passed to {self._name()}")
        return validated

    def _build_reader(self, X: Any) -> FrameReader | None:
        """Build an encoder for a data frame with categories or dates, or return None if none is
        needed.

        Raises ValueError if the model does not support such columns.
        """
        if any(column.source is not None for column in self._on_card):
            return FrameReader(self._on_card, {})
        if self._is_categorical() or (non_numeric := find_non_numeric_column(X)) is None:
            return None
        if self._has_custom_estimator() or not accepts_encoded_features(self._kind()):
            remedy = 'drop it, or one-hot encode it first: GossipTransformer("categories")'
            raise ValueError(f"the column {non_numeric} is not numeric: {remedy}")
        reader, dropped = build_frame_reader(X, self._kind())
        for message in dropped:
            warn_caller(f"{message}.", UserWarning)
        return reader

    def _read_frame(
        self, reader: FrameReader, X: Any, *y: Any, is_first: bool, **settings: Any
    ) -> Any:
        """Validate and encode a data frame with categories or dates, matching columns by name in
        any order.
        """
        names = list(getattr(self, "feature_names_in_", ()))
        if not is_first and set(names) == set(getattr(X, "columns", ())):
            X = X[names]
        validate_data(self, X, reset=is_first, skip_check_array=True)
        numbers, notes = reader.encode(X, is_new=not is_first and not y)
        for note in notes:
            warn_caller(note, UserWarning)
        if y:
            return check_X_y(numbers, *y, estimator=self, **settings)
        return check_array(numbers, estimator=self, **settings)


def _has_time_axis(frame: Any) -> bool:
    """Return True if the leading rows of a data frame are ordered by a column of times."""
    head = frame.head(SAMPLE_ROWS)
    columns = {str(name): _to_cells(head[name]) for name in head.columns}
    return find_time_axis(read_table(MemorySource("X", columns=columns)), "") is not None


def _may_lack_inputs(columns: Sequence[Column], features: Floats) -> bool:
    """Return True if a row of the features (n, d) has no number at all, or lacks a date."""
    is_number = [column.source is None and not column.is_category for column in columns]
    is_date = [column.part is not None for column in columns]
    has_no_number = np.isnan(features[:, is_number]).all(axis=1).any()
    return bool(has_no_number or np.isnan(features[:, is_date]).any())

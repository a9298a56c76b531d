"""The base class of the scikit-learn-compatible estimators.

Parameters are stored unchanged, fitted attributes end in `_`, and clones and pickles hold no
connection. Searches, cross-validation and ensembles fit repeatedly on subsets, and each fit would
contribute different rows to the other peers. On a real task they are therefore refused unless
`allow_search` is set.

Backends are injected through `networks_by_name`. scikit-learn is imported eagerly, since any user
of an estimator has already loaded it.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from importlib import import_module
from pathlib import Path
from typing import Any

import numpy as np
from sklearn.base import BaseEstimator
from sklearn.utils import estimator_html_repr
from sklearn.utils.validation import check_is_fitted, check_non_negative

from peer.client.output_files import OutputWriter
from peer.drafting.model_choice import NEURAL_NETWORKS, find_neural_network
from peer.learning.encoded_dataset import InputConventions, Rows
from peer.learning.export.formats import (
    EXPORT_FORMATS,
    can_reveal_rows,
    list_encoded_inputs,
    prepare_export,
    serialize_model,
)
from peer.learning.export.to_sklearn import UNLISTED_CATEGORY
from peer.learning.fitted_models import Model
from peer.learning.input_limits import (
    INPUT_LIMITS,
    add_own_sides,
    find_input_limits,
    summarize_own_values,
)
from peer.learning.local_statistics import converge_locally, layout
from peer.learning.models import fit
from peer.learning.models.boosted import BoostedModel, compute_gain_importance
from peer.learning.stats.sufficient_statistics import Floats
from peer.learning.training.local_baseline import fit_local_baseline
from peer.learning.trees.features import list_features
from peer.learning.variants.local_trees import adapt_model
from peer.tabular.profiling.number_conventions import learn_feature_conventions
from protocol.cards.task_record import DEFAULT_STRATEGY
from protocol.cards.tasks import Task
from protocol.cards.tree_settings import accepts_sample_weights
from protocol.merge_rules import apply_increments
from protocol.model_registry import KINDS, ModelKind

from ..caller_warnings import check_search, warn_caller
from . import task_from_arrays as inmemory
from .backend_interface import (
    LearningNetwork,
    NoJointModel,
    StoppingCriteria,
    TaskResult,
    TrainingResult,
)
from .differential_privacy import add_epsilon, clip_to_ranges, fit_with_noise
from .input_validation import InputValidationMixin, build_model_inputs, validate_sample_weight
from .multi_model_task_builder import add_clusters, find_target_task
from .multi_target_fit import fit_targets
from .notebook_display import is_notebook, render_summary, update_progress_line
from .parameter_checks import check_task_columns, check_task_parameters
from .site_simulation import (
    build_variants,
    choose_sites,
    pop_site_column,
    score_site,
    select_variant,
    split_sites,
)
from .sklearn_model_wrapper import CustomEstimator, fit_custom, make_adapter, unwrap_adapter

PROGRESS_WIDTH = 78
"""Width of the progress line in characters, which leaves room for the cursor in an 80-column
terminal.
"""

FOREIGN_FORMATS = ("onnx", "skops", "lightgbm")
"""The export formats that other libraries load."""

networks_by_name: Callable[[str], LearningNetwork] | None = None
"""The function that resolves a task name to a backend. It is set by `chinwag/networks.py`."""


def supports_partial_fit(estimator: Any) -> bool:
    """Return True if the model supports `partial_fit`, which requires no `epsilon` and, for
    built-in models, additive statistics. Local trees need all rows at once.
    """
    if estimator.epsilon is not None or estimator._get_variant() == "auto":
        return False
    if estimator._has_custom_estimator():
        return hasattr(estimator.model, "partial_fit")
    kind = KINDS.get(estimator._name())
    if kind is None or _is_iterative(kind) or kind.is_boosted:
        return False
    # Histograms span the range of the first batch, which later rows may exceed.
    return bool((estimator.settings or {}).get("strategy", DEFAULT_STRATEGY) == DEFAULT_STRATEGY)


def _is_iterative(kind: ModelKind) -> bool:
    """Return True if the model is fitted iteratively rather than in closed form."""
    return kind.is_trained or kind.is_stepwise


@dataclass(frozen=True, slots=True)
class TaskLookup:
    """An estimator's training backend, and the definition of its federated task."""

    network: LearningNetwork | None
    card: Task | None


class BaseGossipEstimator(InputValidationMixin, BaseEstimator):
    """Base class of the federated scikit-learn estimators, which holds their common parameters and
    fits them locally or with peers.
    """

    classes_: Any

    # Defaults for estimators that were pickled without these parameters.
    personalize: bool | str = False
    clusters: int | str | None = None
    epsilon: float | None = None
    ranges: Any = None

    _has_noise = False
    """True if the last fit used a real task with differential privacy."""

    def __init__(
        self,
        model: Any = None,
        *,
        alpha: float | None = None,
        settings: Mapping[str, Any] | None = None,
        network: Any = None,
        exchanges: int | None = None,
        timeout_s: float = 60.0,
        allow_search: bool = False,
        verbose: bool = True,
        personalize: bool | str = False,
        clusters: int | str | None = None,
        epsilon: float | None = None,
        ranges: Any = None,
    ) -> None:
        self.model = model
        self.alpha = alpha
        self.settings = settings
        self.network = network
        self.exchanges = exchanges
        self.timeout_s = timeout_s
        self.allow_search = allow_search
        self.verbose = verbose
        self.personalize = personalize
        self.clusters = clusters
        self.epsilon = epsilon
        self.ranges = ranges

    # scikit-learn interface

    def __sklearn_tags__(self) -> Any:
        tags = super().__sklearn_tags__()
        tags.non_deterministic = self.epsilon is not None
        kind = None if self._has_custom_estimator() else KINDS.get(self._name())
        if kind is not None:
            tags.input_tags.allow_nan = kind.has_gaps
            tags.input_tags.positive_only = not kind.has_negatives
            tags.input_tags.string = tags.input_tags.categorical = self._is_categorical()
            tags.target_tags.positive_only = kind.is_count
        return tags

    def _html_repr(self) -> str:
        return str(estimator_html_repr(self)) + render_summary(self)

    @property
    def feature_importances_(self) -> Floats:
        """Each input column's share of the loss reduction. Only boosted trees have this
        attribute.
        """
        if not isinstance(model := getattr(self.model_, "shared", self.model_), BoostedModel):
            raise AttributeError("only boosted trees have feature_importances_")
        shares = compute_gain_importance(model)
        names = shares if self._reader is None else self.feature_names_in_
        return np.array([shares.get(name, 0.0) for name in names])

    def export(self, path: str | Path, *, target: int | None = None) -> None:
        """Save the model as a .safetensors, .npz, .onnx, .skops or (for trees) .lightgbm file,
        without executable code.

        After a fit with a two-dimensional y, `target` is the index of the column whose model is
        saved. Raises ValueError for any other suffix, and DataError if the format needs a library
        that is not installed.
        """
        check_is_fitted(self, "model_")
        models = getattr(self, "target_models_", [self.model_])
        if target not in range(len(models)) and (target is not None or len(models) > 1):
            raise ValueError(
                f"a model file holds one target; give target= as a column of y, from 0 to {len(models) - 1}"
            )
        form = Path(path).suffix.removeprefix(".")
        if form not in EXPORT_FORMATS or not isinstance(self.model_, Model):
            forms = " or ".join(f".{name}" for name in EXPORT_FORMATS)
            raise ValueError(
                f"export writes a built-in model to a file ending in {forms}, not {self._name()} to {path}"
            )
        model, warning = prepare_export(models[target or 0], form)
        reader = getattr(self, "_reader", None)
        card = model.describe()
        if model.task.name == inmemory.NAME and not model.task.has_private_sums:
            # These ranges are only the extremes of the training rows. `chinwag predict` would
            # refuse values beyond them.
            card["columns"] = [column | {"low": None, "high": None} for column in card["columns"]]
        if hasattr(self, "_input_limits") and model.task.epsilon is None:
            card[INPUT_LIMITS] = self._input_limits
        conventions = getattr(reader, "conventions", None) or InputConventions({}, {})
        # Only a local fit has these, so a shared model's file gains nothing about the numbers.
        numbers = getattr(self, "_number_conventions", {})
        content = serialize_model(model, form, card, conventions._replace(numbers=numbers))
        writer = OutputWriter(getattr(self.network, "home", None))
        # A model from `load_model` comes from the home folder, which is private.
        is_private = can_reveal_rows(model) and hasattr(self, "_raw_encoder")
        writer.write({Path(path): content}, is_private=is_private)
        if warning is not None:
            warn_caller(warning, UserWarning)
        encoded = [
            *list_encoded_inputs(model.task, form),
            *(reader.number_forms or () if reader and form in FOREIGN_FORMATS else ()),
        ]
        if encoded:
            advice = f"pass it prepare_input(X, {form!r}) instead of X"
            warn_caller(
                f"The library that loads {Path(path).name} cannot encode {', '.join(encoded)}; {advice}.",
                UserWarning,
            )

    def prepare_input(self, X: Any, format: str) -> Any:
        """Convert rows to the input that a file from `export` takes in another library.

        Parameters
        ----------
        X : array or data frame
            Rows with the columns that the model was fitted on.
        format : {"onnx", "skops", "lightgbm"}
            The format of the file.

        Returns
        -------
        ndarray of shape (n_rows, n_features), or pandas.DataFrame
            The encoded features. For skops and LightGBM, a model with categorical columns gets a
            frame that keeps them as categories.
        """
        if format not in FOREIGN_FORMATS:
            raise ValueError(f"format is one of {', '.join(FOREIGN_FORMATS)}, not {format!r}")
        encoded = self._validate_for_predict(X)
        features = list_features(self.model_.task)
        if format == "onnx" or not any(feature.categories for feature in features):
            return encoded

        pd = import_module("pandas")  # It is an optional dependency.
        columns = {}
        for feature in features:
            values = feature.extract(encoded)[:, 0]
            categories = [*feature.categories, UNLISTED_CATEGORY]
            if feature.categories:
                columns[feature.name] = pd.Categorical.from_codes(
                    values.astype(np.intp), categories
                )
            else:
                columns[feature.name] = values
        return pd.DataFrame(columns)

    def _apply_model(self, method: str, X: Any, groups: Any = None) -> Any:
        """Return the output of the fitted model's `method`, such as "predict", on X, or a list of
        outputs if there are several targets.

        If training simulated one peer per site, each row is passed to the model of its site.
        """
        column = pop_site_column(X, getattr(self, "_site_column", None))[1]
        frame = X
        X = self._validate_for_predict(X)
        sites = choose_sites(column, groups, len(X))
        if (
            sites is None
            and getattr(self, "site_models_", None)
            and self._get_variant() != "shared"
        ):
            raise ValueError(
                "each site has its own model, so name the site of each row with groups=, or in the "
                "site column. The shared model is model_"
            )
        has_several = hasattr(self, "target_models_")
        results = [
            getattr(model, method)(build_model_inputs(model, X, frame))
            for model in getattr(self, "target_models_", [self.model_])
        ]
        for site, models in getattr(self, "site_models_", {}).items() if sites is not None else ():
            for result, model in zip(results, models if has_several else [models], strict=True):
                result[sites == site] = getattr(model, method)(X[sites == site])
        return results if has_several else results[0]

    # Fitting

    def _look_up_task(self, groups: Any = None) -> TaskLookup:
        """Return the training backend that the `network` parameter selects, and the definition of
        its task.

        Raises ValueError if the task conflicts with the estimator's parameters.
        """
        self._learns = self._default_model
        self._on_card = ()
        network = self._resolve_network()
        self._groups = groups
        if groups is not None and network is not None:
            if not hasattr(network, "divide_by_site"):
                raise ValueError("groups names simulated sites, so it needs Network.local()")
            network = network.divide_by_site()
        card = network.card() if network is not None else None
        self._has_noise = card is not None and card.epsilon is not None
        if card is not None:
            check_task_parameters(self, card)
            self._learns, self._on_card = find_target_task(card, self._does).model, card.columns
        return TaskLookup(network, card)

    def _fit(
        self, lookup: TaskLookup, X: Any, y: Any, sample_weight: Any, *, is_partial: bool = False
    ) -> None:
        """Fit the model with other peers if a network is configured, and locally otherwise.
        `is_partial` adds to the previous fit.

        Raises NetworkUnavailable if a network yields no model.
        """
        if self.epsilon is not None and sample_weight is not None:
            raise ValueError(
                "epsilon rules out sample_weight, because differential privacy bounds every row's contribution equally"
            )
        if sample_weight is None:
            weight = None
        else:
            weight = validate_sample_weight(sample_weight, len(X))
            check_non_negative(weight, "`sample_weight`")
        if self._is_auto_model() and lookup.card is None:
            self._choose_model(self._build_rows(None, X, y, weight))
        if lookup.network is not None:
            try:
                self._fit_federated(
                    lookup.network, lookup.card, X, y, weight, is_partial=is_partial
                )
            except NoJointModel as error:
                if not is_partial or not hasattr(self, "model_"):
                    raise
                # The rows are stored, and a caller that repeated the call would add them twice.
                warn_caller(f"{error} The model is unchanged.")
            return
        previous = getattr(self, "_learned", None) if is_partial else None
        if previous is not None and not self._is_own:
            raise ValueError("this model was fitted with a network, so partial_fit needs one too")
        rows = self._build_rows(None, X, y, weight)
        if self._has_custom_estimator():
            custom = fit_custom(
                self.model,
                rows,
                self._classes(),
                before=self.model_ if previous is not None else None,
                is_partial=is_partial,
            )
            return self._store_result(custom, None, TrainingResult({}, None), is_own=True)
        if self.epsilon is not None:
            if self.personalize == "auto":
                raise ValueError('personalize="auto" would undo the noise of a local fit')
            card = self._build_task(rows, allow_missing=True)
            result = fit_with_noise(card, rows)
            return self._store_result(
                fit(card, result.statistics, result.weights), card, result, is_own=True
            )
        self._fit_locally(rows, previous, is_partial=is_partial)

    def _choose_model(self, rows: Rows) -> None:
        """Choose between the linear model and a neural network, as `task new --model auto` does."""
        from peer.worker.model_evidence import compare_with_network

        linear = add_clusters(self._build_task(rows, allow_missing=False), self.clusters)
        neural = find_neural_network(linear)
        has_defaults = self.alpha is None and not self.settings
        if neural and has_defaults and not self._is_log and compare_with_network(linear, rows):
            self._learns = neural

    def _fit_targets(self, lookup: TaskLookup, X: Any, y: Any, sample_weight: Any) -> None:
        """Fit one model per column of y."""
        options = [
            sample_weight,
            *(getattr(self, name, None) for name in ("epsilon", "class_weights", "threshold")),
        ]
        if self._has_custom_estimator() or any(option is not None for option in options):
            raise ValueError(
                "a two-dimensional y rules out epsilon, class_weights, threshold, sample_weight and custom models"
            )
        fit_targets(self, lookup.network, lookup.card, X, y)

    def _fit_locally(
        self, rows: Rows, previous: TrainingResult | None, *, is_partial: bool
    ) -> None:
        """Fit the model on local rows only. For incremental fitting, `previous` holds the
        sufficient statistics of earlier batches.
        """
        ordered = rows
        if _is_iterative(self._kind()):
            rows = inmemory.merge_duplicates(rows)
        card = self._build_task(rows, allow_missing=is_partial) if previous is None else self.task_
        gaps = inmemory.has_missing_values(rows.X)
        for column, has_missing in zip(card.columns, gaps, strict=True):
            if has_missing and not column.is_gappy:
                raise ValueError(
                    f"{column.name} has missing values, but earlier rows had none; start with partial_fit to allow them"
                )
        statistics = converge_locally(card, rows)
        if previous is not None:
            statistics = apply_increments(
                layout(card, "statistics"), previous.statistics, statistics
            )
        statistics["starter"] = np.array(1.0)
        weights = fit_local_baseline(card, rows, statistics) if "weights" in card.parts else None
        self._store_result(
            fit(card, statistics, weights), card, TrainingResult(statistics, weights), is_own=True
        )
        if not is_partial:
            self._number_conventions = learn_feature_conventions(card.columns, rows.X)
            own = summarize_own_values(card, ordered)
            self._input_limits = find_input_limits(self.model_, own)
            self.model_ = add_own_sides(self.model_, own)
        if self._get_variant() == "auto":  # The other variants of a local fit are that fit itself.
            self.model_ = adapt_model(self.model_, self.model_, ordered) or self.model_

    def _fit_federated(
        self,
        network: LearningNetwork,
        card: Task | None,
        X: Any,
        y: Any,
        weight: Floats | None,
        *,
        is_partial: bool,
    ) -> None:
        """Train with other peers and store the fitted model. If this raises NetworkUnavailable,
        only `classes_` has changed.
        """
        if self.personalize and is_partial:
            raise ValueError("personalize needs all rows at once; call fit")
        criteria, is_simulated = StoppingCriteria(self.exchanges, self.timeout_s), card is None
        try:
            rows = self._build_rows(card, X, y, weight)
            if self._has_custom_estimator():
                self._fit_custom_federated(network, rows, criteria, is_partial=is_partial)
                return
            card = card or add_clusters(self._build_task(rows, allow_missing=False), self.clusters)
            if self.epsilon is not None and is_simulated:
                rows = clip_to_ranges(card, rows)
            if self._sites is not None and not is_partial:
                sites = self._sites if weight is None else self._sites[weight > 0]
                self._fit_by_site(network, card, rows, sites, criteria)
                return
            result = network.learn(
                card, rows, criteria, self._report_progress, is_partial=is_partial
            )
        finally:
            self._report_progress("")
        if isinstance(result, TaskResult) and result.task != card:
            card = result.task
            self._reader = self._reader and replace(self._reader, columns=result.task.columns)
            self._encode_task_target(card, y)
        own = network.select_own_rows(rows) if hasattr(network, "select_own_rows") else rows
        self._store_result(
            fit(card, result.statistics, result.weights, own), card, result, is_own=False
        )
        if self._get_variant() != "shared" or card.clusters:
            variants = build_variants(self.model_, own)
            self.model_ = select_variant(card, variants, self._get_variant())

    def _get_variant(self) -> str:
        if self.personalize in ("best", "auto"):
            return str(self.personalize)
        if self.personalize:
            return "personalized"
        # The local trees would use the rows without noise.
        if self._is_auto_model() and self.epsilon is None and not self._has_noise:
            return "auto"
        return "shared"

    def _fit_by_site(
        self, network: Any, card: Task, rows: Rows, sites: Any, criteria: StoppingCriteria
    ) -> None:
        splits = split_sites(card, rows, sites, network.holdout, network.seed)
        result = network.learn_by_site(card, splits, criteria, self._report_progress)
        self._store_result(fit(card, result.statistics, result.weights), card, result, is_own=False)
        shared = {
            site: fit(card, result.statistics, rows=train) if card.clusters else self.model_
            for site, (train, _) in splits.items()
        }
        variants = {
            site: build_variants(shared[site], train)
            for site, (train, _) in splits.items()
            if card.has_target
        }
        if card.clusters:
            self.site_clusters_ = {
                site: model.about.get("cluster") for site, model in shared.items()
            }
        self.site_scores_ = [
            score_site(site, each, splits[site][1]) for site, each in variants.items()
        ]
        self.site_models_ = {
            site: select_variant(card, each, self._get_variant()) for site, each in variants.items()
        }

    def _fit_custom_federated(
        self, network: LearningNetwork, rows: Rows, criteria: StoppingCriteria, *, is_partial: bool
    ) -> None:
        if is_partial:
            raise ValueError("with a network, a custom estimator needs all rows at once; call fit")
        trained = network.train_custom(
            lambda: make_adapter(self.model, self._classes()),
            rows,
            criteria,
            self._report_progress,
            lambda peer: unwrap_adapter(peer).score(rows),
        )
        self._store_result(unwrap_adapter(trained.adapter), None, trained.learned, is_own=False)

    def _store_result(
        self,
        model: Model | CustomEstimator,
        card: Task | None,
        result: TrainingResult,
        *,
        is_own: bool,
    ) -> None:
        self.model_ = model
        for name in (
            "site_scores_",
            "site_models_",
            "site_clusters_",
            "target_models_",
            "_number_conventions",
            "_input_limits",
            "_raw_encoder",
            "_media_inputs",
        ):
            self.__dict__.pop(name, None)
        self._learned, self._is_own = result, is_own
        if card is not None:
            self.task_ = card
        self.n_exchanges_, self.peers_ = result.exchanges, result.peers
        self.bytes_sent_, self.bytes_received_ = result.bytes_sent, result.bytes_received
        self.history_ = [dict(point) for point in result.history]
        if result.warning is not None:
            warn_caller(result.warning)
        if isinstance(model, Model) and (notice := model.about.get("notice")) is not None:
            warn_caller(f"{notice}; set `size` in settings", UserWarning)

    def _classes(self) -> int:
        return len(self.classes_) if self._does == "classifies" else 0

    def _build_task(self, rows: Rows, *, allow_missing: bool) -> Task:
        names = self._list_feature_names() or [f"x{k}" for k in range(rows.X.shape[1])]
        settings = self.settings
        if self._is_auto_model() and self._name() in NEURAL_NETWORKS.values():
            settings = {"auto_tune": True}
        task = inmemory.build_task(
            self._name(), rows, names, self.classes_.tolist() if self._does == "classifies" else (),
            alpha=self.alpha, settings=settings, allow_missing=allow_missing,
            encoded_columns=self._reader.columns if self._reader is not None else (),
        )  # fmt: skip
        return task if self.epsilon is None else add_epsilon(task, self.epsilon, self.ranges)

    def _build_rows(self, card: Task | None, X: Any, y: Any, weight: Floats | None) -> Rows:
        """Encode X and y as training rows, for the federated task `card` if there is one. Raises
        ValueError if the column names do not match the task's.
        """
        if card is None:
            labels = self._encode_target(y)
        else:
            if weight is not None and not accepts_sample_weights(card):
                raise ValueError(
                    f"the task {card.name} takes no sample_weight: it has epsilon, several targets or no update policy"
                )
            check_task_columns(card, self._list_feature_names(), is_ordered=self._reader is None)
            labels = self._encode_task_target(card, y)
        return inmemory.build_rows(X, labels, weight, is_categorical=self._is_categorical())

    def _list_feature_names(self) -> list[str]:
        return list(map(str, getattr(self, "feature_names_in_", ())))

    def _encode_target(self, y: Any) -> Any:
        """Return y in numeric form for a local or simulated fit. Classifiers override this to
        convert labels to class indices.
        """
        return y

    # Existing tasks

    def _encode_task_target(self, card: Task, y: Any) -> Any:
        """Return y in numeric form for the federated task `card`. Classifiers override this to use
        the task's class indices.
        """
        return y

    def _resolve_network(self) -> LearningNetwork | None:
        """Return the backend to train with, or None to fit locally."""
        network = self.network
        if network is None:
            return None
        if isinstance(network, str):
            if networks_by_name is None:
                raise ValueError(
                    "task names cannot be resolved: import this estimator from chinwag"
                )
            network = networks_by_name(network)
        if not isinstance(network, LearningNetwork):
            raise ValueError(f"network is a task's name, Network.local(…) or None, not {network!r}")
        if not self.allow_search and network.card() is not None and check_search():
            return None
        return network

    def _report_progress(self, message: str) -> None:
        """Overwrite the progress line in the notebook or terminal, if `verbose` is set."""
        if not self.verbose:
            return
        if is_notebook():
            self._line = update_progress_line(message, getattr(self, "_line", None))
        elif sys.stderr.isatty():
            sys.stderr.write(f"\r{message:<{PROGRESS_WIDTH}}" + ("" if message else "\r"))
            sys.stderr.flush()

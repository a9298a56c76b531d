"""scikit-learn estimators that fit locally or by federated learning.

    GossipClassifier("lda").fit(X, y)
        fit locally, without a network
    GossipClassifier(network="pump-faults").fit(X, y)
        contribute X and y to that task through the local daemon
    GossipClassifier("lda", network=Network.local(8)).fit(X, y)
        partition X and y across eight simulated peers

The fitting logic is in `base.py`. The classes here handle targets and predictions.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, ClassVar

import numpy as np
from numpy.typing import NDArray
from sklearn.base import (
    ClassifierMixin,
    ClusterMixin,
    OneToOneFeatureMixin,
    RegressorMixin,
    TransformerMixin,
)
from sklearn.metrics import accuracy_score, r2_score
from sklearn.utils.metaestimators import available_if
from sklearn.utils.multiclass import check_classification_targets
from sklearn.utils.validation import check_array, check_is_fitted

from peer.learning.encoded_dataset import Rows
from peer.learning.errors import DataError
from peer.learning.explanations import Explainer
from peer.learning.models.kmeans import Clusters
from peer.learning.score_fields import Explanation
from peer.learning.stats.sufficient_statistics import Floats
from peer.tabular.mapping.class_label_mapping import class_key
from peer.tabular.refused_rows import RefusedRows
from peer.worker.predictor import PredictionRun
from protocol.cards.tasks import Task
from protocol.model_registry import KINDS

from .base import BaseGossipEstimator, TaskLookup, supports_partial_fit
from .daemon_backend import TaskNetwork
from .decision_thresholds import add_decision_rule, check_decision_rule
from .input_validation import build_model_inputs, read_local_values, validate_sample_weight
from .multi_model_task_builder import has_several_targets, match_labels, score_known_labels
from .rare_labels import skip_rare_labels

COUNT_MODELS = tuple(name for name, kind in KINDS.items() if not kind.has_negatives)
"""Models for count features such as word frequencies.

They score poorly on continuous data and, as in scikit-learn, have no `decision_function`.
"""


def _model_supports(method: str) -> Callable[[Any], bool]:
    """Return an `available_if` predicate that tests whether the underlying model supports
    `method`.
    """

    def check(estimator: Any) -> bool:
        if estimator._has_custom_estimator():
            return hasattr(estimator.model, method)
        return method != "decision_function" or estimator._name() not in COUNT_MODELS

    return check


def _map_targets(
    function: Callable[[Floats], Floats], outputs: Floats | list[Floats]
) -> Floats | list[Floats]:
    return [function(each) for each in outputs] if isinstance(outputs, list) else function(outputs)


class _SupervisedEstimator(BaseGossipEstimator):
    """An estimator whose methods take `groups`.

    Under metadata routing they get it only on request, because the groups of a splitter, such as
    patients, need not be sites.
    """

    __metadata_request__fit: ClassVar = {"groups": False}
    __metadata_request__predict: ClassVar = {"groups": False}
    __metadata_request__score: ClassVar = {"groups": False}

    def explain(self, X: Any, reference: Any) -> list[Explanation]:
        """Return the contribution of each column to the answer for each row of X.

        The contributions are exact for linear models, and sampled with a fixed seed for others.
        With several targets, they concern the first.

        Parameters
        ----------
        X : array or data frame
            The rows to explain.
        reference : array or data frame
            The rows whose average answer is the starting point, usually the training rows. The
            estimator does not keep them.

        Returns
        -------
        list of Explanation
            Records whose `contributions`, by column name, add up to `value` minus `average`. For a
            classifier, their `scale` is the log-odds of the predicted class `label`.
        """
        rows = build_model_inputs(self.model_, self._validate_for_predict(X), X)
        has_site_models = getattr(self, "site_models_", None) and self._get_variant() != "shared"
        if self._has_custom_estimator() or has_site_models:
            raise ValueError("explain needs a built-in model that is the same for all sites")
        run = PredictionRun(self._build_predictor(), RefusedRows())
        features = self._encode_for_predict(reference, run)
        local_values = read_local_values(self.model_, reference)
        try:
            explainer = Explainer(
                self.model_, Rows(features, np.zeros(len(features)), local_values=local_values)
            )
        except DataError as error:
            raise ValueError(error.sentence) from None
        return [explainer.explain(row) for row in rows]


class GossipClassifier(ClassifierMixin, _SupervisedEstimator):
    """A classifier that can be trained by federated learning.

    Parameters
    ----------
    model : str or estimator, optional
        A model name (docs/guides/models.md); the default is the task's model or "lda". "auto" takes
        a tuned neural network instead of "lda" where that is clearly better, and implies
        `personalize="auto"`. An estimator with `partial_fit`, `coef_` and `intercept_`, such as
        SGDClassifier(), can be fitted locally or with `Network.local`.
    alpha : float, optional
        Regularization strength per row.
    settings : mapping, optional
        Model-specific settings, such as {"gamma": 0.25, "size": 256}.
    network : str or backend, optional
        A task name, `Network.task(...)` or `Network.local(k)`. None fits locally.
    exchanges : int, optional
        Stop after this many exchanges (of weights, for gradient-trained models). The default is
        convergence, or at most 80 weight exchanges.
    timeout_s : float
        Maximum time to wait, in seconds.
    allow_search : bool
        Use a real task even inside a search, cross-validation or ensemble.
    verbose : bool
        Show progress while waiting for the network.
    personalize : bool, "best" or "auto"
        Adapt the shared model to the local rows, which sends nothing. "best" also considers the
        local model, by cross-validation. "auto" adds local trees to that where they clearly help.
    clusters : int or "auto", optional
        Train a model for each cluster of similar peers, and use the one that fits the local rows. A
        local fit ignores this.
    epsilon : float, optional
        Train with differential privacy, from 0.1 to 100. Column names, class labels and categories
        are treated as public.
    ranges : (low, high) or mapping, optional
        With `epsilon`: public bounds of all numeric features, or of each by name, with "target" for
        a numeric y. They save budget.
    class_weights : "balanced" or mapping, optional
        Classifiers only: weight the classes in `predict`, to find more rows of a rare class.
        Probabilities do not change.
    threshold : float, optional
        Binary classifiers only: predict `classes_[1]` if its probability exceeds this value.

    Attributes
    ----------
    classes_, n_features_in_, feature_names_in_
        As in scikit-learn.
    model_, task_
        The fitted model and its task card.
    peers_ : float
        Number of peers that contributed to the model.
    n_exchanges_, bytes_sent_, bytes_received_ : int
        Network traffic during the fit.
    history_ : list of dict
        The learning curve, with the keys seconds, exchanges and score.
    site_scores_, site_models_
        With `Network.local(site=...)` or `groups`: a record of test scores for each site, and the
        model that predicts its rows.
    site_clusters_ : dict
        With sites and `clusters`: each site's cluster, or None if it uses the global model.
    target_models_ : list
        With y of shape (n, t), where None or NaN marks a missing label: the model of each column.
        `predict` then returns shape (n, t), while `classes_` and the other prediction methods give
        one array per column.
    """

    _does = "classifies"
    _default_model = "lda"

    __metadata_request__predict_proba: ClassVar = {"groups": False}
    __metadata_request__predict_log_proba: ClassVar = {"groups": False}
    __metadata_request__decision_function: ClassVar = {"groups": False}

    # Defaults for estimators that were pickled without these parameters.
    class_weights: str | Mapping[Any, float] | None = None
    threshold: float | None = None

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
        class_weights: str | Mapping[Any, float] | None = None,
        threshold: float | None = None,
    ) -> None:
        super().__init__(
            model,
            alpha=alpha,
            settings=settings,
            network=network,
            exchanges=exchanges,
            timeout_s=timeout_s,
            allow_search=allow_search,
            verbose=verbose,
            personalize=personalize,
            clusters=clusters,
            epsilon=epsilon,
            ranges=ranges,
        )
        self.class_weights = class_weights
        self.threshold = threshold

    def __sklearn_tags__(self) -> Any:
        tags = super().__sklearn_tags__()
        tags.classifier_tags.poor_score = self._name() in COUNT_MODELS
        return tags

    def fit(
        self, X: Any, y: Any, sample_weight: Any = None, *, groups: Any = None
    ) -> GossipClassifier:
        """Fit the classifier on X (n, d), with NaN for missing values, and labels y (n,).

        `groups` (n,) names the site of each row for `Network.local`, and a local fit ignores it.
        """
        lookup = self._look_up_task(groups)
        if lookup.card is not None:
            X, y, sample_weight = skip_rare_labels(lookup.card, X, y, sample_weight)
        if has_several_targets(y, lookup.card):
            self._fit_targets(lookup, X, y, sample_weight)
            return self
        X, y = self._validate_for_fit(X, y)
        check_classification_targets(y)
        self.classes_ = np.unique(y)
        if len(self.classes_) < 2 and lookup.card is None:
            raise ValueError(
                f"the number of classes has to be greater than one; got {len(self.classes_)} class"
            )
        self._fit(lookup, X, y, sample_weight)
        return self

    @available_if(supports_partial_fit)
    def partial_fit(
        self, X: Any, y: Any, classes: Any = None, sample_weight: Any = None
    ) -> GossipClassifier:
        """Update the model with additional rows. The first call must list all `classes`."""
        lookup, is_first = self._look_up_task(), not hasattr(self, "model_")
        X, y = self._validate_for_fit(X, y, is_first=is_first)
        check_classification_targets(y)
        if is_first:
            if classes is None:
                raise ValueError("classes must be passed on the first call to partial_fit")
            self.classes_ = np.unique(classes)
        elif classes is not None and not np.array_equal(self.classes_, np.unique(classes)):
            raise ValueError(f"classes differs from the first call: {self.classes_}")
        self._fit(lookup, X, y, sample_weight, is_partial=True)
        return self

    def predict(self, X: Any, *, groups: Any = None) -> NDArray[Any]:
        """Return the class of each row, with shape (n,): the most probable one, unless
        `class_weights` or `threshold` is set.
        """
        indices = self._apply_model("predict", X, groups)
        if isinstance(indices, list):
            if len({classes.dtype.kind in "biuf" for classes in self.classes_}) > 1:
                dtype = object
            else:
                dtype = None
            return np.array(
                [classes[each] for classes, each in zip(self.classes_, indices, strict=True)],
                dtype=dtype,
            ).T
        result: NDArray[Any] = self.classes_[indices]
        return result

    def score(self, X: Any, y: Any, sample_weight: Any = None, *, groups: Any = None) -> float:
        """Return the accuracy. With several targets, a row is correct if all its known labels are.
        Unlabelled rows are ignored.
        """
        predicted = self.predict(X, groups=groups)
        if not hasattr(self, "target_models_"):
            return float(accuracy_score(y, predicted, sample_weight=sample_weight))
        weights = None if sample_weight is None else validate_sample_weight(sample_weight, len(y))
        is_labelled, is_correct = match_labels(y, predicted)
        if weights is not None:
            weights = weights[is_labelled]
        return float(np.average(is_correct[is_labelled], weights=weights))

    @available_if(_model_supports("predict_proba"))
    def predict_proba(self, X: Any, *, groups: Any = None) -> Floats:
        """Return the class probabilities (n, K), in the order of `classes_`."""
        result: Floats = self._apply_model("predict_proba", X, groups)
        return result

    def predict_unfamiliar(self, X: Any) -> Any:
        """Return the mask (n,) of the pictures, sounds or texts that resemble none of the classes.

        Raises ValueError for a model that cannot tell, such as one of a table.
        """
        features = self._validate_for_predict(X)
        if self.model_.regions is None:
            raise ValueError(
                "this needs a model of pictures, sounds or text of the kind lda, qda, "
                "ridge-classifier or gaussian-nb, without noise"
            )
        return self.model_.regions.find_unfamiliar(self.model_.filled(features))

    @available_if(_model_supports("predict_proba"))
    def predict_log_proba(self, X: Any, *, groups: Any = None) -> Any:
        """Return the log class probabilities (n, K), in the order of `classes_`."""
        with np.errstate(divide="ignore"):
            return _map_targets(np.log, self.predict_proba(X, groups=groups))

    @available_if(_model_supports("decision_function"))
    def decision_function(self, X: Any, *, groups: Any = None) -> Any:
        """Return per-class scores (n, K). For two classes, return the second score minus the first,
        with shape (n,).
        """
        return _map_targets(
            lambda scores: scores[:, 1] - scores[:, 0] if scores.shape[1] == 2 else scores,
            self._apply_model("decision", X, groups),
        )

    def _fit(
        self, lookup: TaskLookup, X: Any, y: Any, sample_weight: Any, *, is_partial: bool = False
    ) -> None:
        """Fit the classifier, and then adjust its decision rule according to `class_weights` or
        `threshold`.
        """
        if self.class_weights is None and self.threshold is None:
            return super()._fit(lookup, X, y, sample_weight, is_partial=is_partial)
        classes = lookup.card.target.classes if lookup.card else self.classes_
        check_decision_rule(self.class_weights, self.threshold, classes)
        if self._has_custom_estimator():
            raise ValueError("class_weights and threshold need a built-in model")
        if is_partial and self.class_weights == "balanced":
            raise ValueError(
                'class_weights="balanced" needs all rows at once; call fit, or give a dict of weights'
            )
        super()._fit(lookup, X, y, sample_weight, is_partial=is_partial)
        labels = self._encode_task_target(self.task_, y) if lookup.card else self._encode_target(y)
        rows = Rows(X, labels, weight=validate_sample_weight(sample_weight, len(X)))
        rule = (self.classes_, self.class_weights, self.threshold)
        self.model_ = add_decision_rule(self.model_, rows, *rule)
        for site, model in getattr(self, "site_models_", {}).items():
            self.site_models_[site] = add_decision_rule(
                model, rows.take(np.flatnonzero(self._sites == site)), *rule
            )

    def _encode_target(self, y: Any) -> Any:
        if unknown := sorted(set(np.unique(y)) - set(self.classes_)):
            raise ValueError(
                f"y has labels that are not among the classes {self.classes_}: {unknown}"
            )
        # Classes from a task card may be unsorted.
        order = np.argsort(self.classes_, kind="stable")
        return np.asarray(order[np.searchsorted(self.classes_, y, sorter=order)], dtype=np.int64)

    def _encode_task_target(self, card: Task, y: Any) -> Any:
        """Map labels to the task's class indices by their normalized text, so that 3, 3.0 and "3"
        are one class.
        """
        indices = {class_key(text): index for index, text in enumerate(card.target.classes)}
        labels = {label: class_key(str(label)) for label in np.unique(y).tolist()}
        if unknown := [key for key in labels.values() if key not in indices]:
            raise ValueError(
                f"y has labels that the task {card.name} does not: {', '.join(unknown)}"
            )
        try:
            self.classes_ = np.array(card.target.classes).astype(
                y.dtype if np.issubdtype(y.dtype, np.number) else object
            )
        except ValueError:
            raise ValueError(
                f"the task {card.name} has non-numeric classes: {', '.join(card.target.classes)}"
            ) from None
        return np.array([indices[labels[label]] for label in y.tolist()], dtype=np.int64)


class GossipRegressor(RegressorMixin, _SupervisedEstimator):
    """A regressor that can be trained by federated learning. The default model is "ridge"; see
    GossipClassifier for the parameters.
    """

    _does = "estimates"
    _default_model = "ridge"

    def fit(
        self, X: Any, y: Any, sample_weight: Any = None, *, groups: Any = None
    ) -> GossipRegressor:
        """Fit the regressor on X (n, d), with NaN for missing values, and targets y (n,).

        `groups` (n,) names the site of each row for `Network.local`, and a local fit ignores it.
        """
        lookup = self._look_up_task(groups)
        if has_several_targets(y, lookup.card):
            self._fit_targets(lookup, X, y, sample_weight)
            return self
        X, y = self._validate_for_fit(X, y)
        self._fit(lookup, X, np.asarray(y, dtype=np.float64), sample_weight)
        return self

    @available_if(supports_partial_fit)
    def partial_fit(self, X: Any, y: Any, sample_weight: Any = None) -> GossipRegressor:
        """Update the model with additional rows."""
        lookup = self._look_up_task()
        X, y = self._validate_for_fit(X, y, is_first=not hasattr(self, "model_"))
        self._fit(lookup, X, np.asarray(y, dtype=np.float64), sample_weight, is_partial=True)
        return self

    def predict(self, X: Any, *, groups: Any = None) -> Floats:
        """Return the predicted value of each row, with shape (n,)."""
        result: Floats | list[Floats] = self._apply_model("predict", X, groups)
        return np.column_stack(result) if isinstance(result, list) else result

    def score(self, X: Any, y: Any, sample_weight: Any = None, *, groups: Any = None) -> float:
        """Return R². With several targets, it is the mean over the targets, each scored on its
        labelled rows.
        """
        predicted = self.predict(X, groups=groups)
        if not hasattr(self, "target_models_"):
            return float(r2_score(y, predicted, sample_weight=sample_weight))
        weights = None if sample_weight is None else validate_sample_weight(sample_weight, len(y))
        return score_known_labels(y, predicted, weights)


class GossipTransformer(TransformerMixin, BaseGossipEstimator):
    """A transformer that can be fitted across peers. It takes GossipClassifier's parameters and
    defaults to "standard-scaling".
    """

    _does = "transforms"
    _default_model = "standard-scaling"

    def fit(self, X: Any, y: Any = None, sample_weight: Any = None) -> GossipTransformer:
        """Fit the transformer on X (n, d), with NaN for missing values. Only local and simulated
        fits support `sample_weight`.
        """
        lookup = self._look_up_task()
        self._fit(lookup, self._validate_for_fit(X), None, sample_weight)
        return self

    @available_if(supports_partial_fit)
    def partial_fit(self, X: Any, y: Any = None, sample_weight: Any = None) -> GossipTransformer:
        """Update the model with additional rows."""
        lookup = self._look_up_task()
        X = self._validate_for_fit(X, is_first=not hasattr(self, "model_"))
        self._fit(lookup, X, None, sample_weight, is_partial=True)
        return self

    def transform(self, X: Any) -> Floats:
        """Transform X (n, d) into an array of shape (n, n_outputs)."""
        X = self._validate_for_predict(X)
        result: Floats = self.model_.transform(X)
        return result

    @available_if(lambda self: not hasattr(self, "model_") or hasattr(self.model_, "restored"))
    def inverse_transform(self, X: Any) -> Floats:
        """Map transformed rows back to the input space. The result is approximate for lossy
        transforms.
        """
        check_is_fitted(self, "model_")
        X = check_array(X, dtype=np.float64, ensure_all_finite="allow-nan")
        if X.shape[1] != (n_outputs := len(self.model_.outputs)):
            raise ValueError(f"X has {X.shape[1]} columns, and transform makes {n_outputs}")
        result: Floats = self.model_.restored(X)
        return result

    def get_feature_names_out(self, input_features: Any = None) -> NDArray[Any]:
        """Return the output column names, which are the input names for one-to-one transforms."""
        check_is_fitted(self, "model_")
        names = OneToOneFeatureMixin.get_feature_names_out(self, input_features)
        outputs = self.model_.outputs
        is_same = outputs == tuple(column.name for column in self.task_.columns)
        return np.asarray(names if is_same else outputs, dtype=object)


class GossipClusterer(ClusterMixin, BaseGossipEstimator):
    """A clusterer that can be fitted across peers. It takes GossipClassifier's parameters and
    defaults to "k-means".

    After fitting, `labels_` (n,) holds the cluster of each training row.
    """

    _does = "clusters"
    _default_model = "k-means"

    def fit(self, X: Any, y: Any = None, sample_weight: Any = None) -> GossipClusterer:
        """Fit the clusters on X (n, d), which must have no missing values. Only local and simulated
        fits support `sample_weight`.
        """
        lookup = self._look_up_task()
        X = self._validate_for_fit(X)
        self._fit(lookup, X, None, sample_weight)
        if isinstance(self.model_, Clusters) and not isinstance(self.network, str | TaskNetwork):
            # scikit-learn expects consecutive labels, so empty clusters come last. The devices of a
            # real task keep its numbering, because each sees other rows.
            centres = self.model_.centres
            is_empty = ~np.isin(np.arange(len(centres)), self.model_.predict(X))
            self.model_ = replace(self.model_, centres=centres[is_empty.argsort(kind="stable")])
        self.labels_ = self.model_.predict(X)
        return self

    def predict(self, X: Any) -> NDArray[Any]:
        """Return the cluster index of each row, with shape (n,)."""
        X = self._validate_for_predict(X)
        result: NDArray[Any] = self.model_.predict(X)
        return result

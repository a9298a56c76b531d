"""The registry of model families, keyed by the name used in task definitions (SPEC 7.3.2).

Each entry holds data-independent properties, display text and the name of the implementing class,
which is not imported here. A built-in model is a module in `peer/learning/models/` and an entry in
`KINDS`. Other packages add models through entry points (docs/development/extending.md).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Final

from .light_dataclasses import dataclass

FILLED: Final = ", and filled with everybody's mean"
"""Default ending of the sentence that tells users how missing values are handled."""

TREE_SETTINGS: Final = (
    "size",
    "seed",
    "learning_rate",
    "depth",
    "bins",
    "min_leaf",
    "column_fraction",
    "patience",
    "auto_bins",
    "refine_tails",
)
TREE_GAPS: Final = ", and each split learns where they go"

PACKAGE_NAME: Final = r"[a-z0-9]([a-z0-9-]{0,62}[a-z0-9])?"
"""The normalized name of a Python distribution. It cannot hold an option, a URL or markup."""


@dataclass(frozen=True, slots=True)
class ModelKind:
    """The static properties of a model family.

    Attributes
    ----------
    does
        One of "classifies", "estimates" (regression), "transforms", "clusters" or "forecasts". The
        last three have no target.
    title
        Display name.
    learned_by
        Implementing class as "module:Class", relative to `peer.learning.models` for a built-in
        model and absolute for another package's.
    is_trained
        True for gradient-based training, False for a model computed from sufficient statistics.
    alpha, alpha_word
        Default regularization strength and its display name. The name is None if the model ignores
        alpha.
    settings
        Names of the supported `Settings` fields.
    has_gaps, gaps
        True if missing values are supported, and the end of the sentence that describes their
        handling.
    has_negatives
        True if negative feature values are supported.
    has_texts
        True if the columns are categorical rather than numeric.
    is_stepwise
        True if fitting takes several rounds of averaging, each starting from the converged result
        of the previous one.
    measure
        Scoring metric of a model without a target, if it has one.
    is_count
        True if the target must be non-negative.
    is_summed
        True if fitting needs only sums over rows, which makes secure aggregation possible.
    is_boosted
        True for boosted trees, which take many rounds and always require secure aggregation.
    package
        The distribution that provides the model, or None for a built-in one. Chinwag sets it.
    """

    does: str
    title: str
    learned_by: str
    is_trained: bool = False
    alpha: float = 0.0
    alpha_word: str | None = "penalty"
    settings: tuple[str, ...] = ()
    has_gaps: bool = True
    gaps: str = FILLED
    has_negatives: bool = True
    has_texts: bool = False
    is_stepwise: bool = False
    measure: str | None = None
    is_count: bool = False
    is_summed: bool = True
    is_boosted: bool = False
    package: str | None = None

    @property
    def is_one_sum(self) -> bool:
        """True if the model can be fitted from a single secure sum of local statistics, with no
        further rounds.
        """
        return self.is_summed and not (self.is_trained or self.is_stepwise or self.is_boosted)

    @property
    def has_target(self) -> bool:
        return self.does in ("classifies", "estimates")

    @property
    def metric(self) -> str | None:
        """The scoring metric: "accuracy", "r2", "explained" (fraction of variance) or None."""
        return {"classifies": "accuracy", "estimates": "r2"}.get(self.does, self.measure)


class ModelRegistry(Mapping[str, ModelKind]):
    """The model families by name.

    Looking up a name that is not built in consults the installed plug-ins. Iteration yields only
    the built-in names, so tables that are derived from it do not depend on what is installed.
    """

    def __init__(self, built_in: Mapping[str, ModelKind]) -> None:
        self._built_in = built_in

    def __getitem__(self, name: str) -> ModelKind:
        kind = self._built_in.get(name)
        if kind is None and name not in RESERVED_NAMES:
            kind = _find_plugin_kind(name)
        if kind is None:
            raise KeyError(name)
        return kind

    def __iter__(self) -> Iterator[str]:
        return iter(self._built_in)

    def __len__(self) -> int:
        return len(self._built_in)


plugin_finders: Final[list[Callable[[str], ModelKind | None]]] = []
"""Functions that find another package's model by name. Finding one reads files, so `peer` supplies
them.
"""


def _find_plugin_kind(name: str) -> ModelKind | None:
    for find in plugin_finders:
        kind = find(name)
        if kind is not None:
            return kind
    return None


KINDS: Mapping[str, ModelKind] = {
    "lda": ModelKind(
        "classifies",
        "linear discriminant analysis",
        "discriminant:LinearDiscriminant",
        alpha_word=None,
    ),
    "ridge": ModelKind("estimates", "ridge regression", "ridge:Ridge", alpha=1e-6),
    "gaussian-nb": ModelKind(
        "classifies", "Gaussian naive Bayes", "bayes:GaussianBayes", alpha_word=None
    ),
    "logistic": ModelKind(
        "classifies",
        "logistic regression",
        "linear:LogisticRegression",
        is_trained=True,
        alpha=1e-3,
    ),
    "min-max-scaling": ModelKind(
        "transforms",
        "scaling to the unit interval",
        "minmax:MinMaxScaling",
        gaps=", and stay gaps",
        is_summed=False,
    ),
    "imputation": ModelKind(
        "transforms",
        "filling of gaps",
        "imputation:Imputation",
        settings=("size", "strategy"),
        gaps=": they are what is learned to fill",
    ),
    "categories": ModelKind(
        "transforms",
        "lists of categories",
        "onehot:Categories",
        settings=("size",),
        gaps=", and belong to no category",
        has_texts=True,
        is_summed=False,
    ),
    "k-means": ModelKind(
        "clusters",
        "k-means",
        "kmeans:KMeans",
        settings=("size", "seed"),
        has_gaps=False,
        is_stepwise=True,
    ),
    "ridge-classifier": ModelKind(
        "classifies", "ridge classifier", "ridge:RidgeClassifier", alpha=1e-6
    ),
    "qda": ModelKind(
        "classifies",
        "quadratic discriminant analysis",
        "discriminant:QuadraticDiscriminant",
        alpha_word="regularisation",
    ),
    "multinomial-nb": ModelKind(
        "classifies",
        "multinomial naive Bayes",
        "bayes:MultinomialBayes",
        alpha=1.0,
        has_negatives=False,
        alpha_word="smoothing",
    ),
    "bernoulli-nb": ModelKind(
        "classifies",
        "Bernoulli naive Bayes",
        "bayes:BernoulliBayes",
        alpha=1.0,
        has_negatives=False,
        alpha_word="smoothing",
    ),
    "rff-ridge": ModelKind(
        "estimates",
        "ridge regression on random features",
        "random_fourier:FourierRidge",
        alpha=1e-4,
        settings=("size", "gamma", "seed"),
        has_gaps=False,
    ),
    "rff-ridge-classifier": ModelKind(
        "classifies",
        "ridge classifier on random features",
        "random_fourier:FourierRidgeClassifier",
        alpha=1e-4,
        settings=("size", "gamma", "seed"),
        has_gaps=False,
    ),
    "pca": ModelKind(
        "transforms",
        "principal component analysis",
        "decomposition:PrincipalComponents",
        settings=("size",),
        measure="explained",
    ),
    "truncated-svd": ModelKind(
        "transforms",
        "truncated singular value decomposition",
        "decomposition:TruncatedDecomposition",
        settings=("size",),
        measure="explained",
    ),
    "standard-scaling": ModelKind(
        "transforms", "scaling to mean 0 and variance 1", "scaling:StandardScaling"
    ),
    "linear-sgd": ModelKind(
        "estimates", "least squares by gossip", "linear:LeastSquares", is_trained=True, alpha=1e-3
    ),
    "poisson": ModelKind(
        "estimates",
        "Poisson regression",
        "linear:PoissonRegression",
        is_trained=True,
        alpha=1e-3,
        is_count=True,
    ),
    "svm": ModelKind(
        "classifies",
        "linear support vector machine",
        "linear:SupportVectors",
        is_trained=True,
        alpha=1e-3,
    ),
    "mlp-classifier": ModelKind(
        "classifies",
        "neural network",
        "neural:MlpClassifier",
        is_trained=True,
        alpha=1e-3,
        settings=("hidden", "solver", "seed", "auto_tune"),
    ),
    "mlp-regressor": ModelKind(
        "estimates",
        "neural network",
        "neural:MlpRegressor",
        is_trained=True,
        alpha=1e-3,
        settings=("hidden", "solver", "seed", "auto_tune"),
    ),
    "boosted-classifier": ModelKind(
        "classifies",
        "gradient-boosted trees",
        "boosted:BoostedTrees",
        alpha=1.0,
        alpha_word="leaf penalty",
        settings=(*TREE_SETTINGS, "class_weight"),
        gaps=TREE_GAPS,
        is_boosted=True,
    ),
    "boosted-regressor": ModelKind(
        "estimates",
        "gradient-boosted trees",
        "boosted:BoostedTrees",
        alpha=1.0,
        alpha_word="leaf penalty",
        settings=TREE_SETTINGS,
        gaps=TREE_GAPS,
        is_boosted=True,
    ),
    "forecast": ModelKind(
        "forecasts",
        "forecast by ridge regression",
        "forecast:Forecasting",
        alpha=20.0,
        gaps=", and stay gaps",
    ),
}
"""The built-in model families, in the order of SPEC 7.3.2. The ridge penalty applies to unscaled
columns and only guards against collinearity.
"""

KINDS = ModelRegistry(KINDS)

RESERVED_NAMES: Final = frozenset({*KINDS, "custom"})
"""The names that no plug-in can take. Tasks that a user's script trains have the model "custom"."""

TABLE_KINDS: Final[Mapping[str, ModelKind]] = {
    name: kind for name, kind in KINDS.items() if kind.does != "forecasts"
}
"""The built-in families that learn from the independent rows of a table, and that an author chooses
by name.
"""

MODELS: Final = tuple(TABLE_KINDS)
CLASSIFIERS: Final = tuple(name for name, kind in KINDS.items() if kind.does == "classifies")

"""The capabilities that a task card can require of its participants."""

from __future__ import annotations

from typing import Final

from ..secagg.attendance import ABSENT_DEVICES

SUBMODELS: Final = "submodels"
"""The capability to train and serve submodels."""


SUBMODEL_OPTIONS: Final = "submodel-options"
"""The capability to share the scores of a task with submodels, and to extend a task with several
targets by proposals.
"""


STORED_STATISTICS: Final = "stored-statistics"
"""The requirement of a task with `stores_statistics`, and the HELLO capability of peers that
understand the messages of this module.
"""


AUTO_BINS: Final = "auto-bins"
"""The capability to choose the number of histogram bins during training."""


TAIL_BINS: Final = "tail-bins"
"""The capability to add finer bins at both ends of a column (SPEC 11.4.2)."""


AUTO_TUNE: Final = "auto-tune"
"""The capability to train a neural network whose penalty follows the pooled rows (SPEC 7.5.12)."""


SINGLE_CLASS: Final = "single-class"
"""The capability to take part in an open task that starts with one class (SPEC 12.2.4)."""


SITE_VALIDATION: Final = "site-validation"
"""The capability to train a model without each site in turn, and to score it at that site."""


FORECASTS: Final = "forecasts"
"""The capability to take part in a task that forecasts readings."""


DEFINITIONS: Final = "definitions"
"""The capability to compute a task's derived columns and to select its population."""


DERIVED_COLUMNS: Final = "made-columns"
"""The capability to encode categorical and date columns as numeric features."""


DIFFERENTIAL_PRIVACY: Final = "differential-privacy"
"""The capability to train a task with an `epsilon` (SPEC 16)."""


ADAPTIVE_CLIPPING: Final = "adaptive-clipping"
"""The capability to train a task with `has_adaptive_clipping` (SPEC 16.1.4)."""


LEDGER: Final = "ledger"
"""The capability to run secure aggregation with a per-dataset ledger and without value ranges."""


MIN_VERSION: Final = "min-version"
"""The capability to honour a task's `min_version`."""


ABILITIES: Final[tuple[str, ...]] = (
    DERIVED_COLUMNS,
    LEDGER,
    DIFFERENTIAL_PRIVACY,
    MIN_VERSION,
    SUBMODELS,
    STORED_STATISTICS,
    SUBMODEL_OPTIONS,
    AUTO_BINS,
    ABSENT_DEVICES,
    SITE_VALIDATION,
    FORECASTS,
    DEFINITIONS,
    ADAPTIVE_CLIPPING,
    AUTO_TUNE,
    SINGLE_CLASS,
    TAIL_BINS,
)
"""Optional capabilities that a task can require.

A new field that changes the meaning of other fields must come with one, so that older peers do not
participate. `task_drafts.derive_needs` decides which of them a task requires.
"""


MAX_NEEDS: Final = 16
"""Maximum number of capabilities that one task can require."""

"""Export of boosted trees in LightGBM's text format, which LightGBM and SHAP read. Writing needs
neither of them.

A categorical column is one feature. The file lists its categories, so LightGBM accepts a pandas
column of dtype `category`.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, Final

import numpy as np

from ..errors import DataError
from ..fitted_models import Classifier, Model
from ..models.boosted import BoostedModel
from ..trees.features import Feature, list_features
from ..trees.forest import (
    CODES,
    FEATURE,
    GAIN,
    LEFT_ROWS,
    LEFT_VALUE,
    MISSING_RIGHT,
    OUTPUT,
    RIGHT_ROWS,
    ROOT,
    SLOT,
    THRESHOLD,
)
from .category_values import Spellings, Value, list_category_values

CATEGORICAL, MISSING_LEFT, MISSING_IS_NAN = 1, 2, 8
"""The flags of LightGBM's `decision_type`."""

ABSENT_CLASS_MARGIN: Final = -100.0
"""Margin of a class without training rows. The format has no infinity."""


def write_lightgbm(model: Model, spellings: Spellings) -> bytes:
    """Serialize boosted trees. Raises DataError for any other model."""
    if isinstance(getattr(model, "shared", None), BoostedModel):
        raise DataError(
            "This personalized model has a linear correction, which LightGBM cannot hold.",
            "--use shared, or --format onnx",
        )
    if not isinstance(model, BoostedModel):
        raise DataError(
            f"LightGBM's format holds only boosted trees, and this is a {model.task.model} model.",
            "--format onnx",
        )
    features, table, outputs = list_features(model.task), model.splits.tolist(), len(model.base)
    if isinstance(model, Classifier) and outputs > 1:
        base = np.where(model.is_known, model.base, ABSENT_CLASS_MARGIN)
    else:
        base = model.base
    children = {int(row[SLOT]): k for k, row in enumerate(table)}
    roots = [
        [k for k, row in enumerate(table) if row[SLOT] == ROOT and row[OUTPUT] == output]
        for output in range(outputs)
    ]
    values = [
        list_category_values(feature.categories, spellings.get(feature.name, {}))
        for feature in features
    ]
    sections = [_format_header(model, features)]
    # LightGBM needs one tree per output in every round.
    for number in range(max(1, *map(len, roots))):
        for output, rows in enumerate(roots):
            tree = _TreeWriter(
                table, children, features, values, 0.0 if number else float(base[output])
            )
            tree.add_node(rows[number] if number < len(rows) else None, 0.0, 1)
            sections.append(f"Tree={number * outputs + output}\n{tree.format()}\n")
    categories = json.dumps([list(each) for each in values if each])
    return "\n".join([*sections, f"end of trees\n\npandas_categorical:{categories}\n"]).encode()


def _format_header(model: BoostedModel, features: Sequence[Feature]) -> str:
    outputs = len(model.base)
    if outputs > 1:
        objective = f"multiclass num_class:{outputs}"
    elif model.task.is_classification:
        objective = "binary sigmoid:1"
    else:
        objective = "regression"
    names = [re.sub(r"[^\w.-]+", "_", feature.name) for feature in features]
    if len(set(names)) < len(names):
        names = [f"{name}_{k}" for k, name in enumerate(names)]
    return (
        f"tree\nversion=v4\nnum_class={outputs}\nnum_tree_per_iteration={outputs}\nlabel_index=0\nmax_feature_idx={len(names) - 1}\n"
        f"objective={objective}\nfeature_names={' '.join(names)}\nfeature_infos={' '.join(['none'] * len(names))}\n"
    )


class _TreeWriter:
    """Converts one decision tree of a boosted ensemble to LightGBM's text format, adding the
    constant `offset` to its predictions.
    """

    def __init__(
        self,
        table: list[list[float]],
        children: dict[int, int],
        features: Sequence[Feature],
        values: Sequence[Mapping[Value, int]],
        offset: float,
    ) -> None:
        self._table = table
        self._children = children
        self._features = features
        self._values = values
        self._offset = offset
        self._fields: dict[str, list[Any]] = defaultdict(list, cat_boundaries=[0])

    def add_node(self, index: int | None, value: float, rows: int) -> int:
        """Recursively add a tree node to the LightGBM output, and return its LightGBM node number
        (negative for a leaf).

        `index` is the node's row in the ensemble's table of splits, or None for a leaf.
        """
        if index is None:
            self._append(leaf_value=value + self._offset, leaf_count=rows, leaf_weight=rows)
            return -len(self._fields["leaf_value"])
        row, number = self._table[index], len(self._fields["split_feature"])
        rows = int(row[LEFT_ROWS] + row[RIGHT_ROWS])
        self._append(
            split_feature=int(row[FEATURE]), split_gain=row[GAIN], left_child=0, right_child=0
        )
        self._append(internal_value=value + self._offset, internal_count=rows, internal_weight=rows)
        for name, side in zip(("left_child", "right_child"), self._add_rule(row), strict=True):
            child = self._children.get(2 * index + side)
            self._fields[name][number] = self.add_node(
                child, row[LEFT_VALUE + side], int(row[LEFT_ROWS + side])
            )
        return number

    def _add_rule(self, row: list[float]) -> tuple[int, int]:
        """Append a split's condition in LightGBM's encoding. Return the order of its children: (0,
        1), or (1, 0) if they are swapped.
        """
        feature = self._features[int(row[FEATURE])]
        if not feature.categories:
            self._append(
                threshold=row[THRESHOLD],
                decision_type=MISSING_IS_NAN + (0 if row[MISSING_RIGHT] else MISSING_LEFT),
            )
            return 0, 1
        # LightGBM sends both missing and unknown categories right. That must be the side of the
        # missing ones, if the task lists them.
        right_codes = sum(int(word) << 32 * k for k, word in enumerate(row[CODES:]))
        default_code = (
            feature.categories.index("") if "" in feature.categories else len(feature.categories)
        )
        default_side = right_codes >> default_code & 1
        codes = self._values[int(row[FEATURE])].values()
        left_values = sum(
            1 << k for k, code in enumerate(codes) if right_codes >> code & 1 != default_side
        )
        self._append(
            threshold=len(self._fields["cat_boundaries"]) - 1,
            decision_type=MISSING_IS_NAN + CATEGORICAL,
        )
        self._fields["cat_threshold"] += [
            left_values >> shift & 0xFFFFFFFF for shift in range(0, len(codes), 32)
        ]
        self._append(cat_boundaries=len(self._fields["cat_threshold"]))
        return (0, 1) if default_side else (1, 0)

    def _append(self, **values: float) -> None:
        for name, value in values.items():
            self._fields[name].append(value)

    def format(self) -> str:
        counts = {
            "num_leaves": [len(self._fields["leaf_value"])],
            "num_cat": [len(self._fields["cat_boundaries"]) - 1],
        }
        return "".join(
            f"{name}={' '.join(map(str, values))}\n"
            for name, values in (counts | self._fields).items()
        )

"""The columns and classes of a differentially private task, which must reveal nothing about the
author's rows.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping, Sequence
from dataclasses import asdict

from msgspec.structs import replace

from ..expressions.derived_variables import is_boolean
from ..expressions.local_table import Frame
from ..expressions.task_definitions import evaluate_definitions
from ..tabular.profiling.column_types import make_one_hot_columns
from ..text.user_messages import UserMessage
from .options import DraftError, TaskOptions
from .task_request import NewColumn, NewTask


class UndeclaredValues(DraftError):
    """Raised if a private task has classes or categories that its author has not declared to be
    public.

    `classes` and `categories` hold the values in the author's rows, so that an interface can
    suggest them.
    """

    def __init__(
        self, target: str, classes: Sequence[str], categories: Mapping[str, Sequence[str]]
    ) -> None:
        columns = list(categories)
        if classes:
            columns.insert(0, target)
        super().__init__(
            "With differential privacy, classes and categories are not taken from your rows. "
            f"Declare those that are public knowledge for: {', '.join(columns)}."
        )
        self.classes = classes
        self.categories = categories


def declare_public_values(request: NewTask, options: TaskOptions) -> NewTask:
    """Replace the classes and categories that were found in the author's rows by the declared ones.
    Raises UndeclaredValues.
    """
    # The "other" feature of a categorical column lists all of its categories.
    categorical = [column for column in request.columns if column.is_other]
    categorical = [
        column
        for column in categorical
        if options.categories.get(column.origin) or not column.has_single_category
    ]
    classes: Sequence[str] = ()
    if not set(request.target.classes) <= set(options.classes):
        classes = request.target.classes
    undeclared = {
        column.origin: sorted(filter(None, column.texts or ()))
        for column in categorical
        if not options.categories.get(column.origin)
    }
    if classes or undeclared:
        raise UndeclaredValues(request.target.name, classes, dict(sorted(undeclared.items())))

    columns = [column for column in request.columns if not column.texts]
    for column in categorical:
        categories = sorted(set(options.categories[column.origin]))
        features = make_one_hot_columns(column.origin, categories, {each.name for each in columns})
        columns += [NewColumn(**asdict(feature)) for feature in features]
    target = replace(request.target, classes=tuple(sorted(set(options.classes))))
    return replace(request, columns=tuple(columns), target=target)


def declare_public_definitions(request: NewTask, options: TaskOptions) -> NewTask:
    """Remove what the definitions have taken from the author's rows, and require a range for every
    derived number.

    An expression such as a ratio can give one row any value, so the range of its result must not be
    estimated from the rows. Raises DraftError.
    """
    definitions = request.definitions
    if definitions is None:
        return request
    sources = []
    for column in definitions.columns:
        declared = (
            () if column.is_numeric else tuple(sorted(set(options.categories.get(column.name, ()))))
        )
        sources.append(dataclasses.replace(column, levels=declared or None, has_other=None))
    definitions = dataclasses.replace(definitions, columns=tuple(sources))
    types = evaluate_definitions(definitions, Frame.without_rows(sources))[0].schema
    derived = [variable.name for variable in definitions.variables]

    columns = []
    for feature in request.columns:
        if feature.name in derived and feature.low is None and is_boolean(types[feature.name]):
            feature = replace(feature, low=0.0, high=1.0)
        columns.append(feature)
    unbounded = [
        feature.name for feature in columns if feature.name in derived and feature.low is None
    ]
    if (
        request.target.name in derived
        and not request.target.classes
        and request.target.name not in options.ranges
    ):
        unbounded.append(request.target.name)
    if unbounded:
        problem = "With differential privacy, a derived column needs a declared range"
        names = ", ".join(unbounded)
        raise DraftError(UserMessage(f"{problem} (--range): {names}.", f"{problem}: {names}."))
    return replace(request, columns=tuple(columns), definitions=definitions)

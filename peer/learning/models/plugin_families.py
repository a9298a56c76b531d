"""Instantiation of another package's model family, with guards that attribute its faults to it."""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Final

from protocol.cards.tasks import Task
from protocol.model_registry import ModelKind
from protocol.tensors import Arrays

from ..errors import DataError
from ..plugin_errors import PluginError, describe_error
from ..stats.pooled_moments import NothingLearned
from .base import Kind

COMPUTING_HOOKS: Final = ("add_rows", "fit", "as_sklearn")
"""The hooks whose exceptions would otherwise be reported as bugs in Chinwag."""


def create_family(kind: ModelKind) -> Kind:
    """Instantiate the class that a plug-in's `learned_by` names. Raises PluginError if it does not
    suit the declaration.
    """
    module, _, name = kind.learned_by.partition(":")
    family = getattr(import_module(module), name)()
    if not isinstance(family, Kind):
        raise PluginError(f"{kind.learned_by} is not a subclass of Kind")
    if kind.is_trained != (family.learner is not None):
        raise PluginError("`is_trained` must be set if and only if the class has a learner")
    for hook in COMPUTING_HOOKS:
        setattr(family, hook, _attribute_faults(getattr(family, hook), kind))
    family.notice = _show_faults(family.notice, kind)  # type: ignore[method-assign, assignment]
    return family


def _attribute_faults[**P, T](hook: Callable[P, T], kind: ModelKind) -> Callable[P, T]:
    """Make a hook raise a DataError that names the package in place of an unexpected exception."""

    def guarded(*args: P.args, **kwargs: P.kwargs) -> T:
        try:
            return hook(*args, **kwargs)
        except DataError, NothingLearned, MemoryError:
            raise
        except Exception as error:
            sentence = f"The package {kind.package} failed ({describe_error(error)})."
            raise DataError(sentence, "report this to the package's authors") from error

    return guarded


def _show_faults(
    notice: Callable[[Task, Arrays], str | None], kind: ModelKind
) -> Callable[[Task, Arrays], str | None]:
    """Make `notice` return its own failure. The status of the whole device depends on this hook."""

    def guarded(task: Task, statistics: Arrays) -> str | None:
        try:
            return notice(task, statistics)
        except Exception as error:
            return f"the package {kind.package} failed ({describe_error(error)})"

    return guarded

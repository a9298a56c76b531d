"""A `dataclass` decorator that generates the methods of a frozen class when they are first used.

The standard decorator compiles six methods for every frozen class, which is nine tenths of its
time. A daemon imports about 400 such classes and uses few of them. Here the standard decorator only
collects the fields at first. Each method is later taken from a twin class that it processes, so the
methods are the standard ones. Type checkers see the standard decorator. Another record type would
break `dataclasses.replace`, pickles and the classes that extensions declare.

Use this decorator in the modules that every daemon imports.
"""

from __future__ import annotations

import copy
import dataclasses
import sys
from typing import TYPE_CHECKING, Any, Final

__all__ = ["dataclass"]

NEWEST_TESTED_PYTHON: Final = (3, 15)
"""Deferring the methods sets a private attribute of the class. Later versions and other
interpreters get the standard decorator.
"""

IS_TESTED_PYTHON: Final = (
    sys.implementation.name == "cpython" and sys.version_info[:2] <= NEWEST_TESTED_PYTHON
)

FROZEN_METHODS: Final = (
    "__init__",
    "__repr__",
    "__setattr__",
    "__delattr__",
    "__getstate__",
    "__setstate__",
)
COMPARISON_METHODS: Final = ("__eq__", "__hash__")


class _DeferredMethod:
    """A descriptor that replaces itself with the generated method `name` of the class `owner` when
    it is first looked up.
    """

    __slots__ = ("_name", "_owner")

    def __init__(self, owner: type, name: str) -> None:
        self._owner = owner
        self._name = name

    def __get__(self, instance: object, kind: type | None = None) -> Any:
        method = _generate_method(self._owner, self._name)
        setattr(self._owner, self._name, method)
        return method.__get__(instance, kind)


def _generate_method(cls: type, name: str) -> Any:
    """Return the method `name` of a standard frozen dataclass with the fields of `cls`. It uses
    fields by name only, so it works on `cls` too.

    The twin class is not kept, because it takes ten times the memory of the method.
    """
    fields = [(field.name, field.type, copy.copy(field)) for field in dataclasses.fields(cls)]
    namespace: dict[str, Any] = {"__doc__": cls.__doc__, "__module__": cls.__module__}
    if hasattr(cls, "__post_init__"):
        namespace["__post_init__"] = cls.__post_init__
    twin = dataclasses.make_dataclass(
        cls.__name__,
        fields,
        namespace=namespace,
        init=name == "__init__",
        repr=name == "__repr__",
        eq=name in COMPARISON_METHODS,
        frozen=True,
        slots=True,
    )
    return vars(twin)[name]


def _defer_methods(cls: type, *, eq: bool, kw_only: bool) -> type:
    """Return `cls` as a frozen dataclass with slots, whose methods are not generated yet."""
    # The standard decorator would derive a missing docstring from the signature of `object`, and
    # loading the tokenizer for that takes 10 ms.
    cls.__doc__ = cls.__doc__ or f"{cls.__name__}()"
    # The standard decorator refuses a subclass of a frozen class that is not frozen itself.
    inherits_fields = dataclasses.is_dataclass(cls)
    deferred: Any = dataclasses.dataclass(
        init=False, repr=False, eq=False, frozen=inherits_fields, slots=True, kw_only=kw_only
    )(cls)
    # The standard decorator consults this flag when it processes a subclass.
    deferred.__dataclass_params__.frozen = True
    names = (*FROZEN_METHODS, *COMPARISON_METHODS) if eq else FROZEN_METHODS
    for name in names:
        # A method that the class declares is kept. Python sets `__hash__` to None if the class
        # declares only `__eq__`.
        if vars(deferred).get(name) is None:
            setattr(deferred, name, _DeferredMethod(deferred, name))
    result: type = deferred
    return result


if TYPE_CHECKING or not IS_TESTED_PYTHON:
    from dataclasses import dataclass
else:

    def dataclass(*, eq=True, frozen=False, slots=False, kw_only=False):
        """Return a class decorator that is equivalent to `dataclasses.dataclass` with the same
        options. `InitVar` is not supported.
        """

        def decorate(cls):
            if frozen and slots:
                return _defer_methods(cls, eq=eq, kw_only=kw_only)
            return dataclasses.dataclass(cls, eq=eq, frozen=frozen, slots=slots, kw_only=kw_only)

        return decorate

"""Hooks through which optional features add options and text to `chinwag task new` and `chinwag task accept`.

A module listed in `EXTENSIONS` may define any of the following. `chosen` holds the values of the command's options.

    NEW_OPTIONS, ACCEPT_OPTIONS                  lists of click option decorators
    prepare(out, chosen)                         edit the options before the card is built
    edit_card(out, card, chosen)                 edit the body of `POST /tasks`
    edit_acceptance(out, card, fields, chosen)   edit the body of the accept request, before the consent prompt
    format_card(card) -> list[str]               return additional lines for a displayed card
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Any, Final

EXTENSIONS: Final = (
    # Names of modules in this package.
    "epsilon_options",
    "evaluation_options",
    "tree_options",
    "training_protocol_options",
    "min_version_option",
    "multi_model_options",
)


def add_extension_options(name: str) -> Callable[[Any], Any]:
    """Return a decorator that adds the click options defined by extension modules, such as `tree_options`, to a command.

    `name` is "NEW_OPTIONS" for `chinwag task new` or "ACCEPT_OPTIONS" for `chinwag task accept`.
    """

    def decorate(command: Any) -> Any:
        for option in reversed([option for options in _find_hooks(name) for option in options]):
            command = option(command)
        return command

    return decorate


def call_hooks(name: str, *arguments: Any) -> list[Any]:
    """Call the function `name` in every CLI extension module that defines it, and return a list of the results."""
    return [hook(*arguments) for hook in _find_hooks(name)]


def _find_hooks(name: str) -> list[Any]:
    modules = (import_module(f"{__package__}.{module}") for module in EXTENSIONS)
    return [getattr(module, name) for module in modules if hasattr(module, name)]

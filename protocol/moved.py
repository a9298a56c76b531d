"""Forwarding of the module paths that pickled estimators of earlier releases name.

They are listed in moved.toml, which is read only after a regular import has failed. The finder
lives in the lowest layer so that every package can install it.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import cache
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType
from typing import Any, Final

_PACKAGES: Final = ("chinwag.", "peer.", "protocol.", "scenarios.")


@cache
def load_moves() -> dict[str, dict[str, str]]:
    """Load the mappings from old import paths to current ones, under the keys "modules" and
    "attributes".
    """
    import tomllib
    from importlib.resources import files

    return tomllib.loads((files(__package__) / "moved.toml").read_text("utf-8"))


def _look_up(former: str, name: str) -> Any:
    """Return what an attribute of the module `former` has become."""
    moves = load_moves()
    current = moves["modules"][former]
    path = moves["attributes"].get(f"{former}.{name}", f"{current}.{name}")
    location, _, current_name = path.rpartition(".")
    return getattr(import_module(location), current_name)


def forward_former_module(package: str) -> Callable[[str], Any]:
    """Return the `__getattr__` of a package that has the name of a released module."""

    def forward(name: str) -> Any:
        # Python asks for a submodule before importing it, and `inspect` probes every module for
        # special names. Neither may import the former module, which can be slow or can depend on
        # the module that asks.
        is_special = name.startswith("__")
        if is_special or PathFinder.find_spec(f"{package}.{name}", sys.modules[package].__path__):
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return _look_up(package, name)

    return forward


class _FormerModule(ModuleType):
    """A proxy that reads the attributes of a moved module."""

    def __getattr__(self, name: str) -> Any:
        return _look_up(self.__name__, name)


class _ForwardingFinder:
    """An import hook that finds the old paths of moved modules, as proxies.

    It does not inherit from `importlib.abc`, whose import would add 15 ms to every command.
    """

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name.startswith(_PACKAGES) and name in load_moves()["modules"]:
            return ModuleSpec(name, self, is_package=True)  # type: ignore[arg-type]
        return None

    def create_module(self, spec: ModuleSpec) -> None:
        """Use the default module creation."""

    def exec_module(self, module: ModuleType) -> None:
        import_module(load_moves()["modules"][module.__name__])
        module.__class__ = _FormerModule


sys.meta_path.append(_ForwardingFinder())

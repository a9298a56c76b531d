"""Replacements for the functions with which a Flower script starts a server, a client or a
simulation.

The originals listen on or connect to an address. Once the replacements are installed, they last as
long as the process, because scripts import them by name. A call goes to the handler that is active,
and is refused if there is none.
"""

from __future__ import annotations

import functools
import inspect
import multiprocessing
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any, Final

import flwr

from peer.client.model_adapters import ModelError
from peer.text.errors import Exit

from ..flower_versions import FLOWER_VERSION
from .adaptations import AppStopped
from .script_advice import GENERAL_ADVICE, OPTIONS

Handler = Callable[[dict[str, Any]], Any]
"""A function that receives the arguments of a call by name."""

CLIENT_MODULE: Final = "flwr.compat.client.app"

MODULES: Final = {
    "start_server": ("flwr.server", "flwr.compat.server.app"),
    "start_client": ("flwr.client", CLIENT_MODULE),
    "start_numpy_client": ("flwr.client", CLIENT_MODULE),
    "start_simulation": ("flwr.simulation",),
    "run_simulation": ("flwr.simulation", "flwr.simulation.run_simulation"),
}
"""The modules from which each function can be imported."""

SLOW_MODULES: Final = (CLIENT_MODULE, "flwr.simulation", "flwr.simulation.run_simulation")
"""Modules that take seconds to import, several times as long as the rest of Flower. Scripts need
only the functions that are replaced.
"""

TRAINING_PARAMETERS: Final = ("server", "config", "strategy", "client_manager")
"""The parameters of a server that describe the training. Those that configure gRPC or Ray have no
effect, because neither runs.
"""

GRPC_PARAMETERS: Final = ("grpc_max_message_length", "root_certificates", "insecure", "transport")
RAY_PARAMETERS: Final = (
    "client_resources",
    "ray_init_args",
    "keep_initialised",
    "actor_type",
    "actor_kwargs",
    "actor_scheduling",
)

KEYWORDS: Final = {
    "start_client": (
        ("server_address",),
        (
            "client",
            "client_fn",
            "authentication_keys",
            "max_retries",
            "max_wait_time",
            *GRPC_PARAMETERS,
        ),
    ),
    "start_numpy_client": (("server_address", "client"), GRPC_PARAMETERS),
    "start_simulation": (
        ("client_fn", "num_clients"),
        ("clients_ids", *TRAINING_PARAMETERS, *RAY_PARAMETERS),
    ),
    "run_simulation": (
        ("server_app", "client_app", "num_supernodes"),
        ("backend_name", "backend_config", "enable_tf_gpu_growth", "verbose_logging"),
    ),
}
"""The required and the optional parameters of the functions whose originals are not imported."""

UPGRADE_ADVICE: Final = f"update the script until it runs with Flower {FLOWER_VERSION}"

_handlers: dict[str, Handler] = {}


@contextmanager
def intercept(handlers: Mapping[str, Handler]) -> Iterator[None]:
    """Send the calls of the named functions to `handlers`. A call of any other raises
    AppStopped.
    """
    _install_replacements()
    previous = dict(_handlers)
    _handlers.clear()
    _handlers.update(handlers)
    try:
        yield
    finally:
        _handlers.clear()
        _handlers.update(previous)


@functools.cache
def _install_replacements() -> None:
    if sys.platform == "linux":
        _fork_by_default()
    for module_name in SLOW_MODULES:
        _register_empty_module(module_name)
    for name, module_names in MODULES.items():
        modules = [import_module(module_name) for module_name in module_names]
        signature = _read_signature(modules[0], name)
        replacement = functools.partial(_dispatch, name, signature)
        for module in modules:
            setattr(module, name, replacement)


def _fork_by_default() -> None:
    """Fork workers, because a fork server would import the script again with Flower's functions.

    Python has no public way to change only the default. After `set_start_method("fork")`, a script
    that chooses its own method, as those for CUDA do, would fail.
    """
    context = import_module("multiprocessing.context")._default_context
    context._default_context = multiprocessing.get_context("fork")
    multiprocessing.set_start_method(None, force=True)


def _register_empty_module(name: str) -> None:
    """Let an empty module stand for one of Flower's, unless that is already imported. Its
    submodules can still be imported.
    """
    if name in sys.modules:
        return
    module = ModuleType(name)
    module.__path__ = [os.path.join(flwr.__path__[0], *name.split(".")[1:])]
    module.__spec__ = ModuleSpec(name, None, is_package=True)
    sys.modules[name] = module


def _read_signature(module: ModuleType, name: str) -> inspect.Signature:
    if name not in KEYWORDS:
        return inspect.signature(getattr(module, name))
    is_positional = name == "run_simulation"
    kind = (
        inspect.Parameter.POSITIONAL_OR_KEYWORD if is_positional else inspect.Parameter.KEYWORD_ONLY
    )
    required_names, optional_names = KEYWORDS[name]
    required = [inspect.Parameter(keyword, kind) for keyword in required_names]
    optional = [inspect.Parameter(keyword, kind, default=None) for keyword in optional_names]
    return inspect.Signature(required + optional)


def _dispatch(name: str, signature: inspect.Signature, /, *arguments: Any, **keywords: Any) -> Any:
    if name not in _handlers:
        problem = f"The project calls {name}, which only a script that is passed with {OPTIONS[name]} may do."
        raise AppStopped(ModelError(problem, GENERAL_ADVICE, Exit.USAGE))
    try:
        call = signature.bind(*arguments, **keywords)
    except TypeError as error:
        problem = f"The call of {name} does not fit Flower {FLOWER_VERSION}: {error}."
        raise AppStopped(ModelError(problem, UPGRADE_ADVICE, Exit.VERSION)) from None
    if isinstance(call.arguments.get("config"), dict):
        problem = f"{name} is given a dictionary as its config, which only Flower 0.x accepts."
        raise AppStopped(
            ModelError(problem, f"use ServerConfig, and {UPGRADE_ADVICE}", Exit.VERSION)
        )
    if call.arguments.get("clients_ids") is not None:
        problem = f"{name} is given clients_ids, which Flower {FLOWER_VERSION} no longer accepts."
        raise AppStopped(
            ModelError(problem, f"use num_clients, and {UPGRADE_ADVICE}", Exit.VERSION)
        )
    return _handlers[name](dict(call.arguments))

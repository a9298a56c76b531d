"""The public Python API of Chinwag and the entry point of the `chinwag` command.

Names are imported lazily, so that commands start without loading NumPy.
"""

from __future__ import annotations

from collections.abc import Sequence
from importlib import import_module
from typing import TYPE_CHECKING, Any

from .shadowed_packages import check_packages

# isort: split
from peer import __version__

if TYPE_CHECKING:
    from peer.client.model_adapters import ModelError
    from peer.text.errors import ControlError
    from scenarios.algorithms.messages import Message
    from scenarios.algorithms.user_peer import Peer
    from scenarios.notebook import Run, Scenario

    from .custom_models.exported_weights import load_weights
    from .custom_models.training_loop import participate
    from .estimators.backend_interface import NetworkUnavailable
    from .forecaster import GossipForecaster
    from .networks import (
        GossipClassifier,
        GossipClusterer,
        GossipRegressor,
        GossipTransformer,
        Network,
        NetworkWarning,
    )
    from .served_models import load_model
    from .standing_consent import allow, disallow
    from .studies.study import Study, StudyError
    from .task_acceptance import accept
    from .validation import validate
    from .vertical import VerticalTask, VerticalTaskError

__all__ = [
    "ControlError", "GossipClassifier", "GossipClusterer", "GossipForecaster", "GossipRegressor",
    "GossipTransformer", "Message", "ModelError", "Network", "NetworkUnavailable", "NetworkWarning",
    "Peer", "Run", "Scenario", "Study", "StudyError", "VerticalTask", "VerticalTaskError",
    "__version__", "accept", "allow", "disallow", "load_model", "load_weights", "main",
    "participate", "validate",
]  # fmt: skip

_LAZY_MODULES = {
    **dict.fromkeys(("Run", "Scenario"), "scenarios.notebook"),
    **dict.fromkeys(("Study", "StudyError"), "chinwag.studies.study"),
    **dict.fromkeys(("VerticalTask", "VerticalTaskError"), "chinwag.vertical"),
    **dict.fromkeys(("allow", "disallow"), "chinwag.standing_consent"),
    "ControlError": "peer.text.errors",
    "GossipForecaster": "chinwag.forecaster",
    "Message": "scenarios.algorithms.messages",
    "ModelError": "peer.client.model_adapters",
    "NetworkUnavailable": "chinwag.estimators.backend_interface",
    "Peer": "scenarios.algorithms.user_peer",
    "accept": "chinwag.task_acceptance",
    "load_model": "chinwag.served_models",
    "load_weights": "chinwag.custom_models.exported_weights",
    "participate": "chinwag.custom_models.training_loop",
    "validate": "chinwag.validation",
}
"""Modules of the public names that do not come from `chinwag.networks`."""

_COMMANDS = {
    "run": "chinwag.custom_models.commands:run",
    "rehearse": "chinwag.custom_models.commands:rehearse",
    "scenario": "scenarios.cli:scenario",
}
"""The commands that live above the `peer` package."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the CLI with the given arguments (by default those of the process) and return its exit
    code.
    """
    from peer.cli import main as command

    return command(arguments, _COMMANDS)


def __getattr__(name: str) -> Any:
    """Import a public name on first access."""
    if name not in __all__:
        raise AttributeError(f"module 'chinwag' has no attribute {name!r}")
    try:
        module = import_module(_LAZY_MODULES.get(name, "chinwag.networks"))
    except ImportError:
        check_packages("scenarios")
        raise
    return getattr(module, name)


def __dir__() -> list[str]:
    """List the public names, for tab completion."""
    return __all__

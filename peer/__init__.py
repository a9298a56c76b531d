"""The implementation of one peer: a sans-I/O core and the layers that connect it to the network,
the disk and the user.

core        the sans-I/O state machine, which turns events into actions
consent     grants and the audit log
learning    models and training algorithms, which operate on arrays
drafting    construction of a new task from its author's options
tabular     conversion of table files to arrays
worker      jobs that run in the trainer process
links       TLS connections to neighbours
relay       connections and published predictions over MQTT
discovery   peer discovery on the local network
home        configuration, identity and database on disk
daemon      the process that drives the core
web         the REST API and the web page
pages       shared HTML layout and SVG charts
service     installation as a system service
updates     signed releases and the launcher
doctor      connectivity diagnostics
terminal    text output
client      the operations that the commands and the Python API share
cli         the commands
demo        a demonstration with several peers on one computer

Importing `protocol.moved` lets the pickles of earlier releases load.
"""

import protocol

if not hasattr(protocol, "__path__"):  # A script's folder comes first on sys.path.
    raise ImportError(
        f"{protocol.__file__} hides Chinwag's package `protocol`. Rename that file, or run the script from another folder."
    )

from protocol import model_registry
from protocol import moved as moved

__version__ = "0.16.0"


def _find_plugin_kind(name: str) -> model_registry.ModelKind | None:
    """Find another package's model. Only a name that is not built in starts the search."""
    from .learning.model_plugins import find_plugin

    plugin = find_plugin(name)
    return None if plugin is None else plugin.kind


model_registry.plugin_finders.append(_find_plugin_kind)

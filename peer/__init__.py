"""The implementation of one peer: a sans-I/O core and the layers that connect it to the network,
the disk and the user.

The heart of Chinwag is small. A device finds its neighbours, trains on its own rows, and averages
the result with one neighbour at a time:

discovery           peer discovery on the local network
learning/training   local training
core/gossip         the choice of partners, and the state that they average
(protocol/exchange.py has the atomic exchange between two of them.)

The packages around it are these:

core                the sans-I/O state machine, which turns events into actions
consent             grants and the audit log
privacy             the noise of differential privacy, and its accounting
learning            models and training algorithms, which operate on arrays
analytics           the statistics of studies
vertical            the computations of vertical learning
expressions         the derived columns and filters of studies and tasks
drafting            construction of a new task from its author's options
tabular             conversion of table files to arrays
media               conversion of pictures, sounds and text to vectors
feeds               tables that follow a database or an MQTT topic
worker              jobs that run in the trainer process
links               TLS connections to neighbours
relay               connections and published predictions over MQTT
home                configuration, identity and database on disk
daemon              the process that drives the core
operations          what an owner can do with a daemon, such as accepting a task
web                 the REST API and the web page
schemas             the requests and responses of that API
local_api           the connection of local programs to their daemon
status              the reasons why work waits, and their wording
reports             HTML reports and SVG charts
text                formatting and errors
terminal            text output
client              the operations that the commands and the Python API share
cli                 the commands
service             installation as a system service
software_updates    signed releases and the launcher
doctor              connectivity diagnostics
demo                a demonstration with several peers on one computer

Importing `protocol.moved` lets the pickles of earlier releases load.
"""

import protocol

if not hasattr(protocol, "__path__"):  # A script's folder comes first on sys.path.
    raise ImportError(
        f"{protocol.__file__} hides Chinwag's package `protocol`. Rename that file, or run the script from another folder."
    )

from protocol import model_registry
from protocol import moved as moved

__version__ = "0.17.0"


def _find_plugin_kind(name: str) -> model_registry.ModelKind | None:
    """Find another package's model. Only a name that is not built in starts the search."""
    from .learning.model_plugins import find_plugin

    plugin = find_plugin(name)
    return None if plugin is None else plugin.kind


model_registry.plugin_finders.append(_find_plugin_kind)

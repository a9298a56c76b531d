"""Presenting the scripts of a Flower project as a ServerApp and a ClientApp.

The server or simulation script runs in this process, and its call of `start_server`,
`start_simulation` or `run_simulation` trains over the grid that a ServerApp would receive. The call
returns what Flower's would, so the rest of the script runs as usual.
"""

from __future__ import annotations

import functools
import os
import signal
import sys
import threading
from collections.abc import Callable, Mapping
from typing import Any

from flwr.app import Context
from flwr.clientapp import ClientApp
from flwr.server.compat import start_grid

from peer.client.model_adapters import ModelError
from peer.text.errors import ControlError, Exit
from protocol.custom_models.messages import MAX_ROSTER

from .adaptations import AppStopped
from .client_process import ClientProcess
from .entry_points import TRAINING_PARAMETERS, intercept
from .script_commands import ScriptCommand, ScriptExited, read_partition
from .script_variables import copy_variables


class _ForwardingApp(ClientApp):  # type: ignore[misc]
    """A ClientApp that passes every message to a function."""

    def __init__(self, deliver: Callable[[Any, Any], Any]) -> None:
        super().__init__()
        self._call = deliver
        self._deliver = deliver

    def __call__(self, message: Any, context: Any) -> Any:
        return self._deliver(message, context)

    def imitate(self, app: Any) -> None:
        """Report the same handlers as `app`. The dry run reads them to learn whether the client can
        evaluate.
        """
        self._call = app._call
        self._registered_funcs = app._registered_funcs


class ScriptRunner:
    """Runs a server script and a client script, a client script alone, or a simulation script,
    which has no separate client.
    """

    def __init__(
        self,
        server: ScriptCommand | None,
        client: ScriptCommand | None,
        node_config: Mapping[str, Any],
    ) -> None:
        self._server = server
        self._client = client
        self._node_config = node_config
        self._process: ClientProcess | None = None
        self._client_app: _ForwardingApp | None = None
        self._simulated_app: Any = None
        self._simulated_config: dict[str, Any] = {}
        self._process_id = 0
        self._has_trained = False
        self._interruption: BaseException | None = None

    def load_client(self) -> _ForwardingApp:
        """Return a ClientApp that stands for the client script, or for this device's client of the
        simulation.
        """
        if self._client_app is None:
            if self._client is None:
                self._client_app = _ForwardingApp(self._deliver_to_simulated_client)
            else:
                self._process = ClientProcess(self._client)
                self._client_app = _ForwardingApp(self._process.deliver)
        return self._client_app

    def disconnect_client(self) -> None:
        """Let the client script run to its end. Raises AppStopped if it fails."""
        if self._process is not None:
            self._process.disconnect()

    def close(self) -> None:
        """End the client script if it is still running."""
        if self._process is not None:
            self._process.close()

    def run_server(self, grid: Any, context: Any) -> None:
        """Run the server or simulation script to its end. Raises AppStopped, or any exception that
        the script raises.
        """
        assert self._server is not None
        self.load_client()
        if self._client is None:
            functions = {
                "start_simulation": self._start_simulation,
                "run_simulation": self._run_simulation,
            }
        else:
            functions = {"start_server": self._start_server}
        handlers = {
            name: functools.partial(self._train, function, grid, context)
            for name, function in functions.items()
        }
        self._process_id = os.getpid()
        self._has_trained = False
        self._interruption = None
        try:
            with intercept(handlers):
                self._server.run()
        except ScriptExited as error:
            if self._has_trained:
                # A dry run tolerates this, because the script may have rejected the dummy results.
                raise
            raise AppStopped(ModelError(f"The script {error}.", exit=Exit.FAILED)) from None
        finally:
            # Many scripts catch every exception around their call, but the run has ended all the
            # same.
            if self._interruption is not None:
                raise self._interruption
        if not self._has_trained:
            problem = (
                f"The script {self._server.target} ended without calling {' or '.join(functions)}."
            )
            advice = (
                "pass the script that makes the call, not one that starts it in another process"
            )
            raise AppStopped(ModelError(problem, advice, Exit.USAGE))

    def _train(
        self,
        function: Callable[[Any, Any, dict[str, Any]], Any],
        grid: Any,
        context: Any,
        arguments: dict[str, Any],
    ) -> Any:
        if os.getpid() != self._process_id:
            # A fork must not use its parent's grid. The parent reports that the script has ended
            # without the call.
            raise SystemExit(1)
        if threading.current_thread() is not threading.main_thread():
            problem = "The script starts Flower in a thread, where the devices' random numbers would not stay in step."
            self._interruption = AppStopped(
                ModelError(problem, "make the call in the main thread", Exit.REFUSED)
            )
            _interrupt_main_thread()
            raise SystemExit
        self._has_trained = True
        try:
            return function(grid, context, arguments)
        except ControlError as error:
            self._interruption = AppStopped(error)
            raise self._interruption from None
        except BaseException as error:
            # Chinwag stops a server with exceptions that derive from BaseException directly.
            if not isinstance(error, Exception | SystemExit):
                self._interruption = error
            raise

    def _start_server(self, grid: Any, context: Any, arguments: dict[str, Any]) -> Any:
        history = start_grid(
            grid=grid, **{name: arguments.get(name) for name in TRAINING_PARAMETERS}
        )
        self.disconnect_client()
        return history

    def _start_simulation(self, grid: Any, context: Any, arguments: dict[str, Any]) -> Any:
        self._prepare_simulation(
            grid, ClientApp(client_fn=arguments["client_fn"]), arguments["num_clients"]
        )
        # This function, unlike `run_simulation`, gives its clients the two numbers as text.
        self._simulated_config = {key: str(value) for key, value in self._simulated_config.items()}
        return self._start_server(grid, context, arguments)

    def _run_simulation(self, grid: Any, context: Any, arguments: dict[str, Any]) -> None:
        self._prepare_simulation(grid, arguments["client_app"], arguments["num_supernodes"])
        arguments["server_app"](grid, context)

    def _prepare_simulation(self, grid: Any, app: Any, count: int) -> None:
        """Make this device one of the `count` simulated clients, and wait until the others are
        present.
        """
        subject = f"The script simulates {count} clients"
        if count > MAX_ROSTER:
            problem = f"{subject}, but each needs a device of its own, and at most {MAX_ROSTER} can take part."
            raise ModelError(problem, "lower the script's number", Exit.REFUSED)
        partitions = self._node_config.get("num-partitions", count)
        if str(partitions) != str(count):
            problem = f"{subject}, and each needs a device of its own, but there are {partitions}."
            raise ModelError(
                problem,
                f"use {count} devices (--peers {count} in a rehearsal), or change the script's number",
                Exit.USAGE,
            )
        self._simulated_app = app
        self._simulated_config = {
            "partition-id": read_partition(self._node_config, count, subject),
            "num-partitions": count,
        }
        self.load_client().imitate(app)
        while len(grid.get_node_ids()) < count:
            pass  # A grid that is polled waits for more devices by itself.

    def _deliver_to_simulated_client(self, message: Any, context: Any) -> Any:
        app = self._simulated_app
        node_config = {**self._node_config, **self._simulated_config}
        own_context = Context(context.run_id, context.node_id, node_config, context.state, {})
        with copy_variables([app._call, *app._registered_funcs.values()]):
            reply = app(message, own_context)
        context.state = own_context.state
        return reply


def _interrupt_main_thread() -> None:
    """Raise KeyboardInterrupt in the main thread. Only a real signal wakes it if it is sleeping or
    waiting for a lock.
    """
    if sys.platform == "win32":
        signal.raise_signal(signal.SIGINT)
    else:
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)

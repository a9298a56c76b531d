"""Reading a Flower project and loading its components."""

from __future__ import annotations

import inspect
import sys
import tomllib
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

from flwr.client import Client, NumPyClient
from flwr.clientapp import ClientApp
from flwr.common.config import flatten_dict, parse_config_args

from peer.client.model_adapters import ModelError
from peer.text.errors import Exit

from .adaptations import AppStopped
from .entry_points import intercept
from .script_advice import GENERAL_ADVICE, advise_scripts, check_not_scripts, is_flower_script
from .script_commands import ScriptOptions
from .script_runner import ScriptRunner


class _ClientStarted(BaseException):
    """Ends the import of a client script at its call of `start_client`."""

    def __init__(self, client: Any, variables: dict[str, Any]) -> None:
        self.client = client
        self.variables = variables


@dataclass(frozen=True, slots=True)
class Project:
    """A Flower project as this device runs it.

    `client` and `server` are references of the form MODULE:NAME. In a project of `scripts`, they
    are command lines.
    """

    folder: Path
    client: str
    server: str | None
    run_config: dict[str, Any]
    node_config: dict[str, Any]
    scripts: ScriptRunner | None = None

    @classmethod
    def read(cls, reference: str, run_config: Iterable[str], node_config: Iterable[str]) -> Project:
        """Read the project in the folder `reference`, or the one in the working directory if
        `reference` names a client.
        """
        check_not_scripts(Path(reference))
        is_folder = Path(reference).is_dir()
        folder = Path(reference if is_folder else ".").resolve()
        path = folder / "pyproject.toml"
        try:
            document = tomllib.loads(path.read_text("utf-8") if path.exists() else "")
        except ValueError as error:
            raise ModelError(f"Cannot read {path}: {error}.", exit=Exit.USAGE) from None
        app = document.get("tool", {}).get("flwr", {}).get("app", {})
        components = app.get("components", {})
        if is_folder and not {"serverapp", "clientapp"} <= components.keys():
            problem = f"{path} does not name a serverapp and a clientapp under [tool.flwr.app.components]."
            raise ModelError(
                problem,
                "pass the folder of a Flower project, or a client as MODULE:NAME",
                Exit.USAGE,
            )
        client = components["clientapp"] if is_folder else reference
        config = flatten_dict(app.get("config")) | parse_config(run_config)
        return cls(folder, client, components.get("serverapp"), config, parse_config(node_config))

    @classmethod
    def read_scripts(cls, options: ScriptOptions, node_config: Iterable[str]) -> Project:
        """Return the project that consists of the given scripts. Raises ModelError."""
        config = parse_config(node_config)
        server, client = options.resolve(config)
        main = server or client
        assert main is not None
        runner = ScriptRunner(server, client, config)
        return cls(
            main.folder, str(client or server), str(server) if server else None, {}, config, runner
        )

    def load(self, reference: str) -> Any:
        """Import an object of the project. A module that starts a client is imported up to that
        call. Raises ModelError.
        """
        if str(self.folder) not in sys.path:
            sys.path.insert(0, str(self.folder))
        try:
            with intercept({"start_client": _stop_import, "start_numpy_client": _stop_import}):
                return resolve_name(reference)
        except _ClientStarted as started:
            return self._find_started_client(reference, started)
        except AppStopped as stop:
            raise ModelError(
                stop.error.sentence, self._advise(reference) or stop.error.next, stop.error.exit
            ) from None
        except (ImportError, AttributeError, ValueError) as error:
            advice = "pass the app's folder, or MODULE:NAME from inside it, and install the app's dependencies"
            raise ModelError(
                f"Cannot load {reference}: {error}.", self._advise(reference) or advice, Exit.USAGE
            ) from None

    def _find_started_client(self, reference: str, started: _ClientStarted) -> Any:
        module_name, _, name = reference.partition(":")
        advice = self._advise(reference) or GENERAL_ADVICE
        if started.variables.get("__name__") != module_name or name not in started.variables:
            raise ModelError(
                f"Cannot load {reference}, because importing it starts a Flower client.",
                advice,
                Exit.USAGE,
            )
        print(
            f"{module_name} is a script, and runs only up to the start of its client. To run all of it, {advice}",
            file=sys.stderr,
        )
        source = started.variables[name]
        client = getattr(started.client, "numpy_client", started.client)
        if inspect.isclass(source) and isinstance(client, source):
            return client  # The script has supplied the arguments of the class.
        return source

    def _advise(self, reference: str) -> str | None:
        """Return the advice to run a module as a script, or None if it is not one."""
        module_name = reference.partition(":")[0]
        path = self.folder / f"{module_name.replace('.', '/')}.py"
        return advise_scripts(path) if is_flower_script(path) else None

    def load_server(self) -> Any:
        """Return the project's server, as a function of a grid and a context."""
        assert self.server is not None
        if self.scripts is not None:
            return self.scripts.run_server
        return self.load(self.server)

    def load_client(self) -> Any:
        """Return a ClientApp for the project's script, app, client, client class or `client_fn`."""
        if self.scripts is not None:
            return self.scripts.load_client()
        source = self.load(self.client)
        if isinstance(source, ClientApp):
            return source
        if callable(source) and all(
            p.default is not p.empty for p in inspect.signature(source).parameters.values()
        ):
            source = source()
        if isinstance(source, NumPyClient | Client):
            return ClientApp(client_fn=lambda context: source.to_client())
        if not inspect.isfunction(source):
            problem = "--flower needs a folder, a ClientApp, a client_fn, a NumPyClient, or a client class without arguments."
            raise ModelError(problem, self._advise(self.client), Exit.USAGE)
        return ClientApp(client_fn=source)


def _stop_import(arguments: dict[str, Any]) -> None:
    frame = inspect.currentframe()
    while frame is not None and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    raise _ClientStarted(arguments.get("client"), frame.f_globals if frame else {})


def parse_config(texts: Iterable[str]) -> dict[str, Any]:
    """Parse the values of options such as --run-config, which have Flower's syntax."""
    try:
        return {name: value for text in texts for name, value in parse_config_args([text]).items()}
    except ValueError as error:
        raise ModelError(f"Invalid configuration: {error}", exit=Exit.USAGE) from None

"""Loading and calling the functions that a scenario names, as in `[model]` and `[algorithm]`.

A reference is "FILE.py:NAME", or the key of a function that was passed from Python. Parsing a
scenario runs no code. The files are executed afresh for every run, so that their global variables
cannot carry anything from one seed to the next.

A scenario takes functions and not a script, so that it can partition the rows itself and train the
baselines with the same model.
"""

from __future__ import annotations

import hashlib
import inspect
import random
import sys
import threading
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType
from typing import Any, Final

import numpy as np

from peer.home.toml import suggest_spelling

from ..cells import Cell, ScenarioError, derive_rng
from ..settings import OWN_GOSSIP

IN_MEMORY: Final = "python"
"""The stand-in for the file name in a reference to a function that has no file, such as one from a
notebook.
"""

CODE_HINT: Final = "correct the function and rerun"

_GLOBAL_STATE_LOCK: Final = threading.RLock()
"""Runs share the global random generators, so the threads of a dask worker take turns."""

loading_file: ContextVar[Path | None] = ContextVar("loading_file", default=None)
"""The user's file whose top-level statements are being executed, if any."""


@dataclass(frozen=True, slots=True)
class Signature:
    """The arguments of one kind of function. It always receives the `positional` ones, and those of
    the `optional` ones that it names.
    """

    table: str
    positional: tuple[str, ...]
    optional: tuple[str, ...]


_CONTEXT: Final = ("round", "n_peers", "state", "rng")

SIGNATURES: Final = {
    "partition": Signature("data", ("X", "y"), ("n_peers", "rng")),
    "build": Signature("model", (), ("n_features", "n_classes", "rng")),
    "train": Signature("model", ("model", "X", "y"), ("peer", *_CONTEXT)),
    "score": Signature("model", ("model", "X", "y"), ("peer",)),
    "partners": Signature("algorithm", ("peer", "neighbours"), (*_CONTEXT, "shared_rng")),
    "peer": Signature("algorithm", ("self",), ()),
    "merge": Signature("algorithm", ("own", "received"), (*_CONTEXT, "shared_rng", "previous")),
}


class UserFunction:
    """One of the user's functions, bound to the parameters of a cell. `names` lists the arguments
    that it receives by name.

    For `[algorithm] peer`, `owner` is the class, and the function is its method `start`.
    """

    def __init__(
        self,
        role: str,
        reference: str,
        function: Callable[..., Any],
        parameters: Mapping[str, Any],
        seed: int,
    ) -> None:
        expected = SIGNATURES[role]
        self.label = f"[{expected.table}] {role} ({reference})"
        self.owner: type | None = None
        if role == "peer":
            if not isinstance(function, type) or not hasattr(function, "start"):
                raise ScenarioError(f"{self.label} must be a subclass of chinwag.Peer.", CODE_HINT)
            self.owner = function
            function = function.start
        self._role = role
        self._function = function
        self._parameters = parameters
        self._seed = seed
        try:
            signature = inspect.signature(function)
            leading = signature.bind_partial(*expected.positional).arguments
            self.names = [
                name
                for name in (*expected.optional, *parameters)
                if name in signature.parameters and name not in leading
            ]
            if any(each.kind is each.VAR_KEYWORD for each in signature.parameters.values()):
                self.names += [name for name in parameters if name not in signature.parameters]
            signature.bind(*expected.positional, **dict.fromkeys(self.names))
        except (TypeError, ValueError) as error:
            usage = f"{'start' if self.owner else role}({', '.join(expected.positional)})"
            optional = ", ".join([*expected.optional, "the keys of [parameters]"])
            raise ScenarioError(
                f"{self.label}: {error}. It is called as {usage}, and may also name {optional}.",
                CODE_HINT,
            ) from None

    def call(self, *arguments: Any, peer: int = 0, round: int = 0, **context: Any) -> Any:
        """Call the function with randomness that depends only on the seed, the peer and the round.
        Raise `ScenarioError` if it fails.
        """
        rng = derive_rng(self._seed, f"{self._role}/{peer}/{round}")
        _seed_global_generators(int(rng.integers(2**32)))
        available = {**self._parameters, **context, "peer": peer, "round": round, "rng": rng}
        if "shared_rng" in self.names:
            available["shared_rng"] = derive_rng(self._seed, f"shared/{round}")
        try:
            return self._function(*arguments, **{name: available[name] for name in self.names})
        except (Exception, SystemExit) as error:  # The user's code can raise anything.
            raise self.explain_failure(error, peer, round) from error

    def explain_failure(self, error: BaseException, peer: int, round: int) -> ScenarioError:
        """Return the error that names the line of the user's code which raised `error`."""
        when = f" for peer {peer} in round {round}" if round else ""
        return ScenarioError(f"{self.label} failed{when}{_describe_failure(error)}", CODE_HINT)


def list_references(cell: Cell) -> dict[str, str]:
    """Return the reference of each function that a cell names, keyed by its setting."""
    references = {
        role: cell.get_setting(f"{signature.table}.{role}")
        for role, signature in SIGNATURES.items()
    }
    if references["peer"] == OWN_GOSSIP:
        del references["peer"]
    if not cell.data.has_partition_function:
        del references["partition"]
    return {role: reference for role, reference in references.items() if reference is not None}


def list_files(cells: Sequence[Cell]) -> list[Path]:
    """Return the files that running the cells executes."""
    files = set()
    for cell in cells:
        files |= {
            _locate(cell, reference)
            for reference in list_references(cell).values()
            if reference not in cell.functions
        }
    return sorted(files)


def hash_inputs(cells: Sequence[Cell]) -> str:
    """Return a digest of the user's code and graphs, or "" if there are none. Modules that the code
    imports are not included.
    """
    parts = [path.read_bytes() for path in list_files(cells)]
    parts += [repr(cell.graph.edges).encode() for cell in cells if cell.graph is not None]
    for reference, function in cells[0].functions.items():
        try:
            parts.append(inspect.getsource(function).encode())
        except OSError, TypeError:
            # The function was typed at a prompt, or is another kind of callable.
            parts.append(reference.encode())
    if not parts:
        return ""
    return hashlib.sha256(b"\0".join(parts)).hexdigest()


def check_functions(cells: Sequence[Cell]) -> None:
    """Raise `ScenarioError` if a function cannot be loaded or has the wrong arguments, or if no
    function takes one of the parameters.
    """
    reserved = {name for signature in SIGNATURES.values() for name in signature.optional}
    taken = set()
    distinct = {(*list_references(cell).items(), *cell.parameters): cell for cell in cells}
    for cell in distinct.values():
        with load_functions(cell, 0) as functions:
            taken |= {name for function in functions.values() for name in function.names}
    for name in dict.fromkeys(name for cell in cells for name in cell.parameters):
        if name in reserved:
            raise ScenarioError(
                f"[parameters] {name}: Chinwag supplies an argument of this name.",
                "rename the parameter",
            )
        if name not in taken:
            raise ScenarioError(
                f"[parameters] {name} has no effect: no function of its cells has an argument of this name."
            )


def list_score_parameters(cells: Sequence[Cell]) -> list[str]:
    """Return the arguments that the cells' `score` functions name. They change what it measures."""
    names: set[str] = set()
    distinct = {(cell.model.score, *cell.parameters): cell for cell in cells if cell.model.score}
    for cell in distinct.values():
        with load_functions(cell, 0) as functions:
            names.update(functions["score"].names)
    return sorted(names)


@contextmanager
def load_functions(cell: Cell, seed: int) -> Iterator[dict[str, UserFunction]]:
    """Yield a cell's functions, keyed by setting. The import path and the global random generators
    are restored afterwards.
    """
    with _GLOBAL_STATE_LOCK, preserve_global_generators(), ExitStack() as stack:
        _seed_global_generators(seed % 2**32)
        modules = {path: _execute_file(path, stack) for path in list_files([cell])}
        _isolate_torch(stack)  # The files may have imported it.
        functions = {}
        for role, reference in list_references(cell).items():
            function = cell.functions.get(reference) or _find_function(
                modules[_locate(cell, reference)], reference
            )
            functions[role] = UserFunction(role, reference, function, cell.parameters, seed)
        yield functions


@contextmanager
def preserve_global_generators() -> Iterator[None]:
    """Restore the global generators of Python, NumPy and PyTorch when the block ends."""
    with ExitStack() as stack:
        stack.callback(random.setstate, random.getstate())
        stack.callback(np.random.set_state, np.random.get_state())
        _isolate_torch(stack)
        yield


def _locate(cell: Cell, reference: str) -> Path:
    file, _, name = reference.rpartition(":")
    if file == IN_MEMORY:
        message = f"The function {name} was passed from Python and has no file."
        raise ScenarioError(
            message,
            'run the scenario from Python, or save the function and name it as "FILE.py:NAME"',
        )
    if not file.endswith(".py") or not name.isidentifier():
        raise ScenarioError(
            f'{reference!r} does not name a function. Write "FILE.py:NAME", with a path relative to the scenario.'
        )
    path = Path(cell.folder) / Path(file).expanduser()
    if not path.is_file():
        raise ScenarioError(f"{reference}: there is no file {path}.")
    return path


def _execute_file(path: Path, stack: ExitStack) -> ModuleType:
    """Execute a file as a new module, which can import the files beside it until `stack` is
    closed.
    """
    module = ModuleType(f"chinwag_experiment_{path.stem}")
    module.__file__ = str(path)
    sys.modules[module.__name__] = module  # Dataclasses look up the module that defines them.
    sys.path.append(str(path.parent))
    stack.callback(sys.path.remove, str(path.parent))
    token = loading_file.set(path)
    try:
        exec(compile(path.read_bytes(), str(path), "exec", dont_inherit=True), vars(module))
    except ScenarioError:
        raise
    except (Exception, SystemExit) as error:  # The user's code can raise anything.
        raise ScenarioError(f"{path} cannot be loaded{_describe_failure(error)}") from error
    finally:
        loading_file.reset(token)
    return module


def _find_function(module: ModuleType, reference: str) -> Callable[..., Any]:
    name = reference.rpartition(":")[2]
    functions: dict[str, Callable[..., Any]] = {
        key: value for key, value in vars(module).items() if callable(value)
    }
    if name not in functions:
        raise ScenarioError(
            f"{module.__file__} has no function or class {name!r}.{suggest_spelling(name, functions)}"
        )
    return functions[name]


def _describe_failure(error: BaseException) -> str:
    """Return the end of a sentence that names an exception and the last line of the user's file
    that led to it.
    """
    description = f": {type(error).__name__}: {error}"
    frames = traceback.extract_tb(error.__traceback__)[1:]
    if not frames:
        return description
    last = [frame for frame in frames if frame.filename == frames[0].filename][-1]
    return f" at line {last.lineno} of {Path(last.filename).name}{description}"


def _isolate_torch(stack: ExitStack) -> None:
    """Limit PyTorch to one thread, because sums vary with the thread count, and restore its state
    when `stack` is closed.
    """
    torch = sys.modules.get("torch")
    if torch is not None:
        stack.callback(torch.set_rng_state, torch.get_rng_state())
        stack.callback(torch.set_num_threads, torch.get_num_threads())
        torch.set_num_threads(1)


def _seed_global_generators(seed: int) -> None:
    random.seed(seed)
    np.random.seed(seed)
    torch = sys.modules.get("torch")
    if torch is not None:
        torch.default_generator.manual_seed(seed)

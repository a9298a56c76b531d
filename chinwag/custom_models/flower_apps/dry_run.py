"""The dry runs with which a task's author learns what a ServerApp needs, before anything is created
or sent.

Each takes place in a new process, because the app may change its own modules. That process works in
a copy of the working directory and cannot change the owner's files: a strategy that saves its model
would save dummy weights.
"""

from __future__ import annotations

import multiprocessing
import os
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from multiprocessing.connection import Connection
from pathlib import Path
from subprocess import CalledProcessError
from typing import Any, Final, NoReturn

from flwr.app import Message

from peer.client.model_adapters import ModelError
from peer.text.errors import ControlError, Exit
from protocol.custom_models.messages import MAX_ROSTER

from ..folder_copies import copy_folder
from ..write_guard import protect_files
from . import adaptations
from .base_grid import MAX_POLLS, BaseGrid
from .initial_arrays import encode_initial_arrays
from .local_node import LocalNode, MissingNodeConfig, create_server_context, explain_setup_error
from .project import Project
from .random_state import RandomStates, import_torch_if_used
from .replies import list_arrays
from .strategies import PLAIN_MEAN_CLASSES, Clipping, find_aggregation_class, is_known_to_average
from .training_loops import Function, LoopTracker, track_loops

FIRST_NODE_ID: Final = 2
"""Flower reserves the lower ids for its server."""

MAX_SLEEP_S: Final = 0.01
"""The longest pause in a dry run. Apps sleep while they wait for nodes, which are there
immediately.
"""

MAX_SHOWN_BYTES: Final = 4096
"""The size of the end of a failed client's output that is shown. It holds a traceback, but not a
whole training log.
"""

WRITE_ADVICE: Final = "the dry run may not change your files; if the app tried to, let it write to a new, relative path"

QUIET_ENVIRONMENT: Final = {
    "WANDB_MODE": "disabled",
    "COMET_MODE": "OFFLINE",
    "NEPTUNE_MODE": "debug",
    "MPLBACKEND": "Agg",
}
"""Variables that keep experiment trackers offline and plots off the screen."""


@dataclass(frozen=True, slots=True)
class AppPlan:
    """A ServerApp's needs, as far as its first training message shows them.

    Attributes
    ----------
    size
        The number of values in that message.
    initial_arrays
        Its encoded arrays, or no bytes if the ServerApp does not choose them itself.
    is_known_to_average
        True if only Flower's own averaging code reads the replies, so that no probe is needed.
    """

    size: int
    initial_arrays: bytes
    is_known_to_average: bool = False
    strategy: str | None = None
    is_plain_mean: bool = False
    rounds: int | None = None
    min_nodes: int = 0
    clipping: Clipping | None = None


class _CapturedOutput:
    """Sends the output of this process and its children to a nameless file. `terminal` is the
    former standard error.
    """

    def __init__(self) -> None:
        self.terminal = os.fdopen(os.dup(2), "w", errors="replace")
        self._file = tempfile.TemporaryFile("a+b", buffering=0)  # noqa: SIM115
        os.dup2(self._file.fileno(), 1)
        os.dup2(self._file.fileno(), 2)

    @contextmanager
    def show_on_failure(self) -> Iterator[None]:
        """Show the end of what a client prints within the block, if the block raises an
        exception.
        """
        start = self._measure_size()
        try:
            yield
        except BaseException:
            self._file.seek(max(start, self._measure_size() - MAX_SHOWN_BYTES))
            text = self._file.read().decode(errors="replace").strip()
            if text:
                print(
                    f"The client's last output in the dry run:\n{text}",
                    file=self.terminal,
                    flush=True,
                )
            raise

    def _measure_size(self) -> int:
        sys.stdout.flush()
        sys.stderr.flush()
        return os.fstat(self._file.fileno()).st_size


class DryGrid(BaseGrid):
    """The grid of a dry run. A subclass implements `exchange`, and ends the run by calling `finish`
    with its result.
    """

    loops: LoopTracker
    output: _CapturedOutput
    """The app's training loops and its output. They are set when the run starts."""

    def __init__(self, project: Project, seed: int, n_nodes: int) -> None:
        super().__init__()
        self.project = project
        self.n_polls = 0
        self._seed = seed
        self._n_nodes = n_nodes
        self._node: LocalNode | None = None

    def run_server(self, sender: Connection) -> None:
        """Run the ServerApp in this process, and send the result through `sender`."""
        self._sender = sender
        self._finishing = threading.Lock()
        self._states = RandomStates(self._seed)
        with track_loops(self.wrap_evaluation, self.on_loop_end) as self.loops:
            server = self.project.load_server()
            try:
                with self._states.run_server():
                    server(self, create_server_context(self.project))
            except SystemExit as stop:
                self.on_end(RuntimeError(f"it exited with {stop.code!r}") if stop.code else None)
            except ControlError:
                raise
            except Exception as error:  # The app's code can raise anything.
                self.on_end(error)
            self.on_end(None)

    def finish(self, result: object) -> NoReturn:
        """End the process at once. An exception would run the app's handlers, and could not leave
        another thread.
        """
        with self._finishing:
            self._sender.send(result)
            os._exit(0)

    def on_end(self, error: Exception | None) -> NoReturn:
        """Handle the end of the ServerApp, which has raised `error` or has returned."""
        raise error or ModelError(
            "The ServerApp ended without sending a message.", exit=Exit.FAILED
        )

    def on_loop_end(self) -> None:
        """Handle the end of one of Flower's training loops."""

    def wrap_evaluation(self, evaluate: Function) -> Function:
        """Return the function that takes the place of the app's central evaluation."""
        return evaluate

    def get_node_ids(self) -> list[int]:
        """Return the made-up nodes. There are more of them if the app waits for more."""
        if threading.current_thread() is not threading.main_thread():
            return list(range(FIRST_NODE_ID, FIRST_NODE_ID + self._n_nodes))
        self.n_polls += 1
        if self.n_polls > MAX_POLLS:
            self.n_polls = 0
            self._n_nodes += 1
        if self.loops.active is not None:
            self._n_nodes = max(self._n_nodes, self.loops.active.min_nodes)
        if self._n_nodes > MAX_ROSTER:
            problem = f"The app waits for more than {MAX_ROSTER} nodes, which is the most that can take part."
            raise adaptations.AppStopped(
                ModelError(problem, "lower its minimum with --run-config", Exit.REFUSED)
            )
        return list(range(FIRST_NODE_ID, FIRST_NODE_ID + self._n_nodes))

    def ask_client(self, message: Any, content: Any) -> Any:
        """Return the content of this device's real reply to `message` with another `content`, or
        None if it has no function for it.
        """
        try:
            with self._states.run_client(), self.output.show_on_failure():
                if self._node is None:
                    self._node = LocalNode(self.project, FIRST_NODE_ID)
                if not self._node.can_answer(message.metadata.message_type):
                    return None
                return self._node.deliver(
                    message.metadata.message_type, content, message.metadata.group_id
                )
        except MissingNodeConfig as error:
            raise explain_setup_error(error) or error from None
        except ControlError:
            raise
        except Exception as error:
            # The app's code can raise anything, and its ServerApp must not catch it.
            raise _ClientFailed from error


class _ClientFailed(BaseException):
    """The ClientApp has raised the exception that is the cause of this one."""


class _PlanningGrid(DryGrid):
    def __init__(self, project: Project, seed: int, n_nodes: int) -> None:
        super().__init__(project, seed, n_nodes)
        self._has_asked_for_weights = False

    def exchange(self, messages: list[Any]) -> list[Any]:
        first = messages[0]
        if is_initialization(messages):
            self._has_asked_for_weights = True
            return [Message(self.ask_client(first, first.content), reply_to=first)]
        size = sum(len(array.data) // 4 for _, array in list_arrays(first.content))
        initial_arrays = b"" if self._has_asked_for_weights else encode_initial_arrays(messages)
        clipping = self.loops.find_clipping()
        driver = self.loops.active
        if driver is None:
            self.finish(AppPlan(size, initial_arrays))
        plan = AppPlan(
            size,
            initial_arrays,
            is_known_to_average=is_known_to_average(driver),
            strategy=driver.name,
            is_plain_mean=find_aggregation_class(driver.aggregator) in PLAIN_MEAN_CLASSES,
            rounds=driver.rounds,
            min_nodes=driver.min_nodes,
            clipping=clipping,
        )
        self.finish(plan)


def is_initialization(messages: list[Any]) -> bool:
    """Return True if a server of the older API asks one node for the initial weights."""
    return len(messages) == 1 and bool(messages[0].metadata.message_type == "get_parameters")


def make_plan(
    project: Project, *, wants_masks: bool, seed: int = 0, n_nodes: int = MAX_ROSTER
) -> AppPlan:
    """Run the ServerApp up to its first training message. Raises ControlError if it fails or cannot
    run in any mode.
    """
    plan = run_isolated(_PlanningGrid, (project, seed, n_nodes), wants_masks=wants_masks)
    assert isinstance(plan, AppPlan)
    return plan


def run_isolated(
    create_grid: Callable[..., DryGrid], arguments: tuple[Any, ...], *, wants_masks: bool
) -> object:
    """Run the ServerApp on the grid `create_grid(*arguments)` in a new process, and return the
    grid's result. Raises ModelError.
    """
    context: Any = multiprocessing.get_context("fork" if sys.platform == "linux" else "spawn")
    receiver, sender = context.Pipe(duplex=False)
    with tempfile.TemporaryDirectory(prefix="chinwag-dry-run-") as scratch, receiver:
        process = context.Process(
            target=_run_child, args=(create_grid, arguments, wants_masks, Path(scratch), sender)
        )
        process.start()
        sender.close()
        try:
            result = receiver.recv()
        except EOFError:
            result = ControlError(
                "The dry run of the ServerApp ended unexpectedly.", None, Exit.FAILED
            )
        finally:
            process.kill()
            process.join()
    if isinstance(result, ControlError):
        raise ModelError(result.sentence, result.next, result.exit)
    return result


def _run_child(
    create_grid: Callable[..., DryGrid],
    arguments: tuple[Any, ...],
    wants_masks: bool,
    scratch: Path,
    sender: Connection,
) -> None:
    output = _CapturedOutput()
    os.environ.update(QUIET_ENVIRONMENT)
    try:
        grid = create_grid(*arguments)
        grid.output = output
        grid.project = _isolate(grid.project, scratch)
        import_torch_if_used(grid.project.folder)  # A spawned process does not inherit the import.
        _adapt_flower(wants_masks=wants_masks)
        grid.run_server(sender)
    except (ControlError, adaptations.AppStopped) as stop:
        error = stop if isinstance(stop, ControlError) else stop.error
        sender.send(ControlError(error.sentence, error.next, error.exit))
    except (Exception, _ClientFailed) as caught:  # The app's code can raise anything.
        failure = caught.__cause__ if isinstance(caught, _ClientFailed) else caught
        traceback.print_exception(failure, file=output.terminal)
        output.terminal.flush()
        is_write_refused = (
            isinstance(failure, PermissionError | CalledProcessError)
            or "permission denied" in str(failure).lower()
        )
        advice = WRITE_ADVICE if is_write_refused else None
        problem = f"The app failed in its dry run: {type(failure).__name__}: {failure}"
        sender.send(ControlError(problem, advice, Exit.FAILED))


def _isolate(project: Project, scratch: Path) -> Project:
    """Move this process into a copy of the working directory, protect all other files, and return
    the project as it is found there.
    """
    original = Path.cwd().resolve()
    os.chdir(copy_folder(original, scratch / "work"))
    if project.folder.is_relative_to(original):
        project = replace(project, folder=Path.cwd() / project.folder.relative_to(original))
    protect_files(scratch)
    return project


def _adapt_flower(*, wants_masks: bool) -> None:
    adaptations.send_rounds_together()
    if wants_masks:
        adaptations.replace_secure_aggregation(lambda message: None)
        adaptations.move_privacy_to_devices()
    sleep = time.sleep

    def sleep_briefly(seconds: Any, /) -> None:
        sleep(min(seconds, MAX_SLEEP_S))

    time.sleep = sleep_briefly

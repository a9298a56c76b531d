"""`chinwag.accept`, which joins a task with the rows of a data frame or an array."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, ClassVar, NoReturn

from peer.core.events import TaskId
from peer.home.config import Home
from peer.local_api.api_client import Control
from peer.text.errors import ControlError
from protocol.cards.task_revisions import extend_task
from protocol.cards.tasks import Task

from .estimators.backend_interface import ProgressCallback, StoppingCriteria
from .estimators.category_proposals import find_frame_proposal
from .estimators.daemon_backend import MappedTaskNetwork, translate_error
from .forecaster import GossipForecaster
from .networks import GossipClassifier, GossipClusterer, GossipRegressor, GossipTransformer

__all__ = ["accept"]

_ESTIMATORS = {
    "classifies": GossipClassifier,
    "estimates": GossipRegressor,
    "transforms": GossipTransformer,
    "clusters": GossipClusterer,
}


class _Joined(Exception):
    """Ends a fit as soon as the daemon has the rows."""


@dataclass(frozen=True)
class _JoiningNetwork(MappedTaskNetwork):
    """A backend that accepts the task with the rows of a fit, instead of waiting for a model.

    The rows are thus stored exactly as a later `fit` stores them. Any difference would count as an
    edit under the release rule.
    """

    caller: ClassVar[str] = "accept"

    proposal: dict[str, Any] | None = None
    """The classes and categories that the daemon adds to the card once it has taken the rows."""

    def card(self) -> Task:
        """Return the task's definition as it will be after the proposal."""
        card = super().card()
        return card if self.proposal is None else extend_task(card, **self.proposal)

    def _complete_request(self, request: dict[str, Any]) -> dict[str, Any]:
        return super()._complete_request(request) | {"proposal": self.proposal}

    def _submit_and_wait(
        self,
        task: Task,
        submit: Callable[[Control, TaskId, Path], bool],
        criteria: StoppingCriteria,
        on_progress: ProgressCallback,
    ) -> NoReturn:
        self._submit(submit)
        raise _Joined


def accept(
    task: str,
    X: Any,
    y: Any = None,
    *,
    sample_weight: Any = None,
    home: str | Path | None = None,
    mapping: Mapping[str, str] | None = None,
) -> None:
    """Take part in a task with these rows, like `chinwag task accept` with a file.

    The call gives the owner's consent to the present revision, and prints its form to standard
    error. It adds the labels and categories that at least five rows have to the task's card. The
    rows obey the withheld columns, and spend the privacy budget, of the dataset with which the task
    was last accepted, or else of the default one.

    Parameters
    ----------
    task : str
        The name or id of the task.
    X, y, sample_weight
        The rows, as an estimator's `fit` takes them.
    home : path, optional
        The home folder of the daemon.
    mapping : mapping of str to str, optional
        The answers to doubts about the rows, such as `{"chol:0": "NA"}`. Later fits keep them.

    Raises
    ------
    ValueError
        If the rows do not fit, if you have declined or left the last task of this name, or if that
        task disclosed less. Only `chinwag task accept` or the page can then accept.
    NetworkUnavailable
        If the daemon is not running.
    """
    network = _JoiningNetwork(
        task, None if home is None else str(home), tuple((mapping or {}).items())
    )
    card = network.card()
    print(network.describe_request(), file=sys.stderr)
    try:
        proposal = find_frame_proposal(Home.find(network.home).path, task, X, y)
    except ControlError as error:
        raise translate_error(error) from None
    network = replace(network, proposal=proposal)
    weights = {} if sample_weight is None else {"sample_weight": sample_weight}
    with suppress(_Joined):
        if card.forecast is not None:
            GossipForecaster(network=network).fit(X, y)
        else:
            _ESTIMATORS[card.does](network=network, verbose=False).fit(X, y, **weights)
    if proposal is not None:
        added = {card.target.name: proposal["classes"], **proposal["categories"]}
        listing = "; ".join(
            f"{column}: {', '.join(text or '(missing)' for text in texts)}"
            for column, texts in added.items()
            if texts
        )
        message = f"Added to the card of {card.name}, where every member sees it: {listing}"
        print(message, file=sys.stderr)

"""The author's choice between the linear default model and a neural network, which the prompt and
the page both ask for.

A file that looks linear proves nothing about the other devices' rows, so the author is asked
whatever the file shows. The file only decides which answer is preselected.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final, Literal

import msgspec

from protocol.cards.tasks import Task
from protocol.model_registry import KINDS

from ..learning.embeddings import find_embedding
from .builder import Draft
from .network_view import NetworkView
from .options import DraftError, TaskOptions
from .task_request import NewTask

Answer = Literal["linear", "network"]

NEURAL_NETWORKS: Final = {
    "lda": "mlp-classifier",
    "ridge": "mlp-regressor",
    "logistic": "mlp-classifier",
    "linear-sgd": "mlp-regressor",
}
"""The default models of narrow and wide tables, and the neural network that can replace each."""

AUTO_MODEL: Final = "auto"
"""The name of a model that stands for the preselected answer."""

QUESTION: Final = "Which model should the devices share?"

LINEAR_PRICE: Final = "A linear model reveals least, and is updated while devices sleep."
ITERATIVE_PRICE: Final = (
    "A linear model reveals less, but with this many columns it too waits for absent devices."
)
SECURE_PRICE: Final = "A neural network learns more, but its totals can reveal rows, and an update waits for absent devices."
GOSSIP_PRICE: Final = "A neural network learns more, and goes on by gossip while devices sleep, but its unmasked weights can reveal rows."


@dataclass(frozen=True, slots=True)
class NetworkDraft:
    """A task with a neural network, and the schema and options from which it was built."""

    schema: NewTask
    options: TaskOptions
    draft: Draft


@dataclass(frozen=True, slots=True)
class ModelQuestion:
    """The question, the price of each answer, and the reason why one of them is preselected."""

    text: str
    linear: str
    network: str
    preselected: Answer
    reason: str


def find_neural_network(task: Task) -> str | None:
    """Return the network that can replace a task's model, or None if the task has no such choice.

    A choice that follows from private rows would be outside the guarantee of a task with noise.
    """
    if task.epsilon is not None or task.has_submodels or find_embedding(task) is not None:
        return None
    return NEURAL_NETWORKS.get(task.model)


def draft_network(
    linear: Task,
    schema: NewTask,
    options: TaskOptions,
    network: NetworkView,
    build: Callable[[NewTask, TaskOptions], Draft],
    *,
    allows_gossip: bool,
) -> NetworkDraft | None:
    """Draft the alternative to a linear task, or return None if the author's options leave none.

    The owner of all devices has agreed that they see each other's values. If that owner
    `allows_gossip`, by answering a question that names its price, the network is trained by gossip,
    unless an option or a default asks for secure aggregation.
    """
    model = find_neural_network(linear)
    if model is None or linear.alpha != KINDS[linear.model].alpha or options.alpha is not None:
        return None
    schema = msgspec.structs.replace(schema, model=model, alpha=None)
    candidates = [options]
    has_no_choice = options.privacy is None and network.default_privacy is None
    if allows_gossip and network.is_mine and has_no_choice:
        candidates.insert(0, replace(options, privacy="open"))
    for candidate in candidates:
        with suppress(DraftError):
            return NetworkDraft(schema, candidate, build(schema, candidate))
    return None


def build_question(
    linear: Task, neural: Task, *, is_mine: bool, time_axis: str | None, gain: str | None
) -> ModelQuestion:
    """Word the question about the tasks `linear` and `neural`.

    `time_axis` names the column by which the author's file is a log. `gain` has the scores of both
    models if the network is clearly better on that file.
    """
    preselected: Answer = "network"
    if time_axis is not None:
        preselected = "linear"
        reason = f"The rows form a time series in {time_axis}, whose trend a neural network cannot follow."
    elif is_mine:
        reason = "Your devices may see each other's values anyway."
    elif gain is not None:
        reason = f"On this file, the neural network reaches {gain}."
    else:
        preselected = "linear"
        reason = (
            "This file shows no clear gain from a neural network, but the rows of all devices may."
        )
    is_waiting = linear.has_private_sums and KINDS[linear.model].is_trained
    linear_price = ITERATIVE_PRICE if is_waiting else LINEAR_PRICE
    network_price = SECURE_PRICE if neural.has_private_sums else GOSSIP_PRICE
    return ModelQuestion(QUESTION, linear_price, network_price, preselected, reason)

"""Registry of part classes, and construction of the parts that a task needs.

To add a part, write a module in `gossip/state/`, list its class in PARTS, define its arrays
(`peer/learning/local_statistics.py`) and allow its name in PROPOSE (`protocol/messages.py`).
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Final

from ...learning.local_statistics import uses_stored_statistics
from ..gossip.state.evaluation import EvaluationPart
from ..gossip.state.iterative_statistics import IterationParametersPart, IterativeStatistics
from ..gossip.state.statistics import StatisticsPart
from ..gossip.state.stored_statistics import StoredStatistics
from ..gossip.state.weights import WeightsPart
from ..model_state.base import Part, TaskContext
from ..secagg.model_weights import SecureWeights
from ..secagg.statistics import SecureEvaluation, SecureIterativeStatistics, SecureStatistics

PARTS: Final[Mapping[str, type[Part]]] = {
    part.name: part
    for part in (
        StatisticsPart,
        IterationParametersPart,
        WeightsPart,
        EvaluationPart,
    )
}


def create_parts(context: TaskContext, period_s: float | None, random: Random) -> StatisticsPart:
    """Create the components of a task's shared state, such as statistics and weights, and store
    them in `context.parts`.

    They are created in dependency order. Return the statistics component, which every task has.
    """
    is_secure, is_stepwise = context.task.has_private_sums, context.task.is_stepwise
    classes = dict(PARTS)
    if is_secure:
        classes |= {
            "statistics": SecureIterativeStatistics if is_stepwise else SecureStatistics,
            "weights": SecureWeights,
            "evaluation": SecureEvaluation,
        }
    elif is_stepwise:
        classes["statistics"] = IterativeStatistics
    elif context.task.protocol != "robust" and uses_stored_statistics(context.task):
        classes["statistics"] = StoredStatistics
    for name in context.task.parts:
        if name == "drift":
            # This part has no state. Without its draw, every recorded seed would give another
            # simulation.
            random.getrandbits(64)
            continue
        context.parts[name] = classes[name](context, period_s, random)
    first = context.parts["statistics"]
    assert isinstance(first, StatisticsPart)
    return first

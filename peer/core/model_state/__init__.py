"""Parts: the named components of a task's state, such as statistics and weights.
`peer/core/tasks/state_factory.py` instantiates them. Those that gossip averages are in
`peer/core/gossip/state/`.
"""

from .base import ModelInUse, Part, Snapshot, TaskContext

__all__ = ["ModelInUse", "Part", "Snapshot", "TaskContext"]

"""The names that a module's tensors have without `DataParallel`, `DistributedDataParallel` and
`torch.compile`. One device of a task may use such a wrapper, and another may not.
"""

from __future__ import annotations

import sys
from typing import Any, Final

COMPILED: Final = "_orig_mod."
PARALLEL: Final = "module."
CHECKPOINTED: Final = "_checkpoint_wrapped_module."
"""The prefix that each wrapper adds to a name. `state_dict` omits that of checkpointing."""


def is_parallel(module: Any) -> bool:
    parallel = sys.modules["torch"].nn.parallel
    return isinstance(module, parallel.DataParallel | parallel.DistributedDataParallel)


class WrapperNames:
    """The wrappers anywhere in one module."""

    def __init__(self, model: Any) -> None:
        modules = model.named_modules(remove_duplicate=False)
        paths = [f"{path}.".lstrip(".") for path, module in modules if is_parallel(module)]
        paths = [path.replace(COMPILED, "").replace(CHECKPOINTED, "") for path in paths]
        # An inner wrapper's path contains the outer ones, so it must be removed first.
        self._paths = sorted(paths, key=len, reverse=True)

    def remove(self, name: str) -> str:
        """Return the name that a tensor has in the plain module."""
        name = name.replace(COMPILED, "")
        for path in self._paths:
            if name.startswith(path + PARALLEL):
                name = path + name.removeprefix(path + PARALLEL)
        return name

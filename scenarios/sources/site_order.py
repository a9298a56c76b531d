"""The order in which sites, files and the nodes of a graph become peers.

All three share one natural order, so that a graph links the sites that it names. A scenario of a
release before 0.14 keeps the order of that release, which mostly sorted them as text.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from peer import __version__

from ..release_defaults import NATURAL_ORDER_RELEASE, UNSTATED_RELEASE, Release

NUMBER: Final = re.compile(r"-?\d+(\.\d+)?(e[-+]\d+)?")


def _compute_natural_key(name: str) -> tuple[Any, ...]:
    """Sort numbers by value, and then texts with each run of digits compared as a number."""
    if NUMBER.fullmatch(name):
        return 0, float(name), len(name), name
    return 1, re.sub(r"\d+", lambda digits: digits[0].zfill(40), name).split("/"), name


def order_names(names: Sequence[str], release: Release | None) -> list[int]:
    """Return the indices of `names` in the order of the peers. `names` must have the order of the
    releases before 0.14.
    """
    if (release or UNSTATED_RELEASE) < NATURAL_ORDER_RELEASE:
        return list(range(len(names)))
    return sorted(range(len(names)), key=lambda index: _compute_natural_key(names[index]))


def name_files(paths: Sequence[str | Path]) -> tuple[str, ...]:
    """Return the site name of each file or folder: its path below their common folder, without the
    extension of a file unless that is needed to tell two apart.
    """
    common = os.path.commonpath([Path(path).parent for path in paths])
    names = [Path(path).relative_to(common) for path in paths]
    stems = [name.with_suffix("") if (common / name).is_file() else name for name in names]
    return tuple(name.as_posix() for name in (stems if len(set(stems)) == len(names) else names))


def warn_of_order(what: str, names: Sequence[str]) -> list[str]:
    """Return a warning if the peers, whose `names` are given, are not in natural order."""
    natural = order_names(names, NATURAL_ORDER_RELEASE)
    peer = next((peer for peer, index in enumerate(natural) if peer != index), None)
    if peer is None:
        return []
    return [
        f"{what} keep the order of releases before 0.14, so {names[peer]!r} becomes peer {peer} instead of {natural.index(peer)}. "
        f'For the natural order, set release = "{__version__}" under [scenario], or pass it to Scenario().'
    ]

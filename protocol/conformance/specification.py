"""The text of the specification, which SPEC.md indexes and the files in spec/ hold."""

from __future__ import annotations

from functools import cache
from importlib.resources import files


@cache
def read_specification() -> str:
    """Return all chapters as one Markdown document, in the order of their numbers."""
    folder = files("protocol").joinpath("spec")
    names = sorted(entry.name for entry in folder.iterdir() if entry.name.endswith(".md"))
    return "\n".join(folder.joinpath(name).read_text(encoding="utf-8") for name in names)

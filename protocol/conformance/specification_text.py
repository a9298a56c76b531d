"""The text of the specification, which the kit quotes in its reports."""

from __future__ import annotations

import re
from functools import cache
from importlib.resources import files


@cache
def read_specification() -> str:
    """Return all chapters as one Markdown document, in the order of their numbers."""
    folder = files("protocol").joinpath("spec")
    names = sorted(entry.name for entry in folder.iterdir() if entry.name.endswith(".md"))
    return "\n".join(folder.joinpath(name).read_text(encoding="utf-8") for name in names)


def describe_close_code(code: int) -> str:
    """Return a close code with its name and its meaning in SPEC 3.8."""
    section = read_specification().partition("### 3.8")[2].partition("### 3.9")[0]
    row = re.search(rf"^\| {code} \| (\w+) \| (.+) \|$", section, re.M)
    return f"code {code} ({row[1]}: {row[2]})" if row else f"the unknown code {code}"

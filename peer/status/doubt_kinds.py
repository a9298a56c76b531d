"""The kinds of doubt about data. Commands import them without the records of a status."""

from __future__ import annotations

from typing import Literal

DoubtKind = Literal["cell", "columns", "lines", "rows", "score", "unit"]

"""The answers that the sites of a rehearsal give about their files."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence

from ..expressions.errors import StudyError
from ..text.reading_doubt import ReadingDoubt


def order_mappings(
    mappings: Mapping[int | str, Mapping[str, str]], n_sites: int, names: Sequence[str]
) -> list[dict[str, str]]:
    """Return each site's mapping, given some by the site's name or its number from 1."""
    numbers: dict[int | str, int] = {number: number for number in range(1, n_sites + 1)}
    if len(names) == n_sites:
        numbers |= {name: number for number, name in enumerate(names, 1)}
    ordered: list[dict[str, str]] = [{} for _ in range(n_sites)]
    for site, entries in mappings.items():
        if site not in numbers:
            raise StudyError(f"There is no site {site!r}. Give a number from 1 to {n_sites}.")
        ordered[numbers[site] - 1] |= {str(key): str(value) for key, value in entries.items()}
    return ordered


def require_site_answers(number: int, doubts: Sequence[ReadingDoubt]) -> None:
    """Raise StudyError if the site with this number in a rehearsal has an open doubt."""

    def format_answer(entries: Mapping[str, str]) -> str:
        words = [
            f"--map {number} {shlex.quote(f'{key}={value}')}" for key, value in entries.items()
        ]
        return f"mappings={ {number: dict(entries)} } (or {' '.join(words)})"

    if doubts:
        notes = [
            doubt.describe_sources() if doubt.source else doubt.describe(format_answer)
            for doubt in doubts
        ]
        raise StudyError("\n".join(f"Site {number}: {note}" for note in notes))

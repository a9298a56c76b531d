"""Validation of TOML tables with line numbers in errors, and editing that preserves comments.

Reading uses the standard library. Writing uses tomlkit, which is imported lazily to keep commands
quick to start. `config.py` declares the tables.
"""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Collection, Iterator, Mapping
from functools import cache
from typing import Any, ClassVar, Literal, get_args, get_origin

import msgspec

Path = tuple[str, ...]
"""The key path of a table. For example, `[task."a b"]` is ("task", "a b")."""


class Table(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Base class for the schema of a TOML configuration section. Field descriptions appear in
    generated comments and error messages.
    """

    stored_elsewhere: ClassVar[tuple[str, ...]] = ()


@cache  # msgspec evaluates all annotations on every call.
def list_settings(kind: type[Table]) -> tuple[msgspec.structs.FieldInfo, ...]:
    """Return the fields that the file can hold."""
    fields = msgspec.structs.fields(kind)
    return tuple(field for field in fields if field.name not in kind.stored_elsewhere)


class SettingError(Exception):
    """A validation error at one key of a table, or in the table as a whole if `key` is None."""

    def __init__(self, path: Path, key: str | None, sentence: str) -> None:
        super().__init__(sentence)
        self.path = path
        self.key = key


# Validation


def parse_table[T: Table](path: Path, parsed: Any, kind: type[T]) -> T:
    """Validate a parsed TOML table against the schema class `kind`, and return an instance of it.

    Raises SettingError. `path` is the table's name in error messages, such as ("task", "pumps").
    """
    header = format_header(path)
    if not isinstance(parsed, dict):
        sentence = f"{path[-1]}: put {header} on a line of its own, and its settings below."
        raise SettingError(path[:-1], path[-1], sentence)
    declared = {field.name: field for field in list_settings(kind)}
    for key in parsed:
        if key not in declared:
            sentence = f"{header} has no setting {key!r}.{suggest_spelling(key, declared)}"
            raise SettingError(path, key, sentence)
    for key, field in declared.items():
        if field.required and key not in parsed:
            sentence = f"{header} needs a setting {key!r}{_format_description(field.type)}."
            raise SettingError(path, None, sentence)
    values = {}
    for key, value in parsed.items():
        try:
            values[key] = msgspec.convert(value, declared[key].type)
        except msgspec.ValidationError as error:
            problem = _rephrase_error(str(error), value, declared[key].type)
            sentence = f"{header} {key}: {problem}{_format_description(declared[key].type)}."
            raise SettingError(path, key, sentence) from None
    try:
        return kind(**values)
    except ValueError as error:
        raise SettingError(path, None, f"{header} {error}.") from None


def suggest_spelling(word: str, known: Collection[str]) -> str:
    """Return a sentence that suggests the closest known word, or lists all of them if none is
    close.
    """
    import difflib

    close = difflib.get_close_matches(word, known, 1, 0.6)
    return f" Did you mean {close[0]!r}?" if close else f" Known are: {', '.join(known)}."


TYPE_NAMES = {
    "int": "a whole number",
    "float": "a number",
    "str": "text in quotes",
    "array": "a list",
    "object": "a table",
    "bool": "true or false",
}


def _rephrase_error(error: str, value: Any, kind: Any) -> str:
    """Rephrase a msgspec validation error for a non-programmer."""
    index = re.search(r" - at `\$\[(\d+)\]`$", error)
    where = f"item {int(index[1]) + 1}: " if index else ""
    value = value[int(index[1])] if index else value
    message = re.sub(r" - at `.*`$", "", error)
    if word := re.fullmatch(r"Invalid enum value '(.*)'", message):
        import difflib

        known = _literals(kind)
        close = difflib.get_close_matches(word[1], known, 1, 0.75) or known
        return f"{where}{word[1]!r} is not known; {' or '.join(map(repr, close))} is"
    if minimum := re.fullmatch(r"Expected `array` of length >= (\d+)", message):
        return f"{where}a list of at least {minimum[1]} is needed"
    if expected := re.fullmatch(r"Expected `([^`]+)`(?:, got `([^`]+)`)?( [<>]=? .+)?", message):
        needed = " or ".join(TYPE_NAMES.get(w, w) for w in expected[1].split(" | ") if w != "null")
        return f"{where}{needed}{expected[3] or ''} is needed, not {TYPE_NAMES.get(expected[2], expected[2]) if expected[2] else value}"
    return where + message


def _literals(kind: Any) -> list[str]:
    """Collect all Literal values that a type accepts."""
    if get_origin(kind) is Literal:
        return list(get_args(kind))
    return [word for part in get_args(kind) for word in _literals(part)]


def _format_description(kind: Any) -> str:
    described = [
        part.description
        for part in get_args(kind)
        if isinstance(part, msgspec.Meta) and part.description
    ]
    return f" ({described[0]})" if described else ""


# Line numbers


def find_line(text: str, path: Path, key: str | None) -> int | None:
    """Return the 1-based line number of a key, or of the table header if `key` is None. Return None
    if it cannot be located.
    """
    current: Path = ()
    sought = path if key is None else (*path, key)
    for number, line in enumerate(text.splitlines(), 1):
        if (header := _parse_header(line)) is not None:
            current = header
            if current == sought:
                return number
        elif (
            key is not None
            and current == path
            and re.match(rf"""\s*["']?{re.escape(key)}["']?\s*[=.]""", line)
        ):
            return number
    return None


def _parse_header(line: str) -> Path | None:
    """Parse a table header into its key path, or return None if the line is not a header."""
    if not line.lstrip().startswith("["):
        return None
    try:
        parsed: Any = tomllib.loads(line)
    except tomllib.TOMLDecodeError:
        return None
    path = []
    while isinstance(parsed, dict) and len(parsed) == 1:
        [(name, parsed)] = parsed.items()
        path.append(name)
    return tuple(path) if path and parsed == {} else None


# Writing


def format_header(path: Path) -> str:
    """Format a key path as a TOML table header, such as `[peer]` or `[task."pumps"]`, for an error
    message.
    """
    if len(path) == 1:
        return f"[{path[0]}]"
    return f"[{path[0]}.{json.dumps(path[1], ensure_ascii=False)}]"


def render_document(tables: Mapping[Path, Table]) -> str:
    """Return the text of a new TOML file with the given tables. Settings at their default value
    appear as comments.
    """
    import tomlkit

    document = tomlkit.document()
    for path, values in tables.items():
        section, explicit = _ensure_table(document, path), msgspec.to_builtins(values)
        for field in list_settings(type(values)):
            if field.name in explicit:
                section[field.name] = _to_item(explicit[field.name])
            else:
                if field.default in (None, msgspec.NODEFAULT):
                    default = ""
                else:
                    default = f" = {_to_item(field.default).as_string()} "
                section.add(
                    tomlkit.comment(f"{field.name}{default}{_format_description(field.type)}")
                )
    return tomlkit.dumps(document)


def edit_document(text: str, tables: Mapping[Path, Table]) -> str:
    """Return TOML text edited to hold exactly the settings in `tables`, preserving comments and
    unchanged lines.

    Raises ValueError or SettingError if the existing text is invalid or tomlkit cannot edit its
    layout.
    """
    import tomlkit
    from tomlkit.exceptions import TOMLKitError

    try:
        document = tomlkit.parse(text)
        _update_document(document, tomllib.loads(text), tables)
    except (TOMLKitError, LookupError) as error:
        raise ValueError(f"the file cannot be edited: {error}") from error
    return tomlkit.dumps(document)


def _update_document(
    document: Any, parsed: Mapping[str, Any], tables: Mapping[Path, Table]
) -> None:
    """Edit a tomlkit document in place so that it matches `tables`. `parsed` holds the document's
    current values.
    """
    for path in _find_obsolete(parsed, tables):
        # Look up the parent each time: a deletion invalidates tomlkit's view of a table that is
        # split across the file.
        del _ensure_table(document, path[:-1])[path[-1]]
    for path, values in tables.items():
        stored: Any = parsed
        for name in path:
            stored = stored.get(name) if isinstance(stored, dict) else None
        explicit = msgspec.to_builtins(values)
        if stored is None and not explicit and len(path) == 1:
            continue
        previous = None if stored is None else parse_table(path, stored, type(values))
        section = _ensure_table(document, path)
        for name in values.__struct_fields__:
            if previous is not None and getattr(previous, name) == getattr(values, name):
                continue
            if name in explicit:
                _assign(section, name, explicit[name])
            elif name in section:
                del section[name]


def _find_obsolete(parsed: Mapping[str, Any], paths: Collection[Path]) -> Iterator[Path]:
    """Yield the key paths of the entries in a parsed TOML document that belong to none of the
    tables listed in `paths`.
    """
    for name, value in parsed.items():
        nested = [path[1:] for path in paths if path[0] == name]
        if not nested or not isinstance(value, dict):
            yield (name,)
        elif () not in nested:
            yield from ((name, *path) for path in _find_obsolete(value, nested))


def _ensure_table(parent: Any, path: Path) -> Any:
    """Return the tomlkit table at `path`, creating it if necessary."""
    import tomlkit

    for depth, name in enumerate(path, 1):
        if name not in parent:
            parent[name if depth == 1 else _quote_key(name)] = tomlkit.table(
                is_super_table=depth < len(path)
            )
        parent = parent[name]
    return parent


def _assign(section: Any, name: str, value: Any) -> None:
    """Set `name` to `value` in a TOML table. An existing sub-table is updated in place to preserve
    its comments.
    """
    from tomlkit import items

    if isinstance(value, dict) and isinstance(mapping := section.get(name), items.Table):
        for key in set(mapping) - set(value):
            del mapping[key]
        mapping.update({key: each for key, each in value.items() if mapping.get(key) != each})
    else:
        section[name] = _to_item(value)


def _to_item(value: Any) -> Any:
    """Convert a setting to a single-line tomlkit item."""
    import tomlkit

    if isinstance(value, dict):
        inline = tomlkit.inline_table()
        inline.update({_quote_key(key): each for key, each in value.items()})
        return inline
    return tomlkit.item(value)


def _quote_key(name: str) -> Any:
    """Return a tomlkit key that is always written in quotes."""
    from tomlkit.items import KeyType, SingleKey

    return SingleKey(name, KeyType.Basic)

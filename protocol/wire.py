"""Strict, canonical msgpack encoding of wire structures (SPEC 2).

A structure is a frozen dataclass whose fields are declared with the field types below. It is
encoded as a msgpack map with keys in declaration order and absent optional fields omitted. Each
value has exactly one encoding: the decoder re-encodes its result and rejects input that differs.
That check alone would catch duplicate or reordered keys, overlong integers and trailing bytes, but
specific errors are raised to help implementers.

This module performs no I/O.
"""

from __future__ import annotations

import math
import unicodedata
from dataclasses import field, fields
from enum import StrEnum
from typing import Any, ClassVar, NoReturn, Protocol

import msgpack

from .light_dataclasses import dataclass

MAX_DEPTH = 8
"""Maximum container nesting. The deepest structure sent has 3 levels, while the C decoder would
allow 1,024.
"""

MAX_NODES = 16_384
"""Maximum values per structure. A task with 1,024 columns needs about 8,000. Decoded empty arrays
take 70 times their wire size.
"""

U64 = 2**64 - 1


class WireError(ValueError):
    """Base class of errors for data that is not the canonical encoding of a valid structure."""


class Truncated(WireError):
    """The data ends before the structure is complete."""


class TrailingBytes(WireError):
    """Extra bytes follow the encoded structure."""


class DuplicateKey(WireError):
    """A map contains the same key twice."""


class UnknownKey(WireError):
    """A map contains a key that the structure does not declare."""


class MissingKey(WireError):
    """A required field is absent."""


class WrongType(WireError):
    """A value's msgpack type does not match its field."""


class OutOfBounds(WireError):
    """A number, text, byte string or list is outside its field's bounds."""


class NotFinite(WireError):
    """A number is NaN or infinite."""


class TooDeep(WireError):
    """A structure exceeds the limit on nesting depth or number of values."""


class NotCanonical(WireError):
    """The data is not in canonical form, for example because of an overlong integer or reordered
    keys.
    """


class FieldType(Protocol):
    """The type of a wire field. `check` returns the validated value or raises WireError. Lists and
    structures also have `plain`, which converts a value for msgpack.
    """

    def check(self, value: Any, where: str) -> Any: ...


@dataclass(frozen=True, slots=True)
class UInt:
    """An unsigned integer from `low` to `high`."""

    low: int = 0
    high: int = U64

    def check(self, value: Any, where: str) -> int:
        if type(value) is not int:
            raise WrongType(f"{where}: an integer is needed")
        if not self.low <= value <= self.high:
            raise OutOfBounds(f"{where}: {value} is not within {self.low}..{self.high}")
        return value


@dataclass(frozen=True, slots=True)
class Bool:
    """A boolean field. The integers 0 and 1 are rejected."""

    def check(self, value: Any, where: str) -> bool:
        if type(value) is not bool:
            raise WrongType(f"{where}: true or false is needed")
        return value


@dataclass(frozen=True, slots=True)
class Float:
    """A finite number, always in msgpack's float64 form (never an integer, so that one value has
    one encoding).
    """

    low: float = -1.7e308
    high: float = 1.7e308

    def check(self, value: Any, where: str) -> float:
        if type(value) is not float:
            raise WrongType(f"{where}: a float64 is needed")
        if not math.isfinite(value):
            raise NotFinite(f"{where}: {value} is not a finite number")
        if not self.low <= value <= self.high:
            raise OutOfBounds(f"{where}: {value} is not within {self.low}..{self.high}")
        return value


@dataclass(frozen=True, slots=True)
class Bytes:
    """A byte string of `low` to `high` bytes."""

    low: int
    high: int

    def check(self, value: Any, where: str) -> bytes:
        if type(value) is not bytes:
            raise WrongType(f"{where}: a byte string is needed")
        if not self.low <= len(value) <= self.high:
            raise OutOfBounds(f"{where}: {len(value)} bytes, not {self.low}..{self.high}")
        return value


@dataclass(frozen=True, slots=True)
class Text:
    """UTF-8 text of `low` to `high` bytes, in form NFC, without control or direction-changing
    characters.
    """

    high: int
    low: int = 1

    def check(self, value: Any, where: str) -> str:
        if type(value) is not str:
            raise WrongType(f"{where}: text is needed")
        try:
            size = len(value.encode())
        except UnicodeEncodeError:
            raise OutOfBounds(f"{where}: not valid Unicode text") from None
        if not self.low <= size <= self.high:
            raise OutOfBounds(f"{where}: {size} bytes of text, not {self.low}..{self.high}")
        if not value.isascii():
            if not unicodedata.is_normalized("NFC", value):
                raise NotCanonical(f"{where}: text is not in Unicode form NFC")
            if any(unicodedata.category(c) in ("Cc", "Cf", "Cs", "Zl", "Zp") for c in value):
                raise OutOfBounds(f"{where}: control characters are not allowed in text")
        elif not value.isprintable():
            raise OutOfBounds(f"{where}: control characters are not allowed in text")
        return value


@dataclass(frozen=True, slots=True)
class Choice:
    """An enumeration field whose value is one of the strings in `words`. If they are the members of
    a StrEnum, so is the value.
    """

    words: tuple[str, ...]

    def check(self, value: Any, where: str) -> str:
        if type(value) is not str and not isinstance(value, StrEnum):
            raise WrongType(f"{where}: text is needed")
        if value not in self.words:
            raise OutOfBounds(f"{where}: not one of {', '.join(self.words)}")
        return self.words[self.words.index(value)]


@dataclass(frozen=True, slots=True)
class Many:
    """A list field with `low` to `high` items of one type, stored as a tuple."""

    item: FieldType
    high: int
    low: int = 0

    def check(self, value: Any, where: str) -> tuple[Any, ...]:
        self.check_length(value, where)
        check = self.item.check
        return tuple([check(v, where) for v in value])

    def check_length(self, value: Any, where: str) -> None:
        if type(value) not in (list, tuple):
            raise WrongType(f"{where}: a list is needed")
        if not self.low <= len(value) <= self.high:
            raise OutOfBounds(f"{where}: {len(value)} items, not {self.low}..{self.high}")

    def plain(self, value: tuple[Any, ...]) -> list[Any]:
        if not isinstance(self.item, Many | Nested):
            return list(value)
        return [self.item.plain(v) for v in value]


@dataclass(frozen=True, slots=True)
class Nested:
    """A field that contains another structure."""

    structure: type[Structure]

    def check(self, value: Any, where: str) -> Structure:
        if isinstance(value, self.structure):
            return value
        if type(value) is not dict:
            raise WrongType(f"{where}: a map is needed")
        return _build(self.structure, value, where)

    def plain(self, value: Structure) -> dict[str, Any]:
        return _to_plain(value)


def wire(kind: FieldType) -> Any:
    """Declare a required dataclass field with the given wire type."""
    return field(metadata={"kind": kind, "optional": False})


def optional(kind: FieldType) -> Any:
    """Declare an optional dataclass field, which is omitted from the encoding when it is None."""
    return field(default=None, metadata={"kind": kind, "optional": True})


class Structure:
    """Base class of the dataclasses that peers exchange as canonical msgpack. Fields are validated
    on construction.
    """

    __slots__ = ()
    __dataclass_fields__: ClassVar[dict[str, Any]]

    def __post_init__(self) -> None:
        for name, kind, is_optional, where in _get_field_table(type(self)).named:
            value = getattr(self, name)
            if value is not None or not is_optional:
                checked = kind.check(value, where)
                if checked is not value:
                    object.__setattr__(self, name, checked)
        self.validate()

    def __setstate__(self, state: list[Any]) -> None:
        """Restore a pickle. Optional fields that were added after it was written are None."""
        for index, (name, _, _) in enumerate(get_declared_fields(type(self))):
            object.__setattr__(self, name, state[index] if index < len(state) else None)

    def validate(self) -> None:
        """Check constraints that span several fields. Subclasses override this method and raise
        OutOfBounds.
        """

    def encode(self) -> bytes:
        """Return the canonical msgpack encoding."""
        return pack(_to_plain(self))


@dataclass(frozen=True, slots=True)
class _FieldTable:
    """The cached field declarations of a Structure subclass."""

    fields: tuple[tuple[str, FieldType, bool], ...]
    named: tuple[tuple[str, FieldType, bool, str], ...]
    """The (name, type, is_optional, qualified name for error messages) of each field."""
    names: frozenset[str]
    plain: tuple[tuple[str, Many | Nested | None], ...]
    """The name of each field, with its type if that is a list or a structure. Only those need
    conversion before packing.
    """


_FIELD_TABLES: dict[type[Structure], _FieldTable] = {}


def get_declared_fields(structure: type[Structure]) -> tuple[tuple[str, FieldType, bool], ...]:
    """Return the (name, type, is_optional) of each field, in wire order."""
    return _get_field_table(structure).fields


def _get_field_table(structure: type[Structure]) -> _FieldTable:
    if structure not in _FIELD_TABLES:
        mapping = tuple(
            (f.name, f.metadata["kind"], f.metadata["optional"]) for f in fields(structure)
        )
        named = tuple(
            (name, kind, is_optional, f"{structure.__name__}.{name}")
            for name, kind, is_optional in mapping
        )
        plain = tuple(
            (name, kind if isinstance(kind, Many | Nested) else None) for name, kind, _ in mapping
        )
        _FIELD_TABLES[structure] = _FieldTable(
            mapping, named, frozenset(name for name, _, _ in mapping), plain
        )
    return _FIELD_TABLES[structure]


def decode[S: Structure](structure: type[S], data: bytes) -> S:
    """Decode a structure. Raises a WireError subclass unless `data` is exactly its canonical
    encoding.
    """
    value = _build(structure, unpack(data), structure.__name__)
    if value.encode() != data:
        raise NotCanonical(f"{structure.__name__}: not the canonical encoding")
    return value


def build[S: Structure](structure: type[S], fields: dict[str, Any]) -> S:
    """Construct a structure from unpacked msgpack fields. Raises WireError if they are invalid."""
    return _build(structure, fields, structure.__name__)


def pack(value: Any) -> bytes:
    """Encode a plain value as canonical msgpack."""
    return msgpack.packb(value, use_bin_type=True)  # type: ignore[no-any-return]


def unpack(data: bytes) -> dict[str, Any]:
    """Decode a msgpack map, enforcing the limits on depth and number of values. Raises
    WireError.
    """
    try:
        # Short input cannot exceed MAX_NODES. Longer input is counted during parsing, because fully
        # decoding 64 KiB of empty lists only to reject it takes 20 ms.
        count = _NodeCounter() if len(data) > MAX_NODES else None
        value = msgpack.unpackb(
            data,
            raw=False,
            strict_map_key=True,
            object_pairs_hook=_reject_duplicates if count is None else count.in_map,
            list_hook=count.in_list if count is not None else None,
            ext_hook=_reject_extension,
            max_array_len=min(len(data), MAX_NODES),
        )
    except WireError:
        raise
    except msgpack.ExtraData:
        raise TrailingBytes("bytes follow the structure") from None
    except msgpack.StackError:
        raise TooDeep("nested too deeply") from None
    except UnicodeDecodeError:
        raise OutOfBounds("text is not valid UTF-8") from None
    except (msgpack.FormatError, TypeError) as error:
        raise WrongType(f"not valid msgpack: {error or 'reserved byte'}") from None
    except (ValueError, msgpack.UnpackException) as error:
        raise _translate_error(error, len(data)) from None
    _check_depth(value)
    if type(value) is not dict:
        raise WrongType("a map is needed")
    return value


class _NodeCounter:
    """Counts values during decoding, so that an oversized structure is rejected early."""

    def __init__(self) -> None:
        self._nodes = 1

    def _add(self, nodes: int) -> None:
        self._nodes += nodes
        if self._nodes > MAX_NODES:
            raise TooDeep(f"more than {MAX_NODES} values")

    def in_list(self, values: list[Any]) -> list[Any]:
        self._add(len(values))
        return values

    def in_map(self, pairs: list[tuple[Any, Any]]) -> dict[str, Any]:
        self._add(len(pairs))
        return _reject_duplicates(pairs)


def _translate_error(error: Exception, size: int) -> WireError:
    """Translate a msgpack error into a WireError by its message text, defaulting to Truncated, the
    most common case.
    """
    text = str(error)
    if "map key" in text or "not allowed" in text:
        return WrongType("map keys are text")
    if "exceeds" in text:
        fits_in_data = "max_array_len" in text and int(text.split()[0]) <= size
        if fits_in_data:
            return TooDeep(f"more than {MAX_NODES} values")
        return Truncated("a length is claimed that the bytes do not hold")
    if "timestamp" in text.lower() or "nanoseconds" in text:
        return WrongType("extension types are not used")
    return Truncated("the bytes end before the structure does")


def _reject_duplicates(pairs: list[tuple[Any, Any]]) -> dict[str, Any]:
    mapping: dict[str, Any] = {}
    for key, value in pairs:
        if type(key) is not str:
            raise WrongType("map keys are text")
        if key in mapping:
            raise DuplicateKey(f"{key!r} twice")
        mapping[key] = value
    return mapping


def _reject_extension(code: int, data: bytes) -> NoReturn:
    raise WrongType("extension types are not used")


def _check_depth(value: Any) -> None:
    kinds = (list, dict, msgpack.Timestamp)
    level: list[Any] = [[value]]
    depth = 0
    while level := [
        v for c in level for v in (c.values() if type(c) is dict else c) if type(v) in kinds
    ]:
        # msgpack decodes timestamps without calling the hook for extension types.
        if msgpack.Timestamp in map(type, level):
            raise WrongType("extension types are not used")
        depth += 1
        if depth > MAX_DEPTH:
            raise TooDeep(f"more than {MAX_DEPTH} levels")


def _build[S: Structure](structure: type[S], mapping: dict[str, Any], where: str) -> S:
    if mapping.keys() != _get_field_table(structure).names:
        if unknown := mapping.keys() - _get_field_table(structure).names:
            raise UnknownKey(f"{where}: {min(unknown)[:40]!r}")
        if missing := [
            name
            for name, _, is_optional in get_declared_fields(structure)
            if name not in mapping and not is_optional
        ]:
            raise MissingKey(f"{where}.{missing[0]}")
    if None in mapping.values():
        empty = next(name for name, value in mapping.items() if value is None)
        raise WrongType(f"{where}.{empty}: nil is not used; leave the field out")
    return structure(**mapping)


def _to_plain(value: Structure) -> dict[str, Any]:
    return {
        name: v if kind is None else kind.plain(v)
        for name, kind in _get_field_table(type(value)).plain
        if (v := getattr(value, name)) is not None
    }

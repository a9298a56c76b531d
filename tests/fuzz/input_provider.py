"""Structure-aware fuzzing: turn fuzzer bytes into valid messages and event sequences.

Random bytes rarely pass a signature, digest or canonical encoding check. To reach the code behind
those checks, the targets use the bytes to choose among valid values. Once the bytes run out, every
choice returns its first option.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from protocol.messages import Message
from protocol.wire import (
    Bool,
    Bytes,
    Choice,
    FieldType,
    Float,
    Many,
    Nested,
    Structure,
    Text,
    UInt,
    WireError,
    get_declared_fields,
)

MAX_ITEMS = 3
"""Maximum length of a generated list. The wire target covers list bounds separately."""


class InputProvider:
    """A deterministic source of values that consumes fuzzer bytes.

    `known` lists meaningful byte strings (task ids, peer ids, digests, signed envelopes) that are
    preferred for bytes fields.
    """

    def __init__(self, data: bytes, known: Sequence[bytes] = ()) -> None:
        self._data, self._offset = data, 0
        self.known = list(known)

    def __bool__(self) -> bool:
        return self._offset < len(self._data)

    def take(self, count: int) -> bytes:
        """Consume `count` bytes, padding with zeros once the input is exhausted."""
        chunk = self._data[self._offset : self._offset + count]
        self._offset += count
        return chunk + bytes(count - len(chunk))

    def draw_int(self, maximum: int) -> int:
        """Draw an integer from 0 to `maximum`, inclusive."""
        if maximum == 0:
            return 0
        return int.from_bytes(self.take((maximum.bit_length() + 7) // 8), "big") % (maximum + 1)

    def choose[T](self, choices: Sequence[T]) -> T:
        return choices[self.draw_int(len(choices) - 1)]

    def take_rest(self) -> bytes:
        chunk = self._data[self._offset :]
        self._offset = len(self._data)
        return chunk

    def draw_message(self, kinds: Sequence[type[Message]]) -> Message | None:
        """Draw a valid message of one of these types, or return None if the drawn fields are
        inconsistent.
        """
        message = self.draw_structure(self.choose(kinds))
        assert message is None or isinstance(message, Message)
        return message

    def draw_structure(self, kind: type[Structure]) -> Structure | None:
        fields: dict[str, Any] = {}
        for name, field, is_optional in get_declared_fields(kind):
            if is_optional and self.draw_int(3) == 0:
                continue
            fields[name] = self._draw_value(field)
        try:
            return kind(**fields)
        except WireError:
            return None

    def _draw_value(self, kind: FieldType) -> Any:
        match kind:
            case UInt(low, high):
                return min(
                    high,
                    max(
                        low,
                        self.choose(
                            (
                                low,
                                high,
                                low + 1,
                                low + self.draw_int(255),
                                low + self.draw_int(high - low),
                            )
                        ),
                    ),
                )
            case Bool():
                return self.draw_int(1) == 1
            case Float(low, high):
                return self.choose((0.0, low, high, 1.0))
            case Bytes(low, high):
                fitting = [k for k in self.known if low <= len(k) <= high]
                if fitting and self.draw_int(4) > 0:
                    return self.choose(fitting)
                return self.take(low if low == high else low + self.draw_int(min(high - low, 64)))
            case Text(high, low):
                return "".join(
                    chr(97 + b % 26) for b in self.take(min(high, max(low, 1 + self.draw_int(3))))
                )
            case Choice(options):
                return self.choose(options)
            case Many(item, high, low):
                return tuple(
                    self._draw_value(item)
                    for _ in range(max(low, self.draw_int(min(high, MAX_ITEMS))))
                )
            case Nested(structure):
                return self.draw_structure(structure)
        raise AssertionError(f"unsupported field type: {kind}")

"""Reading of text by lines or by chunks of lines, with the means to put text back."""

from __future__ import annotations

import io
from collections import deque
from collections.abc import Iterator, Sequence


class LineReader(Iterator[str]):
    """An iterator over lines that can also return a whole chunk of lines at once."""

    def __init__(self, chunks: Iterator[str]) -> None:
        self._chunks = chunks
        self._buffer = io.StringIO()
        self._returned: deque[str] = deque()
        self._lacks_final_newline = False

    def __next__(self) -> str:
        if not (line := self._buffer.readline()):
            self._buffer = io.StringIO(self.read_chunk())
            line = next(self._buffer)
        return line

    @property
    def is_unterminated(self) -> bool:
        """True once the last chunk has been fetched, if it lacked a final newline."""
        return self._lacks_final_newline and not self._returned

    def read_chunk(self) -> str:
        """Return the next batch of unread lines as one newline-terminated string, or "" at the end
        of the file.
        """
        text = self._buffer.read()
        if not text:
            text = self._returned.popleft() if self._returned else next(self._chunks, "")
        if text and not text.endswith("\n"):
            self._lacks_final_newline = True
            return text + "\n"
        return text

    def push_back(self, text: str) -> None:
        """Put complete lines back, so that they are read next."""
        self._buffer = io.StringIO(text + self._buffer.read())

    def push_back_chunks(self, chunks: Sequence[str]) -> None:
        """Put chunks of complete lines back. They may be a whole file, so they are not joined."""
        unread = [*chunks, self._buffer.read()]
        self._returned.extendleft(filter(None, reversed(unread)))

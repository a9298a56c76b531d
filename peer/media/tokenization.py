"""The tokenizer of a text encoder, with either major version of the `tokenizers` library."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import tokenizers

MAX_TOKENS: Final = 256
"""The number of tokens that are read from a text, as in sentence-transformers."""

UNKNOWN_TOKENS: Final = ("[UNK]", "<unk>")

_LETTERS: Final = re.compile(r"[\u3400-\u9fff]|[^\W\d_]+")
"""A word, or one Chinese character, which tokenizers treat as a word."""


class Tokenizer:
    """Splits texts into tokens, without padding."""

    def __init__(self, folder: Path) -> None:
        # AutoTokenizer would also read files that the digest does not cover.
        definition = (folder / "tokenizer.json").read_text(encoding="utf-8")
        added = json.loads(definition).get("added_tokens", [])
        self._unknown = {token["id"] for token in added if token["content"] in UNKNOWN_TOKENS}
        tokenizer = tokenizers.Tokenizer.from_str(definition)
        if hasattr(tokenizer, "compile"):
            tokenizer.truncation = tokenizers.Truncation(MAX_TOKENS)
            tokenizer.padding = None
            tokenizer = tokenizer.compile()
        else:
            tokenizer.enable_truncation(MAX_TOKENS)
            tokenizer.no_padding()
        self._tokenizer = tokenizer

    def tokenize(self, text: str) -> list[int]:
        """Return the tokens of a text's start, with the markers that the model expects."""
        return list(self._tokenizer.encode(text).ids)

    def compute_unknown_share(self, text: str, tokens: Sequence[int]) -> float:
        """Return the share of a text's letters that are in words outside the vocabulary.

        Tokens would mislead, because a whole sentence of Thai becomes a single unknown one.
        """
        if self._unknown.isdisjoint(tokens):
            return 0.0
        runs = _LETTERS.findall(text)[:MAX_TOKENS]
        lost = [run for run in runs if not self._unknown.isdisjoint(self.tokenize(run))]
        return sum(map(len, lost)) / sum(map(len, runs)) if runs else 1.0

"""Frozen pretrained encoders from `transformers`, which turn examples into vectors of length 1.

Importing this module takes seconds and several hundred megabytes, so the daemon leaves it to a
child process. A change to the vectors needs a new `PREPROCESSING_VERSION` in `encoder_files.py`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar, Final

import numpy as np
import torch
import transformers
from numpy.typing import NDArray
from PIL import Image
from tokenizers import Tokenizer

from protocol.cards.task_record import MAX_COLUMNS

from ..learning.embeddings import NOUNS, VECTOR_UNITS, Embedding, Medium
from ..learning.errors import DataError
from .decoding import decode_image, decode_sound, decode_text
from .encoder_files import DEFAULT_ENCODERS, check_digest, check_self_contained
from .examples import Content
from .limits import UnreadableError

MAX_TOKENS: Final = 256
"""The number of tokens that are read from a text, as in sentence-transformers."""

UNUSED_WEIGHTS: Final = ("pooler.", "masked_spec_embed", "mask_token")
"""Parts of a model that a checkpoint may lack, because the vectors then do not depend on them."""

Vector = NDArray[np.int16]
"""A vector of length 1, in multiples of 1 / VECTOR_UNITS."""


@dataclass(frozen=True, slots=True)
class Encoded:
    """The vector of the input at `index`, or else the `problem` that made it unreadable."""

    index: int
    vector: Vector | None
    problem: str = ""


class Encoder(ABC):
    """A loaded encoder. `width` is the number of values in its vectors."""

    batch_size: ClassVar[int]

    def __init__(self, folder: Path) -> None:
        model, report = transformers.AutoModel.from_pretrained(
            folder,
            local_files_only=True,
            use_safetensors=True,
            trust_remote_code=False,
            dtype=torch.float32,
            output_loading_info=True,
        )
        # Missing weights are initialized at random, and would differ between devices.
        for key in report["missing_keys"]:
            if not any(part in key for part in UNUSED_WEIGHTS):
                raise ValueError(f"its weights lack {key}")
        self._has_pooler = not any("pooler." in key for key in report["missing_keys"])
        self._model = model.get_encoder() if model.config.is_encoder_decoder else model
        self._load_preprocessor(folder)
        self.width = len(self._encode_batch([self._create_probe()])[0])

    def encode(self, contents: Sequence[Content]) -> Iterator[Encoded]:
        """Yield the result for each input as soon as it is known, in any order."""
        order = self._order_inputs(contents)
        for start in range(0, len(order), self.batch_size):
            decoded = {}
            for index in order[start : start + self.batch_size]:
                try:
                    decoded[index] = self._decode(contents[index])
                except UnreadableError as error:
                    yield Encoded(index, None, str(error))
            if not decoded:
                continue
            for index, vector in zip(
                decoded, self._encode_batch(list(decoded.values())), strict=True
            ):
                if vector.any():
                    yield Encoded(index, vector)
                else:
                    yield Encoded(index, None, "has values that the encoder cannot process")

    def _encode_batch(self, batch: list[Any]) -> Vector:
        with torch.inference_mode():
            features = self._compute_features(batch)
        # A task has at most MAX_COLUMNS columns, so adjacent values of a wider vector are added.
        group_size = -(-features.shape[1] // MAX_COLUMNS)
        features = torch.nn.functional.avg_pool1d(features, group_size, ceil_mode=True)
        vectors = torch.nn.functional.normalize(features).nan_to_num(0.0)
        rounded: Vector = (vectors * VECTOR_UNITS).round().to(torch.int16).numpy()
        return rounded

    def _order_inputs(self, contents: Sequence[Content]) -> list[int]:
        return list(range(len(contents)))

    @abstractmethod
    def _load_preprocessor(self, folder: Path) -> None: ...

    @abstractmethod
    def _create_probe(self) -> Any:
        """Return a decoded input with which to test the model."""

    @abstractmethod
    def _decode(self, content: Content) -> Any: ...

    @abstractmethod
    def _compute_features(self, batch: list[Any]) -> torch.Tensor:
        """Return the features of decoded inputs, with shape (n_inputs, n_features)."""


class ImageEncoder(Encoder):
    """Encodes a picture as the model's pooled output, or else as its class token."""

    batch_size = 8

    def _load_preprocessor(self, folder: Path) -> None:
        # The default backend depends on the installed packages, and each resizes differently.
        self._processor = transformers.AutoImageProcessor.from_pretrained(
            folder, local_files_only=True, trust_remote_code=False, backend="pil"
        )
        self._model = getattr(self._model, "vision_model", self._model)

    def _create_probe(self) -> Image.Image:
        return Image.new("RGB", (64, 64))

    def _decode(self, content: Content) -> Image.Image:
        return decode_image(Path(content) if isinstance(content, str) else content)

    def _compute_features(self, batch: list[Image.Image]) -> torch.Tensor:
        pixels = self._processor(images=batch, return_tensors="pt")["pixel_values"]
        output = self._model(pixel_values=pixels)
        pooled = getattr(output, "pooler_output", None)
        if pooled is not None and self._has_pooler:
            return pooled.flatten(1)
        return output.last_hidden_state[:, 0]


class SoundEncoder(Encoder):
    """Encodes a sound as the mean of the model's hidden states over time and over its layers.

    The last layer of a speech model keeps little but the words. The earlier ones describe other
    sounds better.
    """

    batch_size = 1

    def _load_preprocessor(self, folder: Path) -> None:
        self._extractor = transformers.AutoFeatureExtractor.from_pretrained(
            folder, local_files_only=True, trust_remote_code=False
        )
        self._rate = self._extractor.sampling_rate

    def _create_probe(self) -> list[NDArray[np.float32]]:
        return [np.zeros(self._rate, np.float32)]

    def _decode(self, content: Content) -> list[NDArray[np.float32]]:
        return decode_sound(Path(content) if isinstance(content, str) else content, self._rate)

    def _compute_features(self, batch: list[list[NDArray[np.float32]]]) -> torch.Tensor:
        [excerpts] = batch
        # oneDNN caches a convolution for each length of input, which took 0.6 MiB per clip.
        was_enabled = torch.backends.mkldnn.enabled
        torch.backends.mkldnn.enabled = False
        try:
            features = [self._pool_layers(self._compute_states(excerpt)) for excerpt in excerpts]
        finally:
            torch.backends.mkldnn.enabled = was_enabled
        return torch.cat(features).mean(dim=0, keepdim=True)

    def _pool_layers(self, states: Sequence[torch.Tensor]) -> torch.Tensor:
        layers = torch.stack(list(states))
        normalized = torch.nn.functional.layer_norm(layers, layers.shape[-1:])
        return normalized.mean(dim=(0, 2))

    def _compute_states(self, excerpt: NDArray[np.float32]) -> Sequence[torch.Tensor]:
        """Return the output of each layer, with shape (1, n_frames, n_features)."""
        model = self._model
        if model.config.model_type != "whisper":
            inputs = self._extractor(excerpt, sampling_rate=self._rate, return_tensors="pt")
            return list(model(**inputs, output_hidden_states=True).hidden_states)
        # Whisper's own forward pass insists on 30 s, which for most clips is mainly padding.
        inputs = self._extractor(
            excerpt, sampling_rate=self._rate, padding="longest", return_tensors="pt"
        )
        hidden = torch.nn.functional.gelu(model.conv1(inputs["input_features"]))
        hidden = torch.nn.functional.gelu(model.conv2(hidden)).transpose(1, 2)
        hidden = hidden + model.embed_positions.weight[: hidden.shape[1]]
        states = []
        for layer in model.layers:
            hidden = layer(hidden, None)
            states.append(hidden)
        return states


class TextEncoder(Encoder):
    """Encodes a text as the mean of the last hidden states of its tokens."""

    batch_size = 16

    def _load_preprocessor(self, folder: Path) -> None:
        # AutoTokenizer would also read files that the digest does not cover.
        self._tokenizer = Tokenizer.from_file(str(folder / "tokenizer.json"))
        self._tokenizer.enable_truncation(MAX_TOKENS)
        self._tokenizer.enable_padding()

    def _create_probe(self) -> str:
        return "probe"

    def _order_inputs(self, contents: Sequence[Content]) -> list[int]:
        """Order texts by their length, so that a batch needs little padding."""
        lengths = [len(content) if isinstance(content, str) else 0 for content in contents]
        return sorted(range(len(contents)), key=lengths.__getitem__)

    def _decode(self, content: Content) -> str:
        return decode_text(content)

    def _compute_features(self, batch: list[str]) -> torch.Tensor:
        encodings = self._tokenizer.encode_batch(batch)
        tokens = torch.tensor([encoding.ids for encoding in encodings])
        mask = torch.tensor([encoding.attention_mask for encoding in encodings])
        states = self._model(input_ids=tokens, attention_mask=mask).last_hidden_state
        # The sum suffices, because the vector is normalized.
        return (states * mask[:, :, None]).sum(dim=1)


ENCODERS: Final[dict[Medium, type[Encoder]]] = {
    "image": ImageEncoder,
    "sound": SoundEncoder,
    "text": TextEncoder,
}


def load_encoder(folder: Path, embedding: Embedding) -> Encoder:
    """Load the encoder in a folder, after checking its digest. Raises DataError."""
    check_digest(folder, embedding)
    transformers.logging.set_verbosity_error()
    transformers.logging.disable_progress_bar()
    try:
        check_self_contained(folder)
        return ENCODERS[embedding.medium](folder)
    except Exception as error:  # An unsuitable model can fail anywhere inside transformers.
        reason = str(error).strip().partition("\n")[0].partition(". ")[0].rstrip(".")
        raise DataError(
            f"{embedding.encoder} cannot encode {NOUNS[embedding.medium]}s: {reason}.",
            f"choose another --encoder, such as {DEFAULT_ENCODERS[embedding.medium]}",
        ) from None

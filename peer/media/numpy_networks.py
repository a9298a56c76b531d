"""The forward passes of DINOv2, BERT and Whisper's encoder in NumPy.

They read the publishers' own safetensors files, and compute the features of `torch_networks.py`
up to rounding. A device therefore needs no PyTorch for the default encoders, and can pool its
vectors with those of a device that uses it.

PyTorch would make the installation far larger. ONNX Runtime would need ONNX files of the encoders,
and for two of them only third parties provide those.
"""

from __future__ import annotations

import json
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property
from pathlib import Path
from typing import Any, ClassVar, Final

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view
from numpy.typing import NDArray
from PIL import Image
from safetensors import safe_open
from threadpoolctl import ThreadpoolController

from .encoder_files import WEIGHTS_FILE

Tensor = NDArray[np.float32]

MAX_THREADS: Final = 8

GELU_COEFFICIENTS: Final = (0.530702715, -0.726576014, 0.710706871, -0.142248368, 0.127414796)
"""The polynomial of formula 26.2.17 in Abramowitz and Stegun, divided by the root of 2 pi."""

GELU_BLOCK_ROWS: Final = 24
"""The rows that are activated at once, so that the intermediate arrays stay in the CPU's cache."""


class UnsupportedModelError(Exception):
    """The architecture, the settings or the weights of an encoder need Transformers."""


def apply_gelu(x: Tensor) -> Tensor:
    """Replace x by x * Phi(x). The approximation is exact in float32, and faster than erf."""
    for start in range(0, len(x), GELU_BLOCK_ROWS):
        block = x[start : start + GELU_BLOCK_ROWS]
        magnitude = np.abs(block)
        t = magnitude + 1 / 0.2316419
        np.divide(1 / 0.2316419, t, out=t)
        tail = t * GELU_COEFFICIENTS[0]
        for coefficient in GELU_COEFFICIENTS[1:]:
            tail += coefficient
            tail *= t
        np.square(block, out=t)
        t *= -0.5
        tail *= np.exp(t, out=t)
        tail *= magnitude
        block += magnitude
        block *= 0.5
        block -= tail
    return x


def standardize(x: Tensor, epsilon: float) -> Tensor:
    """Return the rows of x with mean 0 and variance 1."""
    centred: Tensor = x - x.mean(axis=-1, keepdims=True)
    variance = np.vecdot(centred, centred)[..., None] / x.shape[-1]
    centred *= 1 / np.sqrt(variance + epsilon)
    return centred


def attend(query: Tensor, key: Tensor, value: Tensor, n_heads: int) -> Tensor:
    """Return multi-head attention over one sequence. The arrays have one row per token."""
    query = query.reshape(len(query), n_heads, -1).swapaxes(0, 1)
    key = key.reshape(len(key), n_heads, -1).swapaxes(0, 1)
    value = value.reshape(len(value), n_heads, -1).swapaxes(0, 1)
    # The keys are on the middle axis, because NumPy reduces slowly along the last one.
    scores = key @ (query * query.shape[-1] ** -0.5).swapaxes(1, 2)
    scores -= scores.max(axis=1, keepdims=True)
    np.exp(scores, out=scores)
    mixed: Tensor = scores.swapaxes(1, 2) @ value
    mixed /= scores.sum(axis=1)[:, :, None]
    return mixed.swapaxes(0, 1).reshape(query.shape[1], -1)


def build_bicubic_matrix(n_from: int, n_to: int) -> Tensor:
    """Return the matrix of PyTorch's bicubic interpolation along one axis."""
    a = -0.75
    matrix = np.zeros((n_to, n_from), np.float32)
    for row in range(n_to):
        position = (row + 0.5) * n_from / n_to - 0.5
        first = int(np.floor(position)) - 1
        for column in range(first, first + 4):
            distance = abs(position - column)
            if distance <= 1:
                weight = ((a + 2) * distance - a - 3) * distance**2 + 1
            else:
                weight = a * (((distance - 5) * distance + 8) * distance - 4)
            matrix[row, min(max(column, 0), n_from - 1)] += weight
    return matrix


def _read_settings(path: Path, required: Mapping[str, object]) -> Any:
    """Read a JSON file. An absent setting has the `required` value, which is its default."""
    settings = json.loads(path.read_bytes())
    for name, value in required.items():
        if settings.get(name, value) != value:
            raise UnsupportedModelError(name)
    return settings


class Transformer(ABC):
    """The weights of a model, which are read when they are first used, and its common layers."""

    required_config: ClassVar[Mapping[str, object]]

    def __init__(self, folder: Path) -> None:
        self._config = _read_settings(folder / "config.json", self.required_config)
        self._path = folder / WEIGHTS_FILE
        self._weights: dict[str, Tensor] = {}
        with safe_open(self._path, "numpy") as file:
            self._names = frozenset(file.keys())

    def compute_features(self, batch: list[Any]) -> Tensor:
        """Return the features of decoded inputs, with shape (n_inputs, n_features)."""
        if len(batch) == 1:
            return self._forward(batch)
        # BLAS would spread only the matrix products over the cores, so each core gets some inputs.
        n_cores = max((library["num_threads"] for library in self._blas.info()), default=1)
        size = -(-len(batch) // min(n_cores, MAX_THREADS))
        parts = [batch[start : start + size] for start in range(0, len(batch), size)]
        if len(parts) == 1:
            return self._forward(batch)
        with self._blas.limit(limits=1), ThreadPoolExecutor(len(parts)) as pool:
            return np.vstack(list(pool.map(self._forward, parts)))

    @cached_property
    def _blas(self) -> Any:
        return ThreadpoolController().select(user_api="blas")

    @abstractmethod
    def _forward(self, batch: list[Any]) -> Tensor: ...

    def _load(self, name: str) -> Tensor:
        if name not in self._weights:
            # The pages of an open file count as memory in use, in addition to their copies.
            with safe_open(self._path, "numpy") as file:
                if name not in self._names or file.get_slice(name).get_dtype()[0] != "F":
                    raise UnsupportedModelError(name)
                self._weights[name] = file.get_tensor(name).astype(np.float32, copy=False)
        return self._weights[name]

    def _project(self, x: Tensor, layer: str, *, has_bias: bool = True) -> Tensor:
        weight = self._load(f"{layer}.weight")
        result: Tensor = x @ weight.reshape(len(weight), -1).T
        if has_bias:
            result += self._load(f"{layer}.bias")
        return result

    def _normalize(self, x: Tensor, layer: str, epsilon: float) -> Tensor:
        result = standardize(x, epsilon)
        result *= self._load(f"{layer}.weight")
        result += self._load(f"{layer}.bias")
        return result


class Dinov2(Transformer):
    """Encodes pictures as the class token. `size` is the width and height that the model sees."""

    required_config: ClassVar = {"model_type": "dinov2", "hidden_act": "gelu"}

    size = (224, 224)
    _shorter_side = 256

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        required = {
            "image_processor_type": "BitImageProcessor",
            "size": {"shortest_edge": self._shorter_side},
            "crop_size": {"width": self.size[0], "height": self.size[1]},
            "resample": Image.Resampling.BICUBIC,
            "rescale_factor": 1 / 255,
            **dict.fromkeys(("do_resize", "do_center_crop", "do_rescale", "do_normalize"), True),
        }
        preprocessor = _read_settings(folder / "preprocessor_config.json", required)
        if "size" not in preprocessor:  # This one has another default.
            raise UnsupportedModelError("size")
        self._mean = np.array(preprocessor["image_mean"], np.float32)
        self._deviation = np.array(preprocessor["image_std"], np.float32)
        self._n_patches = self.size[0] // self._config["patch_size"]
        self._positions = self._interpolate_positions()

    def create_probe(self) -> Image.Image:
        """Return a single patch, which uses all weights in a fraction of a picture's time."""
        return Image.new("RGB", (self._config["patch_size"], self._config["patch_size"]))

    def crop_centre(self, image: Image.Image) -> Image.Image:
        """Return the part of a picture that the publisher's preprocessor keeps."""
        width = int(self._shorter_side * image.width / min(image.size))
        height = int(self._shorter_side * image.height / min(image.size))
        left = (width - self.size[0]) // 2
        top = (height - self.size[1]) // 2
        resized = image.resize((width, height), Image.Resampling.BICUBIC)
        return resized.crop((left, top, left + self.size[0], top + self.size[1]))

    def _interpolate_positions(self) -> Tensor:
        stored = self._load("embeddings.position_embeddings")[0]
        n_stored = round((len(stored) - 1) ** 0.5)
        resize = build_bicubic_matrix(n_stored, self._n_patches)
        rows = resize @ stored[1:].reshape(n_stored, -1)
        grid = resize @ rows.reshape(self._n_patches, n_stored, -1)
        return np.vstack([stored[:1], grid.reshape(self._n_patches**2, -1)])

    def _embed(self, image: Image.Image) -> Tensor:
        pixels = np.asarray(image, np.float32)
        pixels /= 255
        pixels -= self._mean
        pixels /= self._deviation
        side = self._config["patch_size"]
        grid = pixels.reshape(image.height // side, side, image.width // side, side, 3)
        patches = grid.transpose(0, 2, 4, 1, 3).reshape(-1, 3 * side**2)
        tokens = self._project(patches, "embeddings.patch_embeddings.projection")
        tokens = np.vstack([self._load("embeddings.cls_token")[0], tokens])
        return tokens + self._positions[: len(tokens)]

    def _forward(self, batch: list[Image.Image]) -> Tensor:
        return np.vstack([self._encode_picture(image) for image in batch])

    def _encode_picture(self, image: Image.Image) -> Tensor:
        epsilon = self._config["layer_norm_eps"]
        n_layers = self._config["num_hidden_layers"]
        x = self._embed(image)
        for index in range(n_layers):
            layer = f"encoder.layer.{index}"
            normalized = self._normalize(x, f"{layer}.norm1", epsilon)
            if index == n_layers - 1:
                x = x[:1]  # Only the class token of the last layer is used.
            query = self._project(normalized[: len(x)], f"{layer}.attention.attention.query")
            key = self._project(normalized, f"{layer}.attention.attention.key")
            value = self._project(normalized, f"{layer}.attention.attention.value")
            mixed = attend(query, key, value, self._config["num_attention_heads"])
            update = self._project(mixed, f"{layer}.attention.output.dense")
            x += update * self._load(f"{layer}.layer_scale1.lambda1")
            normalized = self._normalize(x, f"{layer}.norm2", epsilon)
            hidden = apply_gelu(self._project(normalized, f"{layer}.mlp.fc1"))
            update = self._project(hidden, f"{layer}.mlp.fc2")
            x += update * self._load(f"{layer}.layer_scale2.lambda1")
        return self._normalize(x, "layernorm", epsilon)


class Bert(Transformer):
    """Encodes lists of tokens as the sum of their last hidden states."""

    required_config: ClassVar = {
        "model_type": "bert",
        "hidden_act": "gelu",
        "position_embedding_type": "absolute",
        "is_decoder": False,
    }

    def _forward(self, batch: list[Sequence[int]]) -> Tensor:
        # The tokens of all texts pass the linear layers together, and so need no padding.
        lengths = [len(tokens) for tokens in batch]
        ends = np.cumsum(lengths)
        texts = [slice(end - length, end) for end, length in zip(ends, lengths, strict=True)]
        positions = np.concatenate([np.arange(length) for length in lengths])
        epsilon = self._config["layer_norm_eps"]
        n_heads = self._config["num_attention_heads"]
        x = self._load("embeddings.word_embeddings.weight")[np.concatenate(batch)]
        x += self._load("embeddings.token_type_embeddings.weight")[0]
        x += self._load("embeddings.position_embeddings.weight")[positions]
        x = self._normalize(x, "embeddings.LayerNorm", epsilon)
        for index in range(self._config["num_hidden_layers"]):
            layer = f"encoder.layer.{index}"
            query = self._project(x, f"{layer}.attention.self.query")
            key = self._project(x, f"{layer}.attention.self.key")
            value = self._project(x, f"{layer}.attention.self.value")
            mixed = [attend(query[text], key[text], value[text], n_heads) for text in texts]
            x += self._project(np.vstack(mixed), f"{layer}.attention.output.dense")
            x = self._normalize(x, f"{layer}.attention.output.LayerNorm", epsilon)
            hidden = apply_gelu(self._project(x, f"{layer}.intermediate.dense"))
            x += self._project(hidden, f"{layer}.output.dense")
            x = self._normalize(x, f"{layer}.output.LayerNorm", epsilon)
        return np.vstack([x[text].sum(axis=0) for text in texts])


class Whisper(Transformer):
    """Encodes excerpts of sound as the mean of the hidden states over time and over the layers."""

    required_config: ClassVar = {"model_type": "whisper", "activation_function": "gelu"}

    rate = 16_000
    _window = 400
    _hop = 160
    _epsilon = 1e-5

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        required = {"sampling_rate": self.rate, "n_fft": self._window, "hop_length": self._hop}
        preprocessor = _read_settings(folder / "preprocessor_config.json", required | {"dither": 0})
        if "mel_filters" not in preprocessor:
            raise UnsupportedModelError("mel_filters")
        self._filters = np.array(preprocessor["mel_filters"], np.float32)

    def _compute_spectrogram(self, samples: Tensor) -> Tensor:
        from scipy.fft import rfft  # It is several times faster than that of NumPy.

        padded = np.pad(samples, self._window // 2, "reflect")
        frames = sliding_window_view(padded, self._window)[:: self._hop][:-1]
        taper = np.hanning(self._window + 1)[:-1].astype(np.float32)
        power = np.abs(rfft(frames * taper)) ** 2
        levels = np.log10(np.maximum(power @ self._filters.T, 1e-10))
        spectrogram: Tensor = (np.maximum(levels, levels.max() - 8) + 4) / 4
        return spectrogram

    def _convolve(self, x: Tensor, layer: str, stride: int) -> Tensor:
        windows = sliding_window_view(np.pad(x, ((1, 1), (0, 0))), 3, axis=0)[::stride]
        return apply_gelu(self._project(windows.reshape(len(windows), -1), layer))

    def _forward(self, batch: list[Tensor]) -> Tensor:
        return np.vstack([self._encode_excerpt(samples) for samples in batch])

    def _encode_excerpt(self, samples: Tensor) -> Tensor:
        x = self._convolve(self._compute_spectrogram(samples), "model.encoder.conv1", 1)
        x = self._convolve(x, "model.encoder.conv2", 2)
        x += self._load("model.encoder.embed_positions.weight")[: len(x)]
        means = []
        for index in range(self._config["encoder_layers"]):
            layer = f"model.encoder.layers.{index}"
            normalized = self._normalize(x, f"{layer}.self_attn_layer_norm", self._epsilon)
            query = self._project(normalized, f"{layer}.self_attn.q_proj")
            key = self._project(normalized, f"{layer}.self_attn.k_proj", has_bias=False)
            value = self._project(normalized, f"{layer}.self_attn.v_proj")
            mixed = attend(query, key, value, self._config["encoder_attention_heads"])
            x += self._project(mixed, f"{layer}.self_attn.out_proj")
            normalized = self._normalize(x, f"{layer}.final_layer_norm", self._epsilon)
            hidden = apply_gelu(self._project(normalized, f"{layer}.fc1"))
            x += self._project(hidden, f"{layer}.fc2")
            means.append(standardize(x, self._epsilon).mean(axis=0))
        features: Tensor = np.mean(means, axis=0)
        return features

"""The encoders that `numpy_networks.py` does not cover, run by Transformers.

Importing this module takes seconds and several hundred megabytes, and needs the extra `media`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import numpy as np
import torch
import transformers
from PIL import Image

from .numpy_networks import Tensor

UNUSED_WEIGHTS: Final = ("pooler.", "masked_spec_embed", "mask_token")
"""Parts of a model that a checkpoint may lack, because the vectors then do not depend on them."""


class TorchNetwork(ABC):
    """A model from `AutoModel`, or the encoder of one that also has a decoder."""

    def __init__(self, folder: Path) -> None:
        transformers.logging.set_verbosity_error()
        transformers.logging.disable_progress_bar()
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

    def compute_features(self, batch: list[Any]) -> Tensor:
        """Return the features of decoded inputs, with shape (n_inputs, n_features)."""
        with torch.inference_mode():
            features: Tensor = self._forward(batch).numpy()
        return features

    @abstractmethod
    def _forward(self, batch: list[Any]) -> torch.Tensor: ...


class ImageNetwork(TorchNetwork):
    """Encodes a picture as the model's pooled output, or else as its class token.

    `size` is the width and height that the model sees.
    """

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        # The default backend depends on the installed packages, and each resizes differently.
        self._processor = transformers.AutoImageProcessor.from_pretrained(
            folder, local_files_only=True, trust_remote_code=False, backend="pil"
        )
        self._model = getattr(self._model, "vision_model", self._model)
        self.size: tuple[int, int] = self.crop_centre(Image.new("RGB", (224, 224))).size

    def create_probe(self) -> Image.Image:
        """Return a picture with which to test the model."""
        return Image.new("RGB", self.size)

    def crop_centre(self, image: Image.Image) -> Image.Image:
        """Return the part of a picture that the publisher's preprocessor keeps."""
        output = self._processor(images=[image], do_rescale=False, do_normalize=False)
        pixels = np.asarray(output["pixel_values"][0])
        return Image.fromarray(pixels.transpose(1, 2, 0).astype(np.uint8))

    def _forward(self, batch: list[Image.Image]) -> torch.Tensor:
        inputs = self._processor(
            images=batch, do_resize=False, do_center_crop=False, return_tensors="pt"
        )
        output = self._model(pixel_values=inputs["pixel_values"])
        pooled = getattr(output, "pooler_output", None)
        if pooled is not None and self._has_pooler:
            return pooled.flatten(1)
        return output.last_hidden_state[:, 0]


class SoundNetwork(TorchNetwork):
    """Encodes excerpts of sound as the mean of the hidden states over time and over the layers."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self._extractor = transformers.AutoFeatureExtractor.from_pretrained(
            folder, local_files_only=True, trust_remote_code=False
        )
        self.rate: int = self._extractor.sampling_rate

    def _forward(self, batch: list[Tensor]) -> torch.Tensor:
        # oneDNN caches a convolution for each length of input, which took 0.6 MiB per clip.
        was_enabled = torch.backends.mkldnn.enabled
        torch.backends.mkldnn.enabled = False
        try:
            features = [self._pool_layers(self._compute_states(excerpt)) for excerpt in batch]
        finally:
            torch.backends.mkldnn.enabled = was_enabled
        return torch.cat(features)

    def _pool_layers(self, states: Sequence[torch.Tensor]) -> torch.Tensor:
        layers = torch.stack(list(states))
        normalized = torch.nn.functional.layer_norm(layers, layers.shape[-1:])
        return normalized.mean(dim=(0, 2))

    def _compute_states(self, excerpt: Tensor) -> Sequence[torch.Tensor]:
        """Return the output of each layer, with shape (1, n_frames, n_features)."""
        model = self._model
        if model.config.model_type != "whisper":
            inputs = self._extractor(excerpt, sampling_rate=self.rate, return_tensors="pt")
            return list(model(**inputs, output_hidden_states=True).hidden_states)
        # Whisper's own forward pass insists on 30 s, which for most clips is mainly padding.
        inputs = self._extractor(
            excerpt, sampling_rate=self.rate, padding="longest", return_tensors="pt"
        )
        hidden = torch.nn.functional.gelu(model.conv1(inputs["input_features"]))
        hidden = torch.nn.functional.gelu(model.conv2(hidden)).transpose(1, 2)
        hidden = hidden + model.embed_positions.weight[: hidden.shape[1]]
        states = []
        for layer in model.layers:
            hidden = layer(hidden, None)
            states.append(hidden)
        return states


class TextNetwork(TorchNetwork):
    """Encodes lists of tokens as the sum of their last hidden states."""

    def _forward(self, batch: list[Sequence[int]]) -> torch.Tensor:
        rows = [torch.tensor(tokens) for tokens in batch]
        tokens = torch.nn.utils.rnn.pad_sequence(rows, batch_first=True)
        ones = [torch.ones_like(row) for row in rows]
        mask = torch.nn.utils.rnn.pad_sequence(ones, batch_first=True)
        states = self._model(input_ids=tokens, attention_mask=mask).last_hidden_state
        return (states * mask[:, :, None]).sum(dim=1)

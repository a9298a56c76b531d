"""Encoders with few random weights. One tells colours apart, and the other some words."""

import json

import numpy as np
from PIL import Image
from safetensors.numpy import save_file

WIDTH = 40  # A task with at most 32 values per vector cannot mark inputs as unfamiliar.
PATCH_SIDE = 56

CONFIG = {
    "model_type": "dinov2",
    "patch_size": PATCH_SIDE,
    "num_hidden_layers": 1,
    "num_attention_heads": 1,
    "layer_norm_eps": 1e-6,
}
PREPROCESSOR = {"size": {"shortest_edge": 256}, "image_mean": [0.5] * 3, "image_std": [0.25] * 3}

COLOURS = {
    "red": (210, 40, 40),
    "green": (40, 210, 40),
    "blue": (40, 40, 210),
    "white": (210, 210, 210),
    "yellow": (210, 210, 40),
}

grain = np.random.default_rng(0)


def paint(folder, colour, count):
    """Write grainy pictures of one colour, and return their paths."""
    folder.mkdir(parents=True)
    paths = [folder / f"{number}.png" for number in range(count)]
    for path in paths:
        pixels = grain.normal(COLOURS[colour], 30, (16, 16, 3))
        Image.fromarray(pixels.clip(0, 255).astype(np.uint8)).save(path)
    return paths


def write_tiny_encoder(folder):
    rng = np.random.default_rng(0)
    layer = "encoder.layer.0"
    weights = {
        "embeddings.cls_token": np.zeros((1, 1, WIDTH)),
        "embeddings.position_embeddings": np.zeros((1, 17, WIDTH)),
        f"{layer}.layer_scale1.lambda1": np.ones(WIDTH),
        f"{layer}.layer_scale2.lambda1": np.ones(WIDTH),
    }
    n_inputs = {"embeddings.patch_embeddings.projection": 3 * PATCH_SIDE**2}
    for name in ("attention.query", "attention.key", "attention.value", "output.dense"):
        n_inputs[f"{layer}.attention.{name}"] = WIDTH
    for name in ("fc1", "fc2"):
        n_inputs[f"{layer}.mlp.{name}"] = WIDTH
    for name, count in n_inputs.items():
        weights[f"{name}.weight"] = rng.normal(0, count**-0.5, (WIDTH, count))
        weights[f"{name}.bias"] = np.zeros(WIDTH)
    for name in (f"{layer}.norm1", f"{layer}.norm2", "layernorm"):
        weights[f"{name}.weight"] = np.ones(WIDTH)
        weights[f"{name}.bias"] = np.zeros(WIDTH)
    folder.mkdir()
    tensors = {name: array.astype(np.float32) for name, array in weights.items()}
    save_file(tensors, folder / "model.safetensors")
    (folder / "config.json").write_text(json.dumps(CONFIG))
    (folder / "preprocessor_config.json").write_text(json.dumps(PREPROCESSOR))


def write_tiny_text_encoder(folder, words):
    """Write a BERT without layers, whose vector is the sum of the words' random embeddings."""
    vocabulary = {word: index for index, word in enumerate(["[UNK]", "probe", *words])}
    weights = {
        "word_embeddings.weight": np.random.default_rng(0).normal(size=(len(vocabulary), WIDTH)),
        "token_type_embeddings.weight": np.zeros((1, WIDTH)),
        "position_embeddings.weight": np.zeros((256, WIDTH)),
        "LayerNorm.weight": np.ones(WIDTH),
        "LayerNorm.bias": np.zeros(WIDTH),
    }
    config = CONFIG | {"model_type": "bert", "num_hidden_layers": 0, "hidden_act": "gelu"}
    tokenizer = {
        "version": "1.0",
        "added_tokens": [],
        "pre_tokenizer": {"type": "Whitespace"},
        "model": {"type": "WordLevel", "vocab": vocabulary, "unk_token": "[UNK]"},
    }
    folder.mkdir()
    tensors = {f"embeddings.{name}": array.astype(np.float32) for name, array in weights.items()}
    save_file(tensors, folder / "model.safetensors")
    (folder / "config.json").write_text(json.dumps(config))
    (folder / "tokenizer.json").write_text(json.dumps(tokenizer))

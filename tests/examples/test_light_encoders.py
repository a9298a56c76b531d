"""The encoders in NumPy, compared with Transformers."""

import json
import subprocess
import sys

import numpy as np
import pytest
import torch
import transformers
from PIL import Image
from threadpoolctl import threadpool_limits

from peer.learning.embeddings import VECTOR_UNITS, Embedding
from peer.learning.errors import DataError
from peer.media import encoder_files
from peer.media.decoding import decode_image
from peer.media.encoders import ENCODERS, load_encoder
from tests.examples.test_media import create_examples, fetch_encoder, save_image, save_sound

RELEASED_DIGESTS = {
    "image": "ded1c37c5a4c1cca",
    "sound": "cca183cc73069bd2",
    "text": "26adb26b3590532f",
}
"""The digests in the tasks that 0.7.0 created with the default encoders."""


def encode(encoder, contents):
    results = sorted(encoder.encode(contents), key=lambda result: result.index)
    return np.array([result.vector for result in results], int)


def draw_noise(width, height):
    pixels = np.random.default_rng(0).integers(0, 255, (9, 9, 3), dtype=np.uint8)
    return save_image(Image.fromarray(pixels).resize((width, height)), "PNG")


@pytest.mark.parametrize("medium", ["image", "sound", "text"])
def test_light_encoder_equals_transformers(medium):
    contents = create_examples(medium)[-4:]
    if medium == "sound":
        contents.append(save_sound(np.random.default_rng(0).normal(0, 0.1, (99_000, 2)), 8000))
    folder = fetch_encoder(medium)
    version = encoder_files.PREPROCESSING_VERSIONS[medium]
    light = encode(ENCODERS[medium](folder, version, uses_torch=False), contents)
    heavy = encode(ENCODERS[medium](folder, version, uses_torch=True), contents)
    assert np.abs(light - heavy).max() <= 1
    assert np.mean(light == heavy) > 0.98


@pytest.mark.parametrize("medium", ["image", "sound", "text"])
def test_vectors_do_not_depend_on_the_number_of_cores(medium):
    encoder = ENCODERS[medium](fetch_encoder(medium), 1, uses_torch=False)
    contents = create_examples(medium)[:3]
    with threadpool_limits(1):
        alone = encode(encoder, contents)
    with threadpool_limits(2):
        assert np.abs(encode(encoder, contents) - alone).max() <= 1


@pytest.mark.parametrize("uses_torch", [False, True])
def test_first_version_equals_the_publishers_preprocessor(uses_torch):
    folder = fetch_encoder("image")
    contents = [draw_noise(641, 360), draw_noise(97, 301)]
    processor = transformers.AutoImageProcessor.from_pretrained(folder, backend="pil")
    inputs = processor(images=[decode_image(each) for each in contents], return_tensors="pt")
    with torch.inference_mode():
        features = transformers.AutoModel.from_pretrained(folder)(**inputs).pooler_output
    expected = torch.nn.functional.normalize(features).numpy() * VECTOR_UNITS
    vectors = encode(ENCODERS["image"](folder, 1, uses_torch=uses_torch), contents)
    assert np.abs(vectors - expected).max() < 0.6


@pytest.mark.parametrize("medium", ["image", "sound", "text"])
def test_released_task_keeps_its_preprocessing(medium):
    embedding = Embedding(medium, "default", RELEASED_DIGESTS[medium])
    assert encoder_files.check_digest(fetch_encoder(medium), embedding) == 1


def test_default_encoders_do_not_import_torch():
    for medium in RELEASED_DIGESTS:
        fetch_encoder(medium)
    program = f"""
import sys
from peer.learning.embeddings import Embedding
from peer.media.encoder_files import find_encoder
from peer.media.encoders import load_encoder
for medium, digest in {RELEASED_DIGESTS}.items():
    embedding = Embedding(medium, "default", digest)
    load_encoder(find_encoder(embedding), embedding)
assert not {{"torch", "transformers"}} & set(sys.modules)
"""
    subprocess.run([sys.executable, "-c", program], check=True)


def test_other_architecture_runs_in_transformers_or_names_the_extra(tmp_path, monkeypatch):
    config = transformers.ResNetConfig(embedding_size=8, hidden_sizes=[8], depths=[1])
    transformers.ResNetModel(config).save_pretrained(tmp_path)
    settings = {"image_processor_type": "ConvNextImageProcessor", "size": {"shortest_edge": 64}}
    (tmp_path / "preprocessor_config.json").write_text(json.dumps(settings))
    embedding = Embedding("image", "./resnet", encoder_files.compute_digest(tmp_path, "image"))
    marked = Image.new("RGB", (640, 360))
    plain = save_image(marked, "PNG")
    marked.paste("white", (0, 0, 100, 360))
    vectors = encode(load_encoder(tmp_path, embedding), [plain, save_image(marked, "PNG")])
    assert (vectors[0] != vectors[1]).any()

    monkeypatch.setattr(encoder_files, "find_spec", lambda module: None)
    with pytest.raises(DataError, match="extra `media`"):
        load_encoder(tmp_path, embedding)

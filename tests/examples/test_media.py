"""Pictures, sounds and text with the default encoders, in the formats that people have."""

import csv
import http.client
import io
import runpy
import shlex
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

import numpy as np
import pytest
import soundfile
from PIL import Image, ImageDraw

import chinwag
from chinwag.custom_models.local_test_network import start_local_peers
from peer.learning.embeddings import VECTOR_UNITS, Embedding
from peer.learning.encoded_dataset import Rows
from peer.local_api.api_client import API, Control
from peer.media import decoding, encoder_files
from peer.media.encoders import load_encoder
from peer.media.limits import UnreadableError
from peer.worker.jobs import fit_local_model
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

ROOT = Path(__file__).parents[2]
EXAMPLE = runpy.run_path(str(ROOT / "examples/generate_media.py"))

HEIC = Path(__file__).with_name("halves.heic")
"""The picture of `draw_halves`, stored on its side with a rotation, as a phone does."""

ORIENTATION = 0x0112


def fetch_encoder(medium):
    name = encoder_files.DEFAULT_ENCODERS[medium]
    return encoder_files.find_cached(name, medium) or encoder_files.download_encoder(name, medium)


def draw_halves(width=64):
    """Return a landscape picture that is black on the left and white on the right."""
    image = Image.new("RGB", (width, 3 * width // 4), "white")
    image.paste("black", (0, 0, width // 2, image.height))
    return image


def save_image(image, form, **options):
    file = io.BytesIO()
    image.save(file, form, **options)
    return file.getvalue()


def save_sound(samples, rate, form="WAV"):
    file = io.BytesIO()
    soundfile.write(file, samples, rate, format=form)
    return file.getvalue()


def list_pictures():
    upright = draw_halves()
    exif = Image.Exif()
    exif[ORIENTATION] = 6
    for width in (64, 2000):
        turned = draw_halves(width).rotate(90, expand=True)
        for form in ("JPEG", "PNG", "WEBP", "TIFF"):
            yield pytest.param(save_image(turned, form, exif=exif), id=f"turned {form} {width}")
    transparent = Image.new("RGBA", upright.size, "black")
    transparent.putalpha(upright.convert("L").point(lambda value: 255 - value))
    yield pytest.param(save_image(transparent, "PNG"), id="transparent")
    deep = Image.fromarray(np.asarray(upright.convert("L"), np.uint16) * 250 + 1000)
    yield pytest.param(save_image(deep, "PNG"), id="16 bits")
    for mode, form in (("L", "JPEG"), ("CMYK", "JPEG"), ("P", "GIF"), ("1", "PNG")):
        yield pytest.param(save_image(upright.convert(mode), form), id=mode)
    yield pytest.param(save_image(upright, "PNG", exif=b"Exif\0\0damaged"), id="damaged EXIF")
    yield pytest.param(HEIC, id="HEIC")


@pytest.mark.parametrize("content", list(list_pictures()))
def test_pictures_are_decoded_upright_in_colour(content):
    image = decoding.decode_image(content)
    assert image.mode == "RGB"
    assert image.width > image.height
    difference = np.asarray(image.resize((64, 48)), float) - np.asarray(draw_halves())
    assert np.abs(difference).mean() < 8


def test_huge_picture_is_refused_before_it_is_decoded():
    content = save_image(Image.new("1", (8000, 8000)), "PNG")
    with pytest.raises(UnreadableError, match="megapixels"):
        decoding.decode_image(content[:100])


@pytest.mark.parametrize(
    ("form", "rate", "seconds", "n_excerpts"),
    [("WAV", 8000, 100, 6), ("FLAC", 96_000, 1, 1), ("OGG", 44_100, 2, 1), ("MP3", 22_050, 12, 2)],
)
def test_sounds_keep_their_pitch_at_any_rate_and_length(form, rate, seconds, n_excerpts):
    tone = 0.5 * np.sin(2 * np.pi * 440 * np.arange(rate * seconds) / rate)
    excerpts = decoding.decode_sound(save_sound(np.column_stack([tone, tone]), rate, form), 16_000)
    assert len(excerpts) == n_excerpts
    for excerpt in excerpts:
        peak = np.abs(np.fft.rfft(excerpt)).argmax()
        assert peak * 16_000 / len(excerpt) == pytest.approx(440, abs=2)


def create_examples(medium):
    """Return twelve examples of two alternating classes, and an unusual but valid one."""
    rng = np.random.default_rng(0)
    if medium == "image":
        shapes = [EXAMPLE["draw_shape"](name, rng) for name in 6 * ("star", "circle")]
        return [save_image(image, "PNG") for image in (*shapes, Image.new("L", (1, 5000)))]
    if medium == "sound":
        sounds = [EXAMPLE["synthesize_sound"](name, rng) for name in 6 * ("siren", "clicks")]
        return [save_sound(sound, EXAMPLE["RATE"]) for sound in (*sounds, np.zeros(3))]
    topics = EXAMPLE["TOPICS"]
    texts = [
        text for pair in zip(topics["billing"], topics["delivery"], strict=True) for text in pair
    ]
    texts += ["Refund my payment", "Where is my package?", "The bill is wrong", "No parcel came"]
    return [*texts, ("très long " * 5000).encode("utf-16")]


@pytest.mark.parametrize("medium", ["image", "sound", "text"])
def test_default_encoder_learns_two_classes_from_four_examples_each(medium):
    folder = fetch_encoder(medium)
    embedding = Embedding(medium, "default", encoder_files.compute_digest(folder, medium))
    results = load_encoder(folder, embedding).encode([*create_examples(medium), b"\0damaged"])
    *readable, damaged = sorted(results, key=lambda result: result.index)
    assert damaged.vector is None
    X = np.array([result.vector for result in readable]) / VECTOR_UNITS
    assert np.linalg.norm(X, axis=1) == pytest.approx(1.0, abs=1e-3)

    columns = tuple(Column(name, False) for name in embedding.name_columns(X.shape[1]))
    task = draft_task(columns, Target("class", ("first", "second")), "lda")
    model = fit_local_model(task, Rows(X[:8], np.arange(8) % 2))
    assert model.predict(X[8:12]).tolist() == [0, 1, 0, 1]


@pytest.mark.timeout(1200)
def test_tutorial_teaches_each_device_the_classes_of_the_others(tmp_path, monkeypatch):
    for medium in encoder_files.DEFAULT_ENCODERS:
        fetch_encoder(medium)
    monkeypatch.setattr(sys, "argv", ["generate_media.py", str(tmp_path / "samples")])
    EXAMPLE["main"]()
    tutorial = (ROOT / "docs/tutorials/photos.md").read_text(encoding="utf-8")
    commands = [line.partition("$") for line in tutorial.splitlines() if "$ " in line]

    with start_local_peers(3) as peers:
        homes = dict(zip(EXAMPLE["SITES"], (peer.home for peer in peers), strict=True))
        for site, _, command in commands:
            _, *arguments = shlex.split(command, comments=True)
            if arguments[0] == "open":
                continue
            if arguments[1] == "accept":
                wait_for_task(homes[site], arguments[2], lambda task: True)
            elif arguments[1] == "classes":
                teach_hearts(homes[site], "hart")
                wait_for_class(homes["south"], "hart")
            program = [sys.executable, "-m", "chinwag", "--home", str(homes[site])]
            asks = arguments[0] in ("task", "approve") and arguments[1] != "wait"
            consent = ["--yes"] if asks else []
            result = subprocess.run(
                [*program, *arguments, *consent], cwd=tmp_path, capture_output=True, text=True
            )
            assert result.returncode == 0, result.stderr
            if arguments[0] == "predict":
                rows = list(csv.DictReader(result.stdout.splitlines()))
                labels = [row.get("topic") or Path(row["file"]).parent.name for row in rows]
                right = [row["prediction"] == y for row, y in zip(rows, labels, strict=True)]
                assert len(rows) == 10
                assert sum(right) >= 8
            elif arguments[0] == "approve":
                wait_for_class(homes["south"], "heart")
                model = chinwag.load_model("shapes", home=homes["south"])
                assert model.predict([draw_heart(seed=5)]).tolist() == ["heart"]

        north = homes["north"]
        star = tmp_path / "samples/new/photos/star/0.jpg"
        shapes = chinwag.load_model("shapes", home=north, use="personalized")
        assert shapes.predict([star, star.read_bytes()]).tolist() == ["star", "star"]
        text = "I forgot my password"
        assert chinwag.load_model("topics", home=north).predict([text]).tolist() == ["login"]
        control = Control.of(north)
        answer = control.post("/predict/topics", {"values": {"message": text}}, timeout_s=300)
        assert answer["now"]["answer"] == "login"
        learned = control.get("/media/shapes", timeout_s=300)["learned_from_others"]
        assert learned == ["cross", "star", "triangle"]


def draw_heart(seed):
    """Return a JPEG file of a heart with a random colour and size."""
    rng = np.random.default_rng(seed)
    angles = np.linspace(0, 2 * np.pi, 80)
    across = 16 * np.sin(angles) ** 3
    down = 5 * np.cos(2 * angles) + 2 * np.cos(3 * angles) - 13 * np.cos(angles)
    outline = (160, 110) + rng.uniform(4, 6) * np.column_stack([across, down])
    image = Image.new("RGB", (320, 240), tuple(rng.integers(150, 230, 3).tolist()))
    colour = tuple(rng.integers(0, 130, 3).tolist())
    ImageDraw.Draw(image).polygon(outline.ravel().tolist(), fill=colour)
    file = io.BytesIO()
    image.save(file, "JPEG")
    return file.getvalue()


def teach_hearts(home, label):
    """Teach and share five pictures, as the tutorial does on the phone."""
    control = Control.of(home)
    path = f"{API}/media/shapes/examples?label={label}&propose=true&name=heart.jpg"
    headers = {"Authorization": f"Bearer {control.token}"}
    for seed in range(5):
        with closing(http.client.HTTPConnection(control.host, control.port)) as connection:
            connection.request("POST", path, draw_heart(seed), headers)
            response = connection.getresponse()
            assert response.status == 200, response.read()
    wait_for_task(home, "shapes", lambda task: task.get("classes", {}).get("can_share"))
    assert chinwag.main(["--home", str(home), "approve", "shapes", "--yes"]) == 0


def wait_for_class(home, label):
    def has_learned(_):
        return label in Control.of(home).get("/media/shapes", timeout_s=300)["learned_from_others"]

    wait_for_task(home, "shapes", has_learned)


def wait_for_task(home, name, condition):
    deadline = time.monotonic() + 240
    while True:
        tasks = Control.of(home).get("/status")["tasks"]
        if any(task["name"] == name and condition(task) for task in tasks):
            return
        assert time.monotonic() < deadline, tasks
        time.sleep(0.5)

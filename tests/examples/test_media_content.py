"""No picture, sound or text loses its content in silence."""

import io
import struct
import zlib

import numpy as np
import pytest
import soundfile
from PIL import Image

from peer.media import decoding
from peer.media.encoders import TextEncoder
from peer.media.groups import Member, assign_groups
from peer.media.limits import UnreadableError
from tests.examples.test_media import HEIC, draw_halves, fetch_encoder, save_image

HALVES = np.asarray(draw_halves(200).convert("L")) / 255
NOISE = np.random.default_rng(0).random(HALVES.shape) / 50


def save_deep_colour(values):
    """Return a PNG file with 16 bits per colour, which Pillow cannot write."""
    rows = np.repeat(values, 3, axis=1).astype(">u2")
    chunks = {
        b"IHDR": struct.pack(">IIBBBBB", *values.shape[::-1], 16, 2, 0, 0, 0),
        b"IDAT": zlib.compress(b"".join(b"\0" + row.tobytes() for row in rows)),
        b"IEND": b"",
    }
    parts = [
        struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))
        for kind, data in chunks.items()
    ]
    return b"\x89PNG\r\n\x1a\n" + b"".join(parts)


def list_deep_pictures():
    signal = HALVES + NOISE
    thermal = (29_190 + 200 * signal).astype(np.uint16)
    flawed = thermal.copy()
    flawed[:, 3] = 0
    flawed[5, 5] = 50_000
    gaps = (20 + signal).astype(np.float32)
    gaps[0] = np.nan
    gaps[1] = -9999
    arrays = {
        "12 bits": (4000 * signal).astype(np.uint16),
        "thermal": thermal,
        "big-endian": thermal.astype(">u2"),
        "dead and hot pixels": flawed,
        "negative": (100 * signal - 200).astype(np.int32),
        "float": (signal / 1000).astype(np.float32),
        "missing values": gaps,
    }
    for name, values in arrays.items():
        yield pytest.param(save_image(Image.fromarray(values), "TIFF"), id=name)
    yield pytest.param(save_deep_colour(thermal), id="colour")


@pytest.mark.parametrize("content", list(list_deep_pictures()))
def test_deep_picture_is_scaled_by_its_range(content):
    grey = np.asarray(decoding.decode_image(content).convert("L")) / 255
    assert np.abs(grey - HALVES).mean() < 0.03


def test_first_version_reports_the_levels_that_it_loses():
    assert decoding.read_picture(save_deep_colour(4000 * HALVES), 1).loss
    assert not decoding.read_picture(save_deep_colour(60_000 * HALVES), 1).loss


def draw_scene(seed):
    pixels = np.random.default_rng(seed).integers(0, 255, (9, 12, 3), dtype=np.uint8)
    return Image.fromarray(pixels).resize((1280, 960), Image.Resampling.BICUBIC)


@pytest.mark.parametrize("n_missing", [1, 2, 300])
def test_jpeg_without_its_last_bytes_is_read(n_missing):
    content = save_image(draw_scene(0), "JPEG")
    cut = np.asarray(decoding.decode_image(content[:-n_missing]))
    assert (cut[:900] == np.asarray(decoding.decode_image(content))[:900]).all()


def test_half_of_a_jpeg_is_refused():
    content = save_image(draw_scene(0), "JPEG")
    with pytest.raises(UnreadableError, match="cut off"):
        decoding.decode_image(content[: len(content) // 2])


def test_heic_without_its_extra_names_the_library(monkeypatch):
    monkeypatch.setattr(decoding, "HEIF_MODULE", None)
    with pytest.raises(UnreadableError, match="pillow-heif"):
        decoding.decode_image(HEIC)


def test_small_and_coarse_copies_join_their_original():
    contents = [save_image(draw_scene(seed), "PNG", compress_level=0) for seed in (0, 1)]
    contents.append(save_image(draw_scene(0).resize((100, 75)), "JPEG", quality=40))
    vectors = 10_000 * np.eye(3, dtype=np.int16)
    members = [
        Member(
            bytes([index]), "fox", vectors[index], decoding.read_picture(each, 2).fingerprint, None
        )
        for index, each in enumerate(contents)
    ]
    assign_groups(members)
    assert [member.group for member in members] == [b"\0", b"\1", b"\0"]


def save_wave(samples, rate):
    file = io.BytesIO()
    soundfile.write(file, samples, rate, format="WAV")
    return file.getvalue()


def play_tone(frequency_hz, rate):
    return 0.3 * np.sin(2 * np.pi * frequency_hz * np.arange(2 * rate) / rate)


def find_pitch(samples):
    return np.abs(np.fft.rfft(samples)).argmax() * 16_000 / len(samples)


def test_stereo_in_opposite_phase_is_heard_or_reported():
    tone = play_tone(440, 16_000)
    content = save_wave(np.column_stack([tone, -0.9 * tone]), 16_000)
    [excerpt] = decoding.decode_sound(content, 16_000)
    assert np.abs(excerpt - 0.95 * tone).max() < 1e-3
    assert decoding.read_sound(content, 16_000, 1).loss


@pytest.mark.parametrize(
    ("frequency_hz", "rate"), [(12_000, 44_100), (45_000, 192_000), (45_000, 384_000)]
)
def test_ultrasound_is_slowed_down_or_reported(frequency_hz, rate):
    content = save_wave(0.3 * play_tone(frequency_hz, rate) + play_tone(150, rate), rate)
    audible, slowed = decoding.decode_sound(content, 16_000)
    assert find_pitch(audible) == pytest.approx(150, abs=1)
    assert find_pitch(slowed) == pytest.approx(frequency_hz / 16, abs=1)
    assert decoding.read_sound(content, 16_000, 1).loss


def test_noise_is_no_ultrasound():
    noise = np.random.default_rng(0).normal(0, 0.1, (192_000, 2))
    assert len(decoding.decode_sound(save_wave(noise, 192_000), 16_000)) == 1


def test_text_in_an_unknown_script_is_reported():
    encoder = TextEncoder(fetch_encoder("text"), 1, uses_torch=False)
    texts = [
        "ขอสอบถามเรื่องใบแจ้งหนี้",
        "order 12 มีปัญหาเรื่องการจัดส่งครับ",
        "Thanks 👍",
        "Où est mon colis ?",
    ]
    results = sorted(encoder.encode(texts), key=lambda result: result.index)
    assert [bool(result.problem) for result in results] == [True, True, False, False]

"""Decoding of pictures, sounds and text files into the form that encoders take.

These functions are part of the preprocessing. A change to their results needs a new version in
`encoder_files.PREPROCESSING_VERSIONS`. All of them raise UnreadableError.
"""

from __future__ import annotations

import io
import math
import struct
import warnings
from collections.abc import Iterator
from dataclasses import dataclass
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import BinaryIO, Final

import numpy as np
import soundfile
from numpy.typing import NDArray
from PIL import ExifTags, Image

from ..tabular.io.text_encodings import guess_encoding, sample_cells
from ..text.install_advice import format_install_command
from .deep_pictures import MIN_LEVELS, read_deep_values, scale_to_bytes
from .encoder_files import PREPROCESSING_VERSIONS
from .examples import Content
from .groups import SKETCH_SIDE, Fingerprint, parse_time
from .limits import (
    MAX_JPEG_PIXELS,
    MAX_PIXELS,
    MAX_WEBP_PIXELS,
    UnreadableError,
    open_example,
)
from .sound_repair import SLOWDOWN, align_channels, find_ultrasound
from .sound_windows import open_sound

HEIF_MODULE: Final = next(filter(find_spec, ("pillow_heif", "pi_heif")), None)
"""The library of the extra `heic`, or the one that earlier releases installed."""

HEIF_BRANDS: Final = (b"ftyphei", b"ftyphev", b"ftypmif", b"ftypmsf")

IMAGE_FORMATS: Final = ("JPEG", "PNG", "WEBP", "AVIF", "BMP", "GIF", "TIFF")
"""The formats that Pillow may try. Some of its others run external programs."""

PILLOW_ERRORS: Final = (
    OSError, ValueError, SyntaxError, EOFError, RuntimeError, LookupError, TypeError, struct.error,
)  # fmt: skip
"""The exceptions that Pillow's parsers raise for damaged data."""

UPRIGHT: Final = {
    2: Image.Transpose.FLIP_LEFT_RIGHT,
    3: Image.Transpose.ROTATE_180,
    4: Image.Transpose.FLIP_TOP_BOTTOM,
    5: Image.Transpose.TRANSPOSE,
    6: Image.Transpose.ROTATE_270,
    7: Image.Transpose.TRANSVERSE,
    8: Image.Transpose.ROTATE_90,
}
"""The operation that undoes each EXIF orientation."""

REDUCED_SIDE: Final = 512
"""A large picture is reduced until its shorter side has at least this many pixels. That is twice
what most encoders take.
"""

MAX_ASPECT_RATIO: Final = 4
"""Version 1 crops a longer picture, because scaling it up could exhaust the memory."""

MAX_MISSING_SHARE: Final = 0.05
"""The share of its rows that a JPEG picture may lack at its end, and still be used."""

JPEG_BLOCK_ROWS: Final = 16

EXCERPT_S: Final = 10
MAX_EXCERPTS: Final = 6
"""A sound of up to a minute is encoded in full. A longer one is sampled at even intervals."""

MIN_EXCERPT_S: Final = 0.1
"""A shorter sound is padded with silence, so that it fills the window of a spectrogram."""

MAX_TEXT_CHARACTERS: Final = 10_000
"""The length at which a text is cut before it is tokenized. Encoders read less than that."""

THUMBNAIL_SIDE: Final = 240

Samples = NDArray[np.float32]


@dataclass(frozen=True, slots=True)
class Decoded[Value]:
    """An input for a network. `loss` says what it lacks of its example, if that is substantial."""

    value: Value
    loss: str = ""
    fingerprint: Fingerprint | None = None


@dataclass(frozen=True, slots=True)
class _Metadata:
    transposition: Image.Transpose | None = None
    taken_at: float | None = None
    camera: str = ""


def decode_image(content: Path | bytes) -> Image.Image:
    """Return a picture upright, in RGB, with its transparent parts on white."""
    return read_picture(content, PREPROCESSING_VERSIONS["image"]).value


def read_picture(content: Path | bytes, version: int) -> Decoded[Image.Image]:
    """Decode a picture as a version of the preprocessing does."""
    with open_example(content, "image") as file, warnings.catch_warnings():
        warnings.simplefilter("ignore")  # Pillow warns of large pictures and of odd metadata.
        try:
            image = _load_image(file)
            metadata = _read_metadata(image)
            deep = read_deep_values(image, lambda: open_image(file))
            if deep is not None and version > 1:
                image = scale_to_bytes(deep)
            image = _normalize_image(image, metadata.transposition)
        except Image.DecompressionBombError:
            raise UnreadableError(f"has more than {MAX_JPEG_PIXELS // 10**6} megapixels") from None
        except Image.UnidentifiedImageError:
            raise UnreadableError("is not a picture in a supported format") from None
        except PILLOW_ERRORS:
            raise UnreadableError("is damaged") from None
    sketch = image.convert("L").resize((SKETCH_SIDE, SKETCH_SIDE), Image.Resampling.BILINEAR)
    fingerprint = Fingerprint(metadata.taken_at, metadata.camera, sketch.tobytes())
    if version > 1:
        return Decoded(image, "", fingerprint)
    loss = ""
    if deep is not None and np.ptp(np.asarray(image)) < MIN_LEVELS:
        loss = "loses most of its levels of brightness"
    return Decoded(_crop_long_side(image), loss, fingerprint)


def open_image(file: BinaryIO) -> Image.Image:
    """Read the header of a picture, and check its size. Raises one of PILLOW_ERRORS as well."""
    file.seek(0)
    formats: tuple[str, ...] = IMAGE_FORMATS
    is_heif = file.read(12)[4:].startswith(HEIF_BRANDS)
    if is_heif and HEIF_MODULE is not None:
        import_module(HEIF_MODULE).register_heif_opener(thumbnails=False)
        formats = ("HEIF", *formats)
    try:
        image = Image.open(file, formats=formats)
    except Image.UnidentifiedImageError:
        if is_heif and HEIF_MODULE is None:
            command = format_install_command("pillow-heif")
            raise UnreadableError(f"is in HEIC, which needs the extra `heic` ({command})") from None
        raise
    limit = _get_pixel_limit(image)
    if image.width * image.height > limit:
        raise UnreadableError(f"has more than {limit // 10**6} megapixels")
    if image.format in ("JPEG", "MPO"):
        image.draft(None, (REDUCED_SIDE, REDUCED_SIDE))
    return image


def _load_image(file: BinaryIO) -> Image.Image:
    image = open_image(file)
    try:
        image.load()
    except OSError:
        if image.format not in ("JPEG", "MPO"):
            raise
        return _load_truncated_jpeg(file)
    return image


def _load_truncated_jpeg(file: BinaryIO) -> Image.Image:
    """Decode a picture that lacks its end marker. The decoder fills missing rows with grey."""
    file.seek(0)
    image = open_image(io.BytesIO(file.read() + b"\xff\xd9"))
    image.load()
    n_allowed = max(int(MAX_MISSING_SHARE * image.height), JPEG_BLOCK_ROWS)
    top = max(image.height - n_allowed - 1, 0)
    end = np.asarray(image.crop((0, top, image.width, image.height)))
    if np.ptp(end) <= 1 and abs(end.mean() - 128) <= 1:
        raise UnreadableError("is cut off")
    return image


def _get_pixel_limit(image: Image.Image) -> int:
    if image.format in ("WEBP", "AVIF"):
        return MAX_WEBP_PIXELS
    if image.format in ("JPEG", "MPO") and not image.info.get("progressive"):
        return MAX_JPEG_PIXELS
    return MAX_PIXELS


def _read_metadata(image: Image.Image) -> _Metadata:
    tags = ExifTags.Base
    transposition = None
    try:
        exif = image.getexif()
        transposition = UPRIGHT.get(exif.get(tags.Orientation))
        details = exif.get_ifd(ExifTags.IFD.Exif)
        time = details.get(tags.DateTimeOriginal)
        if time is None and tags.Model in exif:  # Editors put the time of an export here.
            time = exif.get(tags.DateTime)
        camera = ascii((exif.get(tags.Model), details.get(tags.BodySerialNumber)))
    except PILLOW_ERRORS:
        return _Metadata(transposition)  # Damaged metadata leaves the pixels usable.
    return _Metadata(transposition, parse_time(str(time)), camera)


def _normalize_image(image: Image.Image, transposition: Image.Transpose | None) -> Image.Image:
    factor = min(image.size) // REDUCED_SIDE
    if factor > 1:
        image = _reduce_image(image, factor)
    image = _convert_to_rgb(image)
    if transposition is not None:
        image = image.transpose(transposition)
    return image


def _crop_long_side(image: Image.Image) -> Image.Image:
    width = min(image.width, MAX_ASPECT_RATIO * image.height)
    height = min(image.height, MAX_ASPECT_RATIO * image.width)
    left = (image.width - width) // 2
    top = (image.height - height) // 2
    return image.crop((left, top, left + width, top + height))


def _reduce_image(image: Image.Image, factor: int) -> Image.Image:
    """Shrink a picture strip by strip, so that no conversion copies all of it."""
    reduced = Image.new("RGB", (image.width // factor, image.height // factor))
    strip_height = 64 * factor
    for top in range(0, image.height, strip_height):
        strip = image.crop((0, top, image.width, min(top + strip_height, image.height)))
        reduced.paste(_convert_to_rgb(strip).reduce(factor), (0, top // factor))
    return reduced


def _convert_to_rgb(image: Image.Image) -> Image.Image:
    if image.mode.startswith("I"):
        # Version 1 keeps the upper byte. Pillow would clip the values instead.
        grey = Image.fromarray((np.asarray(image).clip(0, 2**16 - 1) >> 8).astype(np.uint8))
        return grey.convert("RGB")
    if not image.has_transparency_data:
        return image.convert("RGB")
    foreground = image.convert("RGBA")
    background = Image.new("RGB", image.size, "white")
    background.paste(foreground, mask=foreground)
    return background


def decode_sound(content: Path | bytes, rate: int) -> list[Samples]:
    """Return excerpts from a sound, in mono at `rate` samples per second."""
    return read_sound(content, rate, PREPROCESSING_VERSIONS["sound"]).value


def read_sound(content: Path | bytes, rate: int, version: int) -> Decoded[list[Samples]]:
    """Decode a sound as a version of the preprocessing does."""
    excerpts = []
    loss = ""
    with open_sound(content) as sound:
        for channels in _read_excerpts(sound):
            converted = convert_excerpt(channels, sound.samplerate, rate, version)
            excerpts += converted.value
            loss = loss or converted.loss
    if not excerpts:
        raise UnreadableError("contains no sound")
    return Decoded(excerpts, loss)


def convert_excerpt(
    channels: Samples, source_rate: int, rate: int, version: int
) -> Decoded[list[Samples]]:
    """Mix and resample an excerpt of shape (n_frames, n_channels).

    A slowed copy of its high frequencies follows it if those dominate.
    """
    channels = np.nan_to_num(channels, copy=False, posinf=1.0, neginf=-1.0)
    aligned = align_channels(channels)
    if aligned is not None and version > 1:
        samples = aligned
    else:
        samples = channels @ np.full(channels.shape[1], 1 / channels.shape[1], np.float32)
    excerpts = [_resample(samples, source_rate, rate)]
    high = find_ultrasound(samples, source_rate, rate / 2)
    if version > 1:
        if high is not None:
            excerpts.append(_resample(high, source_rate, rate, SLOWDOWN))
        return Decoded(excerpts)
    if aligned is not None:
        return Decoded(excerpts, "has channels that cancel each other")
    if high is not None:
        return Decoded(excerpts, f"loses its sound above {rate / 2000:g} kHz")
    return Decoded(excerpts)


def _read_excerpts(sound: soundfile.SoundFile) -> Iterator[Samples]:
    max_length = EXCERPT_S * sound.samplerate
    count = min(math.ceil(sound.frames / max_length), MAX_EXCERPTS)
    for index in range(count):
        length = min(sound.frames // count, max_length)
        if index:
            sound.seek(index * (sound.frames - length) // (count - 1))
        samples = sound.read(length, dtype="float32", always_2d=True)
        if not len(samples):
            break  # The header of an interrupted recording overstates its length.
        yield samples


def _resample(samples: Samples, source_rate: int, rate: int, slowdown: int = 1) -> Samples:
    from scipy.signal import resample_poly

    resampled = resample_poly(samples, slowdown * rate, source_rate)
    padding = max(int(MIN_EXCERPT_S * rate) - len(resampled), 0)
    return np.pad(resampled, (0, padding)).astype(np.float32)


def decode_text(content: Content) -> str:
    """Return the start of a text, or of a text file in the encoding that it seems to have."""
    if isinstance(content, str):
        text = content.encode(errors="replace").decode()
    else:
        with open_example(content, "text") as file:
            start = file.read(4 * MAX_TEXT_CHARACTERS)
        encoding = guess_encoding(sample_cells([start])).codec
        if encoding is None or (b"\0" in start and not encoding.startswith("utf-16")):
            raise UnreadableError("is not a text file")
        text = start.decode(encoding, errors="replace")
    if not text.strip():
        raise UnreadableError("is empty")
    return text.strip()[:MAX_TEXT_CHARACTERS]


def render_thumbnail(path: Path) -> bytes:
    """Return a small JPEG copy of a picture, without its metadata."""
    image = decode_image(path)
    image.thumbnail((THUMBNAIL_SIDE, THUMBNAIL_SIDE))
    output = io.BytesIO()
    image.save(output, "JPEG", quality=85)
    return output.getvalue()


def render_excerpt(path: Path) -> bytes:
    """Return the first excerpt of a sound as a WAV file."""
    rate = 16_000
    output = io.BytesIO()
    soundfile.write(output, decode_sound(path, rate)[0].clip(-1.0, 1.0), rate, format="WAV")
    return output.getvalue()

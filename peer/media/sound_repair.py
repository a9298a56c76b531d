"""Recovery of the sound that mixing to mono and resampling would remove."""

from __future__ import annotations

from typing import Final

import numpy as np
from numpy.typing import NDArray

Samples = NDArray[np.float32]

MIN_MIXED_POWER: Final = 0.25
"""Channels cancel if their sum has less than this share of the power of unrelated channels."""

SLOWDOWN: Final = 16
"""The factor of time expansion, as in a bat detector. It brings 128 kHz down to 8 kHz, and is the
same at every sampling rate, so that different recorders agree.
"""

EXPANDED_S: Final = 0.5
"""The duration of the part that is slowed down. It becomes about as long as an excerpt."""

FRAME_S: Final = 0.005

MIN_PROMINENCE: Final = 100.0
"""The ratio of a peak's power to the median in its band. Noise reaches about 25."""

MAX_AUDIBLE_HZ: Final = 20_000

AUDIBLE_MARGIN: Final = 10.0
"""The factor by which an audible peak must stand out. Rain and crackling fire reach almost that."""

MIN_SHARE_OF_RUMBLE: Final = 0.01
"""Wind and traffic are often louder than a call, so a peak needs only this share of their power."""


def align_channels(channels: Samples) -> Samples | None:
    """Return the mix of channels after inverting those in opposite phase, or None if the plain mix
    keeps their sound. `channels` has shape (n_frames, n_channels).
    """
    products = channels.T @ channels
    if not products.sum() < MIN_MIXED_POWER * products.trace():
        return None
    loudest = products.diagonal().argmax()
    signs = np.where(products[loudest] < 0, -1, 1).astype(np.float32)
    mixed: Samples = channels @ signs / len(signs)
    return mixed


def find_ultrasound(samples: Samples, rate: int, limit_hz: float) -> Samples | None:
    """Return the loudest part of the sound above `limit_hz`, or None unless it stands out.

    The power of ordinary sounds falls toward high frequencies. A peak stands out if it exceeds
    everything in the two octaves below the limit.
    """
    from scipy.fft import rfft  # It is several times faster than that of NumPy.

    length = int(FRAME_S * rate)
    if rate <= 2.1 * limit_hz or len(samples) < length:
        return None
    frames = samples[: len(samples) // length * length].reshape(-1, length)
    power = np.abs(rfft(frames * np.hanning(length).astype(np.float32))) ** 2
    frequencies = np.fft.rfftfreq(length, 1 / rate)
    high = power[:, frequencies > limit_hz]
    middle = power[:, (frequencies > limit_hz / 4) & (frequencies <= limit_hz)]
    peak = high.max()
    is_audible = frequencies[frequencies > limit_hz][high.max(axis=0).argmax()] < MAX_AUDIBLE_HZ
    margin = AUDIBLE_MARGIN if is_audible else 1.0
    if peak <= max(margin * middle.max(), MIN_SHARE_OF_RUMBLE * power[:, 2:].max()):
        return None
    if peak <= MIN_PROMINENCE * np.median(high):
        return None
    n_kept = int(EXPANDED_S * rate)
    centre = int(high.max(axis=1).argmax()) * length
    start = max(min(centre - n_kept // 2, len(samples) - n_kept), 0)
    part = samples[start : start + n_kept]
    spectrum = rfft(part)
    spectrum[np.fft.rfftfreq(len(part), 1 / rate) <= limit_hz] = 0
    return np.fft.irfft(spectrum, len(part)).astype(np.float32)

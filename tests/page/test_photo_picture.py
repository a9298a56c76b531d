"""The photo tutorial with drawn birds, and the screenshot that `make picture` copies."""

from __future__ import annotations

import msgspec
import numpy as np
import pytest
from PIL import Image, ImageDraw

from peer.home.config import Home, load_config, save_config
from peer.media.encoder_files import DEFAULT_ENCODERS, download_encoder, find_cached
from scenarios.testbed.devices import provision_network, until

from .browsers import SHOTS

CAMERAS = {
    "garden": ("blackbird", "blue tit", "robin", "wren"),
    "orchard": ("goldfinch", "jay", "robin", "woodpecker"),
    "pond": ("blackbird", "heron", "kingfisher", "mallard"),
}
BIRDS = sorted({bird for birds in CAMERAS.values() for bird in birds})
N_PER_BIRD = 8


def draw_bird(bird, rng):
    """Draw a bird whose colours and proportions depend on its kind."""
    traits = np.random.default_rng(BIRDS.index(bird))
    sky, body, head = (tuple(colour) for colour in traits.integers(0, 255, (3, 3)).tolist())
    length, height, neck, beak = traits.integers([35, 20, 10, 15], [80, 55, 70, 60]).tolist()
    x, y = rng.integers([95, 130], [115, 150]).tolist()
    image = Image.new("RGB", (256, 256), sky)
    pen = ImageDraw.Draw(image)
    pen.ellipse((x - length, y - height, x + length, y + height), fill=body)
    x += length - 10
    pen.line((x - 10, y, x, y - neck), fill=body, width=14)
    pen.regular_polygon((x + 15, y - neck, beak / 2), 3, 270, fill="orange")
    pen.circle((x, y - neck), 18, fill=head)
    return image.rotate(rng.uniform(-8, 8), fillcolor=sky)


@pytest.mark.timeout(300)
def test_quick_start_shows_the_birds_learned_from_others(devices, windows, tmp_path):
    encoder = DEFAULT_ENCODERS["image"]
    if find_cached(encoder, "image") is None:
        download_encoder(encoder, "image")
    rng = np.random.default_rng(0)
    group = devices(3)
    provision_network(group, period_s=0.2)
    for device, (name, birds) in zip(group, CAMERAS.items(), strict=True):
        home = Home(device.home)
        config = load_config(home)
        peer = msgspec.structs.replace(config.peer, name=name)
        save_config(home, msgspec.structs.replace(config, peer=peer))
        device.start()
        for bird in birds:
            folder = tmp_path / name / "photos" / bird
            folder.mkdir(parents=True)
            for number in range(N_PER_BIRD):
                draw_bird(bird, rng).save(folder / f"{number}.jpg")
    for device in group:
        device.wait_until_up()

    first = group[0]
    until(lambda: len(first.read_events("peer.connected")) >= 2, first.read_log_tail)
    for device, name in zip(group, CAMERAS, strict=True):
        command = ["new", "birds", "--about", "Which bird is this?"]
        if device is not first:
            until(lambda device=device: device.read_events("task.offered"), device.read_log_tail)
            command = ["accept", "birds"]
        device.chinwag("task", *command, "--data", str(tmp_path / name / "photos"), "--yes")

    window = windows(first.host, viewport={"width": 1080, "height": 900}, unfolds=True)
    window.page.goto(first.chinwag("open", "--json").json["url"])
    window.wait_for_text("Knows 10 classes, 6 learned from others")
    window.wait_for_text("Three devices taught each other")
    assert "knows 10 classes, 6 learned from others" in first.chinwag("status").out
    SHOTS.mkdir(parents=True, exist_ok=True)
    shown = window.page.locator(".home").bounding_box()
    clip = {"x": 0, "y": 0, "width": 1080, "height": shown["y"] + shown["height"] + 24}
    window.page.screenshot(path=SHOTS / "photo-tutorial.png", clip=clip)
    assert (SHOTS / "photo-tutorial.png").stat().st_size < 150_000
    window.check()

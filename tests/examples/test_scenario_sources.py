"""Scenarios on PyTorch datasets and on folders of media."""

import runpy
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image, ImageDraw
from torch import nn
from torch.utils.data import Subset, TensorDataset

from chinwag import Scenario
from peer.media.encoder_files import DEFAULT_ENCODERS
from scenarios.scenario import expand_cells, partition_dataset

SCRIPT = Path(__file__).parents[2] / "examples/cnn_on_arrays.py"
TUTORIAL = runpy.run_path(str(SCRIPT))


def test_tutorial_cnn_beats_training_alone(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    run = runpy.run_path(str(SCRIPT), run_name="__main__")["run"]
    for cell in run.results.cells:
        assert np.mean(cell.scores) > max(cell.baselines["alone"], 0.8)


def test_module_learns_from_a_dataset_of_tokens(tmp_path):
    tokens = torch.randint(6, (200, 3), generator=torch.Generator().manual_seed(0))
    dataset = TensorDataset(tokens, tokens[:, 0] % 2)
    run = Scenario(
        seeds=[1],
        baselines=[],
        data={"source": Subset(dataset, range(150)), "test": TensorDataset(*dataset[150:])},
        peers={"count": 2},
        model={
            "build": lambda: nn.Sequential(nn.Embedding(6, 4), nn.Flatten(), nn.Linear(12, 2)),
            "train": TUTORIAL["train"],
        },
        algorithm={"peer": TUTORIAL["DPSGD"], "rounds": 10},
    ).run(tmp_path)
    assert run.results.cells[0].scores == [1.0, 1.0]


@pytest.mark.slow
def test_folder_of_pictures_shows_the_gain_and_keeps_copies_together(tmp_path, monkeypatch):
    monkeypatch.setattr("platformdirs.user_cache_path", lambda name: tmp_path / "cache")
    rng = np.random.default_rng(0)
    for shape in ("ellipse", "rectangle"):
        folder = tmp_path / "photos" / shape
        folder.mkdir(parents=True)
        for number in range(8):
            picture = Image.fromarray(rng.integers(150, 220, (16, 16, 3), np.uint8)).resize(
                (96, 96)
            )
            left, top = rng.integers(5, 45, 2).tolist()
            colour = tuple(rng.integers(0, 120, 3).tolist())
            getattr(ImageDraw.Draw(picture), shape)([left, top, left + 45, top + 45], fill=colour)
            picture.save(folder / f"{number}.png")
            picture.save(folder / f"{number}.jpg", quality=90)
    scenario = Scenario(
        seeds=[1],
        folder=tmp_path,
        data={
            "source": "photos",
            "encoder": DEFAULT_ENCODERS["image"],
            "partition": "shards",
            "shards": 1,
        },
        peers={"count": 2},
        stop={"seconds": 2},
    )
    [result] = scenario.run(tmp_path / "run").results.cells
    assert (result.scores, result.baselines["alone"]) == ([1.0, 1.0], 0.5)
    [cell] = expand_cells(scenario._scenario)
    test = partition_dataset(cell, 1).dataset.test
    similarities = test.X @ test.X.T - np.eye(len(test))
    assert len(test) % 2 == 0
    assert (similarities.argmax(axis=1)[similarities.argmax(axis=1)] == np.arange(len(test))).all()

"""Check the tutorial that runs one CNN in the simulator and on real daemons."""

import re
import shutil
from pathlib import Path

import pytest

import chinwag
from chinwag import Run
from scenarios.lan import Lan

ROOT = Path(__file__).parents[2]
TUTORIAL = (ROOT / "docs/tutorials/real-daemons.md").read_text("utf-8")


@pytest.fixture
def shorten(tmp_path, monkeypatch):
    """Copy the tutorial's files, and return a function that makes the run smaller."""
    shutil.copytree(ROOT / "examples", tmp_path / "examples")
    monkeypatch.chdir(tmp_path)
    path = Path("examples/cnn_on_graphs.toml")

    def replace(count, rounds):
        text = (
            path.read_text().replace("[1, 2, 3]", "[1]").replace('["ring", "regular"]', '["ring"]')
        )
        text = text.replace("count = 8", f"count = {count}")
        path.write_text(text.replace("rounds = 25", f"rounds = {rounds}"))

    return replace


def test_final_weights_load_into_the_module(shorten, monkeypatch):
    shorten(count=4, rounds=3)
    assert (
        chinwag.main(["scenario", "run", "examples/cnn_on_graphs.toml", "--out", "runs/lan"]) == 0
    )
    monkeypatch.syspath_prepend(".")
    names = {}
    exec(re.findall(r"```python\n(.*?)```", TUTORIAL, re.DOTALL)[-1], names)
    tensors = Run.load("runs/lan").load_weights().peers[0]
    for name, tensor in names["model"].state_dict().items():
        assert (tensor.numpy() == tensors[name]).all()


@pytest.mark.timeout(600)
def test_daemons_agree_with_the_simulator(shorten):
    assert Lan.why_not() is None
    shorten(count=4, rounds=20)
    commands = re.findall(r"^    chinwag (scenario .*)$", TUTORIAL, re.MULTILINE)
    assert [chinwag.main(command.split()) for command in commands] == [0, 0, 0]
    [simulated], [real] = [Run.load(f"runs/{name}").records() for name in ("sim", "lan")]
    assert real["score"]["mean"] == pytest.approx(simulated["score"]["mean"], abs=0.03)
    assert real["bytes_sent"]["mean"] == pytest.approx(simulated["bytes_sent"]["mean"], rel=0.2)
    assert Path("real-daemons.svg").exists()

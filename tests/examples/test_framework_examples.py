"""The examples of Keras, Flax, Lightning and Transformers on real daemons."""

import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from chinwag.custom_models.equal_steps import REPEATED_BATCHES_WARNING
from chinwag.custom_models.local_test_network import accept_offers, start_local_peers
from peer.client import subprocesses
from peer.local_api.api_client import Control
from scenarios.testbed.devices import until

FOLDER = Path(__file__).parents[2] / "examples" / "frameworks"

pytestmark = pytest.mark.timeout(900)


def start_script(stack, peers, index, name, backend):
    variables = {
        "CHINWAG_HOME": str(peers[index].home),
        "CHINWAG_PARTITION": str(index),
        "CHINWAG_PARTITIONS": str(len(peers)),
        "KERAS_BACKEND": backend,
    }
    script = subprocess.Popen(
        [sys.executable, FOLDER / f"with_{name}.py"],
        env=subprocesses.environment(**variables),
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )
    stack.enter_context(script)
    stack.callback(script.kill)
    return script


def read_until(script, text):
    lines = []
    for line in script.stdout:
        lines.append(line)
        if text in line:
            return
    pytest.fail("".join(lines))


@pytest.mark.parametrize(
    ("name", "backends"),
    [
        pytest.param("keras", ["torch", "jax", "tensorflow"], marks=pytest.mark.full_run),
        pytest.param("keras", ["tensorflow", "torch"], marks=pytest.mark.full_run),
        ("keras", ["torch"] * 2),
        pytest.param("flax", [""] * 3, marks=pytest.mark.full_run),
        ("flax", [""] * 2),
        pytest.param("lightning", [""] * 3, marks=pytest.mark.full_run),
        pytest.param("lightning", [""] * 2, marks=pytest.mark.full_run),
        pytest.param("transformers", [""] * 3, marks=pytest.mark.full_run),
        pytest.param("transformers", [""] * 2, marks=pytest.mark.full_run),
    ],
    ids=lambda value: (
        value if isinstance(value, str) else "-".join([str(len(value)), *filter(None, value)])
    ),
)
def test_example_learns_all_digits_although_a_script_is_killed(name, backends):
    with start_local_peers(len(backends)) as peers, ExitStack() as stack:
        scripts = [start_script(stack, peers, 0, name, backends[0])]
        read_until(scripts[0], "chinwag task accept")
        for index in range(1, len(peers)):
            until(lambda peer=peers[index]: accept_offers(Control.of(peer.home)), list)
            scripts.append(start_script(stack, peers, index, name, backends[index]))
        read_until(scripts[-1], "round 5 of")
        scripts[-1].kill()
        scripts[-1] = start_script(stack, peers, len(peers) - 1, name, backends[-1])
        output = "".join(script.stdout.read() for script in scripts)
    print(output)
    first, *others = map(float, re.findall(r"final accuracy: ([\d.]+)", output))
    assert first > 0.7  # A device alone knows at most half of the digits.
    assert others == pytest.approx([first] * (len(backends) - 1), abs=0.005)
    assert "all zeros" not in output
    assert REPEATED_BATCHES_WARNING not in output

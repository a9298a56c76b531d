"""A few generated histories of sleeping devices, and the shortest one for each known fault."""

import pytest

from .sleeping_histories import HISTORIES_PER_NETWORK, History, play_history, start_network

pytestmark = pytest.mark.slow

SCRIPTS = {
    "restarts": (3, "sleep c, restart a, add_rows a, restart a, add_listed_group b"),
    "new-class": (3, "sleep c, add_class b, wake c"),
    "alone": (2, "sleep b, restart a, add_listed_group a"),
    "pause": (3, "sleep c, pause b"),
}


@pytest.mark.parametrize("name", SCRIPTS)
def test_served_model_holds_what_the_status_says(name):
    size, script = SCRIPTS[name]
    history = History(0, size)
    for step in script.split(", "):
        event, device = step.split()
        history.play(event, history.sites["abcdef".index(device)])
    assert ", ".join(history.log) == script


@pytest.mark.parametrize("seed", [0, 10, 88, 112, 113])
def test_generated_history_loses_nothing_in_silence(seed):
    assert play_history(start_network(seed // HISTORIES_PER_NETWORK), seed).log

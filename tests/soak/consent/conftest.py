"""The simulated daemons that the tests of consent share."""

import pytest

from .daemons import simulate_daemons
from .histories import NAMES, History


@pytest.fixture
def sites(tmp_path):
    with simulate_daemons(tmp_path, NAMES) as network:
        yield History(network, 0)

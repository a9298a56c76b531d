"""Tests of the consent text for `chinwag task accept --cluster`."""

from types import SimpleNamespace

import pytest

from peer.cli.tasks.training_protocol_options import edit_acceptance


@pytest.mark.parametrize("cluster", ["north", "south", ""])
def test_changing_cluster_warns_that_epsilon_is_spent_again(cluster):
    lines, card = [], {"epsilon": 2.0, "decision": "accepted", "cluster": "north"}
    edit_acceptance(SimpleNamespace(print_info=lines.append), card, {}, {"cluster": cluster})
    assert any("epsilon 2 again" in line for line in lines) == (cluster != "north")

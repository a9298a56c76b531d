"""Tests of the consent text for `chinwag task accept --cluster`."""

import pytest

from peer.cli.tasks.local_choices import describe_cluster_choice
from peer.client.responses import view_response


@pytest.mark.parametrize("cluster", ["north", "south", ""])
def test_changing_cluster_warns_that_epsilon_is_spent_again(cluster):
    card = view_response({"epsilon": 2.0, "decision": "accepted", "cluster": "north"})
    lines = describe_cluster_choice(card, cluster)
    assert any("epsilon 2 again" in line for line in lines) == (cluster != "north")

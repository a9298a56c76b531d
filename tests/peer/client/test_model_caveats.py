"""The warning that a stored model is local judges the whole task."""

import pytest

from peer.client.task_lookup import describe_model_caveat
from peer.learning.multi_model_tasks.submodel_selection import select_models
from tests.soak.statements.kinds import KINDS
from tests.soak.statements.network import Network


@pytest.mark.slow
@pytest.mark.parametrize("is_joint", [True, False])
def test_model_of_one_target_is_called_local_only_without_partners(is_joint):
    network = Network(KINDS["trained-targets"], 0)
    author, *others = network.devices
    if not is_joint:
        for device in others:
            device.power_off(is_silent=False)
    network.run(30.0)
    statistics = author.disk.results[network.id, "statistics"].arrays
    model = select_models(network.task, statistics, author.rows)[0]
    assert (describe_model_caveat(author.disk, network.id, model.task) is None) == is_joint

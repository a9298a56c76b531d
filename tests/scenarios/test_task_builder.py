"""Check that the simulator and real daemons receive the task that `task new` would build."""

from dataclasses import replace

import msgspec
import pytest

from peer.drafting.task_request import NewTask
from scenarios.scenario import build_world, expand_cells, parse
from scenarios.testbed.runner import DaemonRun, _Loopback


def build(protocol="", count=3):
    [cell] = expand_cells(
        parse(f"[data]\nsource = 'wine'\n[peers]\ncount = {count}\n[protocol]\n{protocol}", "task")
    )
    return build_world(cell, 1)


def test_open_task_stores_statistics_up_to_64_peers():
    assert build(count=64).card.stores_statistics
    assert not build(count=65).card.stores_statistics
    assert not build("absent = 'forgotten'").card.stores_statistics


@pytest.mark.parametrize(
    "protocol",
    [
        "absent = 'kept'",
        "model = 'logistic'\nrounds = 'robust'\nencoding = 'f32'\nmin_rows = 7",
        "model = 'boosted-classifier'\nprivacy = 'sums'\nbins = 8\nwait_for_absent = 5",
        "privacy = 'sums'\nepsilon = 2",
    ],
)
def test_daemons_receive_the_simulated_task(protocol, tmp_path):
    world = build(protocol)
    testbed = DaemonRun(world, tmp_path, [_Loopback(plan.name) for plan in world.peers], None)
    testbed._provision()
    simulated = world.card
    real = msgspec.convert(testbed._build_request(), NewTask).build_card(
        simulated.network, simulated.author, simulated.created
    )
    columns = tuple(
        replace(column, name=other.name)
        for column, other in zip(real.columns, simulated.columns, strict=True)
    )
    assert len(real.expected or ()) == len(simulated.expected or ())
    assert replace(real, columns=columns, expected=simulated.expected) == simulated

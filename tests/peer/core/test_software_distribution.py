"""Tests of wheel transfers and minimum versions between simulated nodes with real caches."""

import asyncio
from dataclasses import replace

import pytest

from peer import __version__
from peer.core import events as ev
from peer.core.jobs import RowsOpened
from peer.core.software_distribution import RETRY_S, ReadWheelPart, ReleaseJob, Releases
from peer.daemon.software_updater import UpdateAgent
from peer.software_updates.bundles import import_bundle
from peer.software_updates.cache import ReleaseCache
from protocol.signed_envelopes import sign_card
from protocol.software_releases import PART_BYTES
from tests.peer.core.test_node import Group
from tests.peer.software_updates.releases import build_bundle, pin_root


class Fleet(Group):
    """Three hosts. The first has imported a release, the second has pinned its root, and the third
    has not.
    """

    def __init__(self, folder):
        super().__init__(3, boot=0)
        self.agents = [UpdateAgent(folder / str(k), lambda *_: None) for k in range(3)]
        self.source, self.receiver = (ReleaseCache(pin_root(folder / str(k))) for k in range(2))
        import_bundle(self.source, build_bundle(folder, expires=2**36, keys={"expires": 2**36}))
        [self.wheel] = self.source.load_release().manifest.wheels
        self.jobs = []
        for k, host in enumerate(self.hosts):
            host.trainer.run = lambda job, now, k=k: self.run_job(k, job)
            self.start(host)

    def run_job(self, k, request):
        if not isinstance(request.job, ReleaseJob):
            return request.answer(RowsOpened(rows=0, train_rows=0, test_rows=0))
        self.jobs.append((k, request.job))
        return request.answer(asyncio.run(self.agents[k].run_job(request.job)))

    def settle(self):
        """Let the agents poll until the transfer can have finished, and return their states."""
        for _ in range(3):
            for host, agent in zip(self.hosts, self.agents, strict=True):

                async def submit(event, host=host):
                    host.feed(event)

                asyncio.run(agent._refresh(submit))
            self.run(5.0)
        return [agent.describe()["state"] for agent in self.agents]


@pytest.fixture
def fleet(tmp_path, monkeypatch):
    monkeypatch.setattr("peer.daemon.device_conditions.is_metered", lambda: False)
    return Fleet(tmp_path)


def test_download_resumes_and_reaches_only_devices_with_the_key(fleet):
    fleet.receiver.write_part(fleet.wheel, 0, fleet.source.read_part(fleet.wheel.digest, 0))
    assert fleet.settle() == ["ready", "ready", "off"]
    assert [job.offset for _, job in fleet.jobs if isinstance(job, ReadWheelPart)] == [
        PART_BYTES,
        2 * PART_BYTES,
    ]
    assert {k for k, _ in fleet.jobs} == {0, 1}
    [member] = (
        fleet.hosts[0]
        .node.extensions.get(Releases)
        .add_software([{"id": fleet.hosts[2].identity.peer.hex()}])
    )
    assert member["version"] == __version__


def test_altered_wheel_is_discarded_and_requested_again_later(fleet):
    file = fleet.source.get_path(fleet.wheel.digest)
    file.write_bytes(file.read_bytes()[::-1])
    assert fleet.settle()[1] == "downloading"
    assert fleet.receiver.count_stored(fleet.wheel) == 0
    assert sum(isinstance(job, ReadWheelPart) for _, job in fleet.jobs) == 3
    file.write_bytes(file.read_bytes()[::-1])
    fleet.run(RETRY_S)
    assert fleet.settle()[1] == "ready"


def test_metered_network_needs_consent(fleet, tmp_path, monkeypatch):
    monkeypatch.setattr("peer.daemon.device_conditions.is_metered", lambda: True)
    assert fleet.settle()[1] == "downloading"
    for name in "01":
        pin_root(tmp_path / name, allows_costly_links=True)
    assert fleet.settle()[1] == "ready"


def test_task_is_unsupported_below_its_minimum_version(fleet):
    for minimum in (__version__, "0.100.0"):
        task = replace(
            fleet.simulation.task, name=minimum, min_version=minimum, needs=("min-version",)
        )
        fleet.hosts[0].feed(
            ev.AddTask(sign_card("task", task.encode(), fleet.hosts[0].identity.key))
        )
    fleet.run(3.0)
    unknown = {task["name"]: task["unknown"] for task in fleet.hosts[1].node.tasks()}
    assert (unknown[__version__], unknown["0.100.0"]) == ([], ["min_version 0.100.0"])

"""Tests that the budgets and mappings of an earlier release move into the dataset registry, also
after an interruption.
"""

import asyncio
from types import SimpleNamespace

import pytest

from peer.core.persisted_records import Saved
from peer.core.privacy_budgets import PrivacyBudgets
from peer.core.vertical.coordinator import VerticalCoordinator
from peer.daemon.data_sources import DataSources
from peer.daemon.dataset_catalog import DatasetCatalog, TaskUse
from peer.home import datasets
from peer.home.config import Config, Home, PeerTable
from peer.privacy.accounting import epsilon_to_rho
from peer.tabular.io.file_validation import source_id
from peer.worker.jobs import JobRunner


class KilledError(Exception):
    pass


@pytest.mark.parametrize("writes_before_kill", [0, 1, 2, 3])
def test_budgets_of_a_moved_link_are_merged_despite_a_kill(
    tmp_path, monkeypatch, writes_before_kill
):
    link = tmp_path / "latest.csv"
    budgets = PrivacyBudgets(Saved())
    for holder, month, cap in ((b"one", "march", 5.0), (b"two", "april", 6.0)):
        (tmp_path / f"{month}.csv").write_text("age,sex\n40,kvinna\n50,man\n")
        link.unlink(missing_ok=True)
        link.symlink_to(f"{month}.csv")
        budgets.charge(source_id(str(link)), holder, month, epsilon_to_rho(1.0), "latest.csv")
        budgets.set_cap(source_id(str(link)), cap)
    uses = [
        TaskUse(holder.hex(), "risk", str(link), {"sex:kvinna": "F"}, ["age", "sex"])
        for holder in (b"one", b"two")
    ]
    writes = iter(range(100))
    write_atomic = datasets.write_atomic

    def count_write():
        if next(writes) == writes_before_kill:
            raise KilledError

    def write_registry(path, content):
        count_write()
        write_atomic(path, content)

    async def run_in_trainer(job):
        return JobRunner(str(tmp_path)).run(job, b"", {})[1]

    async def submit(event):
        count_write()
        budgets.merge(event.aliases)

    monkeypatch.setattr(datasets, "write_atomic", write_registry)
    monkeypatch.setattr(DatasetCatalog, "list_uses", lambda catalog: uses)
    node = SimpleNamespace(
        budgets=budgets, extensions={VerticalCoordinator: SimpleNamespace(list_tables=list)}
    )
    sources = DataSources(Home(tmp_path), Config(peer=PeerTable(name="pi")))
    catalog = DatasetCatalog(Home(tmp_path), sources, lambda: node, run_in_trainer, submit)
    if writes_before_kill < 3:
        with pytest.raises(KilledError):
            asyncio.run(catalog.synchronize())
    asyncio.run(catalog.synchronize())
    asyncio.run(catalog.synchronize())

    [dataset] = catalog.describe()
    [budget] = budgets.describe()
    assert (dataset["budget"], dataset["map"]) == (budget["dataset"], {"sex:kvinna": "F"})
    assert budget["cap"] == 5
    assert sorted((charge["name"], charge["epsilon"]) for charge in budget["charges"]) == [
        ("april", 1.0),
        ("march", 1.0),
    ]

"""The self-test that a new version must pass on a copy of the home folder before the launcher
activates it.

    python -m peer.cli.update_self_test report|start COPY

Both forms print the peer's state as JSON, and `start` first starts the runtime. Launchers of all
earlier versions call this module and compare its report with their own, so its name must not change
and the report may only gain entries.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import sys
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import numpy as np
from msgspec.structs import replace

from protocol.cards.tasks import open_built_in_task
from protocol.wire import WireError

from .. import __version__
from ..client.models import find_published_result
from ..core.persisted_records import Saved
from ..core.tasks.reporting.summary import check_size
from ..home.config import Home, load_config, load_identity
from ..home.database import open_for_reading
from ..home.store import Store
from ..learning.errors import DataError
from ..learning.models import fit
from ..learning.stats.pooled_moments import NothingLearned


def report_state(home: Home) -> dict[str, Any]:
    """Return the state that must survive a software update, for comparison between the old and new
    versions.

    It covers the identity, consent records, audit log, privacy accounting and sample predictions.
    """
    identity = load_identity(home)
    with closing(Store(home.path)) as store:
        saved, (length, head) = store.load(), store.log_head()
    with open_for_reading(home.database) as database:
        grants = database.execute(
            "SELECT hex(task), hex(text), hex(signature) FROM grants ORDER BY n"
        ).fetchall()
        contributions = database.execute(
            "SELECT hex(task), number, hex(company), hex(roster) FROM shown ORDER BY n"
        ).fetchall()
    values = {
        name: {key: hashlib.sha256(value).hexdigest() for key, value in table.items()}
        for name, table in saved.values.items()
    }
    return {
        "version": __version__,
        "identity": [identity.peer.hex(), identity.network.hex()],
        "decisions": {task.hex(): stored.decision for task, stored in saved.tasks.items()},
        "grants": grants,
        "pause": saved.paused_since is not None,
        "audit log": [length, head.hex()],
        "contribution history": contributions,
        "ledger and budgets": values,
        "predictions": _predict_probe_rows(saved),
    }


def _predict_probe_rows(saved: Saved) -> dict[str, list[float]]:
    """Return each stored supervised model's predictions on fixed synthetic rows, to check that a
    software update does not change them.
    """
    predictions = {}
    for task_id, stored in saved.tasks.items():
        try:
            task = open_built_in_task(stored.card, __version__)
            check_size(task)
        except WireError:
            continue  # The daemon would run no built-in model for this card either.
        if task.package is not None:
            continue  # The owner may have agreed to a release without the package.
        if task.has_target and (result := find_published_result(saved, task_id, task)):
            with suppress(DataError, NothingLearned):
                model = fit(task, *result[1:])
                rows = model.fill + np.sin(np.arange(8 * len(model.fill))).reshape(8, -1)
                predictions[task_id.hex()] = (
                    np.nan_to_num(getattr(model, "predict_proba", model.predict)(rows))
                    .ravel()
                    .tolist()
                )
    return predictions


async def exercise_runtime(home: Home) -> None:
    """Smoke-test a new software version by starting a peer and running one timer event, one worker
    job and one TLS handshake.

    The peer listens on loopback, with discovery, brokers and its event loop off, so nothing can
    leave the device.
    """
    from ..core.events import Tick
    from ..core.jobs import JobFailed
    from ..daemon.data_sources import DataSources
    from ..daemon.default_dataset import NO_OVERRIDES
    from ..daemon.runtime import PeerRuntime
    from ..links.tls import NO_CHECK_TIME, create_client_context
    from ..peer_process import create_daemon
    from ..worker.requests import ProfileFile

    config = load_config(home)
    clock = create_daemon(home, config).clock
    sources = DataSources(home, replace(config, peer=replace(config.peer, discovery=(), listen=())))
    runtime = PeerRuntime(
        home, sources, clock, lambda kind, facts: None, f"chinwag/{__version__}", is_isolated=True
    )
    await runtime.start(0)
    try:
        runtime.node.handle(Tick(), clock.now())
        runtime.node.status(clock.now())
        runtime.node.take_pending_writes()
        (table := home.path / "probation.csv").write_text(
            "x,y\n" + "".join(f"{k / 7},{k % 2}\n" for k in range(40)), "ascii"
        )
        result = await runtime.jobs.read_file(ProfileFile(str(table), "y", NO_OVERRIDES))
        if isinstance(result, JobFailed):
            raise RuntimeError(f"the trainer does not work: {result.error}")
        context = create_client_context(runtime.identity)
        context.verify_flags |= NO_CHECK_TIME  # An expired membership is no fault of the release.
        _, writer = await asyncio.open_connection("127.0.0.1", runtime.port, ssl=context)
        writer.transport.abort()
    finally:
        await runtime.close()


def main(mode: str, folder: str) -> None:
    home = Home(Path(folder))
    if mode == "start":
        from . import main as run_command

        # This imports every command, including those that install the next release.
        run_command(["--help"])
        asyncio.run(exercise_runtime(home))
    print(json.dumps(report_state(home)))


if __name__ == "__main__":
    main(*sys.argv[1:])

"""Situations of custom models and apps. A wait for a round has ended once the run finishes."""

import shlex
from contextlib import closing
from dataclasses import replace
from functools import partial
from unittest.mock import Mock

import pytest
from safetensors.numpy import load_file

from peer.cli import main
from peer.consent.grants import Grant
from peer.core import events as ev
from peer.home.store import Store
from peer.status.waits import RemedyKind, WaitCause
from protocol.cards.task_notices import NOTICES
from scenarios.sim.custom_models import Script
from tests.peer.core.custom_models import round_simulation as rounds
from tests.peer.core.custom_models.app_simulation import AppSimulation
from tests.peer.daemon.local_daemons import make_home
from tests.peer.status.causes.situation_registry import (
    Situation,
    let_time_pass,
    produces,
)

SCRIPT = rounds.make_training_script(1.0)

START_S = 0.001
"""Seconds for which a simulation runs in order to boot its devices."""

finishes_after = partial(produces, then=WaitCause.FINISHED)


def build(scripts, n_rounds=2, **settings):
    return rounds.build(scripts, seconds=START_S, rounds=n_rounds, **settings)


def watch_run(simulation, viewer, end=let_time_pass):
    """Boot the devices, and return the situation on the one with the number `viewer`."""
    simulation.run()
    simulation.queue.run(simulation.world.peers[viewer].joins_at + START_S)
    run = simulation.get_protocol(simulation.hosts[viewer]).run

    def advance(seconds):
        simulation.queue.run(simulation.queue.now + seconds)

    return Situation(run.status, advance, end, poll_s=0.005)


@finishes_after(WaitCause.FINISHED, RemedyKind.EXPORT)
def finish_run(tmp_path, monkeypatch):
    simulation = build([SCRIPT] * 3)
    disk = simulation.hosts[0].disk
    disk.commit = Mock(wraps=disk.commit)
    monkeypatch.chdir(tmp_path)

    def export(wait):
        home = make_home(tmp_path / "home", simulation.hosts[0].identity)
        records = [record for call in disk.commit.call_args_list for record in call.args[0]]
        with closing(Store(home.path)) as store:
            store.commit(records)
        _, *words = shlex.split(wait.action.command)
        assert main(["--home", str(home.path), *words]) == 0
        # Each of the two rounds halves the distance from 0 to 1.
        assert load_file(words[-1])["weights"] == pytest.approx(0.75, abs=1e-3)

    return watch_run(simulation, 0, export)


@finishes_after(WaitCause.INITIAL_WEIGHTS)
@finishes_after(WaitCause.DOWNLOADING)
@finishes_after(WaitCause.LOCAL_TRAINING)
@finishes_after(WaitCause.ROUND)
@finishes_after(WaitCause.AGGREGATING)
def train_with_a_slower_device():
    simulation = build([SCRIPT, SCRIPT, replace(SCRIPT, seconds=2.0)])
    return watch_run(simulation, 1)


@finishes_after(WaitCause.NO_SCRIPT)
def stop_script():
    simulation = build([SCRIPT] * 3)
    attach = partial(simulation.command, simulation.hosts[1], "attach")
    simulation.queue.at(START_S, attach, (False,))
    return watch_run(simulation, 1, lambda wait: attach(True))


@finishes_after(WaitCause.FEW_EXAMPLES)
def train_on_few_examples():
    scripts = [SCRIPT, SCRIPT, replace(SCRIPT, examples=5)]
    simulation = build(scripts, min_examples=10)

    def restart_script_with_more_examples(wait):
        scripts[2] = SCRIPT
        simulation.command(simulation.hosts[2], "attach", False)
        simulation.command(simulation.hosts[2], "attach", True)

    return watch_run(simulation, 2, restart_script_with_more_examples)


@finishes_after(WaitCause.NOT_SAMPLED)
def sample_half_of_the_devices():
    simulation = build([SCRIPT] * 6, n_rounds=5, fraction=0.5, min_devices=6)
    return watch_run(simulation, 1)


@finishes_after(WaitCause.GRANT_INTERVAL)
def limit_update_rate():
    simulation = build([SCRIPT] * 3)
    limit = ev.SetGrant(simulation.task_id, Grant(every_s=3.0))
    simulation.queue.at(START_S, simulation.hosts[1].feed, (limit,))
    return watch_run(simulation, 1)


@produces(WaitCause.WEIGHTS_LOST, RemedyKind.CLOSE, then=WaitCause.CLOSED)
def lose_initial_weights():
    simulation = build([SCRIPT] * 3)
    simulation._has_initial_weights = lambda host: False
    close = ev.ExtensionCommand(NOTICES, "close", {"task": simulation.task_id})
    return watch_run(simulation, 0, lambda wait: simulation.hosts[0].feed(close))


class FinishingApp(AppSimulation):
    """An app of two steps, which its fourth device joins after the others have stored both."""

    def __init__(self):
        script = Script(None, seconds=0.1)
        scripts = [script, script, script, replace(script, joins_at=3.0)]
        super().__init__(scripts, is_masked=False, steps=2, seconds=START_S)

    def _train(self, host):
        super()._train(host)
        if host.number == 3 and self.get_protocol(host).run.checkpoint.progress.round == 2:
            self.queue.after(0.1, self.command, (host, "finish", ()))


@finishes_after(WaitCause.APP_RUNNING)
@finishes_after(WaitCause.CATCHING_UP)
def join_app_late():
    return watch_run(FinishingApp(), 3)


@finishes_after(WaitCause.STEP_LOST)
def join_app_whose_steps_are_unavailable():
    simulation = FinishingApp()
    holder = simulation.hosts[0]
    backup = {}

    def lose_steps():
        backup.update(holder.disk.steps)
        for host in simulation.hosts:
            host.disk.steps.clear()

    simulation.queue.at(2.5, lose_steps)
    return watch_run(simulation, 3, lambda wait: holder.disk.steps.update(backup))

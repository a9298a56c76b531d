"""A simulation of a replicated app, whose every step asks all devices for their number."""

import hashlib
from functools import partial

import numpy as np

from peer.core import events as ev
from peer.core.custom_models.step_aggregation import StepUpdate
from peer.core.jobs import JobDone
from peer.learning.custom_models.weight_updates import encode_delta
from protocol.custom_models.app_steps import unpack_step
from protocol.custom_models.messages import CUSTOM, StepOffer
from protocol.custom_models.task_definition import AppSettings
from scenarios.sim.custom_models import CustomSimulation


def read_step(host, job, now):
    """Stand in for the worker process, which reads stored steps from a device's disk."""
    start = job.job.offset
    window = host.disk.steps.get((job.task, job.job.step), b"")[start : start + job.job.size]
    return job.answer(JobDone(), {"window": np.frombuffer(window, np.uint8)})


class AppSimulation(CustomSimulation):
    """A script with no examples takes part without a reply. `alter` may change a device's input,
    given its number.
    """

    def __init__(
        self,
        scripts,
        *,
        is_masked,
        steps,
        seed=1,
        open_metrics=None,
        alter=lambda number, update: update,
        settings=None,
        **conditions,
    ):
        self._open_metrics = open_metrics
        self._alter = alter
        self._is_masked = is_masked
        self._steps = steps
        settings = {"protocol": "app", "deadline": 5, "min_devices": 3, **(settings or {})}
        super().__init__(scripts, np.zeros(5, np.float32), settings, seed, **conditions)
        for host in self.hosts:
            host.trainer.run = partial(read_step, host)

    def read_log(self, number):
        steps = self.hosts[number].disk.steps
        return [unpack_step(steps[key]) for key in sorted(steps)]

    def _draft_task(self, tensors, settings, fields):
        app = AppSettings(0, 3, self._open_metrics)
        return super()._draft_task(
            tensors,
            settings,
            fields | {"app": app, "privacy": "sums" if self._is_masked else "open"},
        )

    def _train(self, host):
        script = self._scripts[host.number]
        protocol = self.get_protocol(host)
        progress = protocol.run.checkpoint.progress
        if progress.round >= self._steps:
            return
        reply = b"description" if self._is_masked else bytes([host.number])
        sizes = (1, 1, 5) if self._is_masked else (0, 0, 0)
        offer = StepOffer(bytes(32), len(reply), *sizes, hashlib.sha256(reply).digest())
        if not script.examples:
            offer = StepOffer(bytes(32), 0, 0, 0, 0)
        delta = encode_delta(protocol.layout, np.full(5, host.number, np.float32), 32)
        numbers = np.array([float(script.examples)])
        update = StepUpdate(
            progress.digest,
            delta,
            1,
            offer=offer,
            reply=reply,
            numbers=numbers,
            layout=protocol.layout,
        )
        submission = ev.ExtensionCommand(
            CUSTOM, "submit", {"task": self.task_id, "value": self._alter(host.number, update)}
        )
        self.queue.after(script.seconds, host.feed_if, (host.boots, submission))

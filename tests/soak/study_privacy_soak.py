"""Randomized simulations that check two privacy properties of federated analytics studies.

    exposure    No device's data can be derived from the aggregates without its owner's approval,
                despite edits, other tasks and crashes.
    release     The same property is checked much faster, without cryptography or a network (see
                `study_differencing_check.py`).
    files       It is checked on the values that tasks and studies read from files (see
                `file_differencing_check.py`).
    approvals   No total isolates fewer rows than the policy or an approved form says (see
                `approval_histories.py`).
    spending    Every noisy input that a device sends has been charged to its privacy budget on
                disk, however often it is killed.

Run them with `python -m tests.soak.study_privacy_soak PROPERTY FIRST_SEED COUNT`.
"""

from __future__ import annotations

import argparse
from collections import Counter
from collections.abc import Callable
from random import Random
from typing import Final

from peer.core import events as ev
from peer.core.privacy_budgets import ROUNDING, PrivacyBudgets
from peer.privacy.accounting import epsilon_to_rho
from protocol.frames import FrameReader
from protocol.messages import Share
from protocol.studies.messages import Attempt
from protocol.wire import decode
from scenarios.upkeep.secagg_test_network import INITIAL_ROWS, Consortium, Device
from tests.soak.simulated_month import InvariantViolation, check_planning

from .approval_histories import check_approvals
from .file_differencing_check import check_files
from .studies import SimulatedStudy
from .study_differencing_check import check_release_rule

STEPS: Final = 8
KILLS: Final = 25
SUM_SHARE: Final = 1 / 24


def check_exposure(seed: int) -> Counter[str]:
    """Simulate random analytics queries, data edits and crashes, and return event counts.

    Raises InvariantViolation if a device's data can be derived from the aggregates without its
    owner's consent, or if the check of the release rule refuses an input.
    """
    random = Random(f"study/{seed}")
    world, consenting = Consortium(random.choice((4, 4, 5)), seed), set[int]()
    study = SimulatedStudy(world)

    def accept(device: Device) -> None:
        if is_optional := random.random() < 0.3:
            consenting.add(device.number)
        study.accept([device], is_optional=is_optional)

    def approve(device: Device) -> None:
        assert device.node is not None
        for scope, pending in list(device.node.ledger.state.pending.items()):
            if pending.kind is not None and random.random() < 0.5:
                consenting.add(device.number)
                device.feed(ev.Approve(ev.TaskId(scope)))

    def add_batch(_: Device) -> None:
        for device in random.sample(world.devices, 3):
            world.edit(device, add=INITIAL_ROWS)

    changes: list[Callable[[Device], object]] = [
        accept,
        lambda device: accept(world.online[-1]),
        lambda device: study.command(device, "leave"),
        lambda device: world.edit(
            device, add=random.choice((1, INITIAL_ROWS)), remove=random.randrange(2)
        ),
        add_batch,
        lambda device: (
            world.tasks or world.create_task(world.online[random.randrange(2) :] or [device])
        ),
        lambda device: device.power_off(is_silent=False),
    ]
    study.accept(world.devices[: random.choice((3, 4))])
    for step in range(STEPS):
        random.choice(changes)(random.choice(world.online))
        world.wake(study.analyst)
        if not step or random.random() < 0.5:
            study.start(is_partial=random.random() < 0.5)
        elif study.get_member(study.analyst).log.record.version:
            study.ask(kind="count", where=[f"u > {-1 - step}"], partial=True)
        if random.random() < 0.2:
            world.run_until_contribution()
            random.choice(world.online).power_off(is_silent=False)
        world.run(2.0)
        for device in world.devices:
            world.wake(device)
            approve(device)
        world.run(3.0)
    exposure = world.exposure
    if unasked := (exposure.waiving | exposure.corrected) - consenting:
        raise InvariantViolation(f"devices {sorted(unasked)} gave up protection without approval")
    if leak := exposure.find_leak():
        raise InvariantViolation(leak)
    check_planning(world)
    answers = sum(
        entry.answer is not None for entry in study.get_member(study.analyst).log.entries.values()
    )
    return Counter(
        answers=answers,
        tasks=len(world.tasks),
        waivers=len(exposure.waived),
        corrections=len(exposure.corrected),
    )


def check_spending(seed: int) -> Counter[str]:
    """Check differential privacy accounting by crashing devices during queries that exhaust the
    budget. Return event counts.

    Raises InvariantViolation if a device exceeds its budget or sends a noisy input before the cost
    is saved to disk.
    """
    random, world = Random(f"spending/{seed}"), Consortium(3, seed)
    study, budget = SimulatedStudy(world, epsilon=1.0), epsilon_to_rho(1.0)
    inputs: dict[Device, dict[bytes, Attempt]] = {device: {} for device in world.devices}

    def watch(device: Device) -> Callable[[bytes], list[bytes]]:
        def check(sent: bytes) -> list[bytes]:
            if digests := {
                decode(Share, frame.payload).digest
                for frame in FrameReader().receive(sent)
                if frame.type == Share.TYPE
            }:
                session = study.get_member(device).session
                assert session is not None
                inputs[device] = dict.fromkeys(digests, session.attempt) | inputs[device]
                noisy = sum(
                    max(count - (attempt.replayed or 0), 0)
                    for attempt, count in Counter(inputs[device].values()).items()
                )
                charged = PrivacyBudgets(device.disk.saved()).get_spent(study.id) / budget
                if not noisy * SUM_SHARE - ROUNDING <= charged <= 1 + ROUNDING:
                    raise InvariantViolation(
                        f"device {device.number} sent {noisy} noisy inputs and paid {charged:.3f}"
                    )
            return [sent]

        return check

    for device in world.devices:
        device.outgoing = watch(device)
    study.accept(world.devices)
    study.wait(study.start())
    interrupted = 0
    for kill in range(KILLS):
        study.ask(kind="mean", columns=["u", "v"], where=[f"y > {-kill}"], spend=2 * SUM_SHARE)
        world.run(random.uniform(0.0, 0.03))
        victim = random.choice(world.devices)
        interrupted += study.get_member(victim).is_running
        victim.power_off(is_silent=False)
        world.wake(victim)
        world.run(1.0)
    resumed = len({attempt for attempt in inputs[study.analyst].values() if attempt.replayed})
    return Counter(
        kills=KILLS, interrupted=interrupted, resumed=resumed, inputs=sum(map(len, inputs.values()))
    )


def main() -> int:
    checks: dict[str, Callable[[int], Counter[str]]] = {
        "exposure": check_exposure,
        "release": check_release_rule,
        "files": check_files,
        "approvals": check_approvals,
        "spending": check_spending,
    }
    parser = argparse.ArgumentParser(
        description="Check the safety of studies over random schedules."
    )
    parser.add_argument("property", choices=checks)
    parser.add_argument("first_seed", type=int)
    parser.add_argument("count", type=int)
    options = parser.parse_args()
    totals = Counter(schedules=options.count, violations=0)
    for seed in range(options.first_seed, options.first_seed + options.count):
        try:
            totals.update(checks[options.property](seed))
        except (InvariantViolation, RuntimeError) as violation:
            totals["violations"] += 1
            print(f"seed {seed}: {violation}", flush=True)
    print(", ".join(f"{name}: {count:,}" for name, count in totals.items()))
    return int(totals["violations"] > 0)


if __name__ == "__main__":
    raise SystemExit(main())

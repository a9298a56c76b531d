"""Small networks with scripted faults, each of which creates one situation by construction.

A random seed reaches a rare situation only until a change to the core shifts its timing. A script
names the faults instead, and repeats those that must coincide with a message, so it reaches its
situation with any seed.
"""

from dataclasses import replace

from scenarios.sim.inputs_and_results import Fault, Latency, NetworkConditions, PeerPlan, World
from scenarios.sim.invariants import RECOVERY_TIME_S
from scenarios.soak import (
    GROUPED_COHORT_SIZE,
    LOST_AFTER_S,
    generate_rows,
    make_secagg_card,
    make_unsupervised_card,
)

ROWS = 40


def make_world(faults, *, peers=3, model="lda", latency_ms=5.0, **options):
    """Return a world that runs long enough after its last fault for every invariant to be
    checked.
    """
    plans = tuple(
        PeerPlan(f"peer-{number}", generate_rows(number, ROWS, model)) for number in range(peers)
    )
    last_fault = max((fault.until or fault.at for fault in faults), default=0.0)
    return World(
        peers=plans,
        test=generate_rows(99, ROWS, model),
        model=model,
        classes=("a", "b", "c"),
        weather=NetworkConditions(Latency(latency_ms)),
        faults=tuple(sorted(faults, key=lambda fault: fault.at)),
        period_s=0.5,
        lost_after_s=LOST_AFTER_S,
        seconds=last_fault + RECOVERY_TIME_S + 2 * LOST_AFTER_S + 5.0,
        sample_every_s=5.0,
        introductions=0,
        **options,
    )


def make_secure_world(faults, *, model="lda", **options):
    return make_world(faults, model=model, card=make_secagg_card(model), **options)


def change_peer(world, number, **changes):
    peers = list(world.peers)
    peers[number] = replace(peers[number], **changes)
    return replace(world, peers=tuple(peers))


def replace_rows(at, peer):
    return Fault(at, "rows_change", (peer,), rows=generate_rows(100 + int(at), ROWS, "lda"))


def change_rows(at, *peers, share=0.9):
    return Fault(at, "rows_change", peers, value=share)


def rows_change():
    return make_world([change_rows(10.0, 1, share=0.5), Fault(12.0, "cut", (0,))])


def crashes_during_exchanges():
    """Cut the power in the middle of an exchange's disk write, many times. Changed rows keep the
    peers exchanging.
    """
    faults = []
    for number in range(24):
        at = 5.0 + 4.0 * number
        victim = number % 3
        faults.append(replace_rows(at, victim))
        faults.append(Fault(at, "crash", (victim,), at + 2.0, 1.0))
    return make_world(faults, sync_ms=30.0)


def initiator_leaves_while_in_doubt():
    faults = []
    for number in range(12):
        at = 5.0 + 5.0 * number
        faults.append(replace_rows(at, 0))
        faults.append(Fault(at, "crash", (1,), at + 3.0, 1.0))
        faults.append(Fault(at + 2.0, "leave", (0,), at + 4.0))
    return make_world(faults, peers=2, sync_ms=30.0)


def device_leaves_training():
    return make_world([Fault(10.0, "leave", (2,))], model="logistic")


def device_leaves():
    return make_world([Fault(10.0, "leave", (2,))])


def device_dies_while_all_others_are_off():
    return make_world([Fault(10.0, "restart", (0, 1), 20.0), Fault(15.0, "crash", (2,))])


def extremes_are_removed():
    card = make_unsupervised_card("min-max-scaling")
    world = make_world([change_rows(10.0, 0, 1, 2, share=0.3)], model="min-max-scaling", card=card)
    return replace(world, classes=())


def secure_sum():
    return replace(make_secure_world([], model="ridge"), classes=())


def secure_sum_with_copied_key():
    """The attacker starts last, so that there is a key to copy. The masks cancel only if the
    victim's id lies between the other two.
    """
    return change_peer(make_secure_world([]), 1, liar="copied_key", joins_at=3.0)


def cohort_changes_after_aborted_sums():
    """One member receives the others' inputs and withholds its own. A further device arrives
    afterwards.
    """
    world = change_peer(make_secure_world([], peers=5), 4, liar="silence")
    return change_peer(world, 0, joins_at=30.0)


def two_devices_change_rows():
    return make_secure_world([change_rows(10.0, 0, 1)], peers=4)


def rows_change_during_a_sum():
    faults = [change_rows(0.3 + 0.1 * number, 0, share=0.98) for number in range(30)]
    return make_secure_world(faults, latency_ms=200.0)


def rows_change_between_steps():
    faults = [change_rows(0.5 * number, 0, share=0.95) for number in range(1, 12)]
    return make_secure_world(faults, model="k-means", latency_ms=200.0)


def one_device_changes_rows_after_an_update():
    return make_secure_world([change_rows(10.0, 0, 1, 2), change_rows(40.0, 3)], peers=4)


def device_sleeps_through_a_sum():
    return make_secure_world([Fault(10.0, "stop", (3,), 40.0), change_rows(15.0, 0, 1, 2)], peers=4)


def network_outgrows_one_cohort():
    world = make_secure_world(
        [change_rows(30.0, *range(10))], peers=10, most_together=GROUPED_COHORT_SIZE
    )
    latecomers = [replace(plan, joins_at=15.0) for plan in world.peers[4:]]
    return replace(world, peers=(*world.peers[:4], *latecomers))

"""The situations of `test_remedies.py`, which also tries the further actions of their causes."""

import msgspec

from peer.status.waits import WaitCause
from tests.peer.status import test_remedies as remedies
from tests.peer.status.causes.situation_registry import Situation, produces

BRIEF_CAUSES = (WaitCause.FAILED, WaitCause.GROUP_QUORUM)
"""The causes that show only between two attempts."""


def adapt(key):
    cause, _ = key
    build, arguments, _ = remedies.SITUATIONS[key]
    original = build(**arguments)
    if cause not in BRIEF_CAUSES:
        original.world.run()  # The devices first have to learn of each other's decisions.

    def take_action(wait):
        original.take(msgspec.to_builtins(wait.action))

    # The original test already checks that these waits stay away for long.
    return Situation(
        lambda: {"wait": original.get_wait()}, original.world.run, take_action, hold_s=1.0
    )


def register_one_action_per_cause():
    actions = dict(remedies.SITUATIONS.keys())
    for cause, action in actions.items():
        _, _, following = remedies.SITUATIONS[cause, action]
        register = produces(WaitCause(cause), action, following, key=(cause, action))
        register(adapt)


register_one_action_per_cause()

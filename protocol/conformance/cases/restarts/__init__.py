"""Cases that kill and restart the target, to check what it remembers and what it has erased.

Each case kills the target right after the message that shows a change to be durable, because any
later write could save the change by accident. Afterwards the kit does not tell the target again
what it should remember.
"""

from . import exchanges, extensions, membership, notices, releases, statistics  # noqa: F401

"""The grades of a conformance case, and the exceptions that end a case with one."""

from __future__ import annotations

from enum import Enum


class Behaviour(Enum):
    """The grade that a conformance test gives to the tested peer's behaviour."""

    OK = "OK"
    NON_STRICT = "NON-STRICT"
    """The target violates a SHOULD requirement."""
    UNIMPLEMENTED = "UNIMPLEMENTED"
    """The target does not support the feature."""
    FAILED = "FAILED"
    ERROR = "ERROR"
    """A program that the case depends on crashed or timed out, so nothing is known about the
    target.
    """
    INCONCLUSIVE = "INCONCLUSIVE"
    """The case timed out on an overloaded computer. It has neither passed nor failed."""


class Ending(Enum):
    """The grade that a conformance test gives to the way in which the tested peer ended the
    connection.
    """

    NONE = "–"
    """The case does not end the connection."""
    CLEAN = "CLEAN"
    """The target sent CLOSE with the correct code and disconnected."""
    WRONG_CODE = "WRONG_CODE"
    UNCLEAN = "UNCLEAN"
    """The target disconnected without a required CLOSE."""
    HUNG = "HUNG"
    """The target did not respond before the timeout."""


class Verdict(Exception):
    """Base class for exceptions that end a case with a grade and an explanation."""

    behaviour = Behaviour.FAILED
    ending = Ending.NONE


class Failed(Verdict):
    """The implementation under test violates the specification clause that the case checks."""


class InvalidFrame(Failed):
    """The tested peer sent bytes that are no valid message. Neither waiting nor load excuses it."""


class NotRecommended(Failed):
    """The implementation under test violates only a SHOULD, in a case that also checks a MUST."""


class Unimplemented(Verdict):
    """A conformance test is skipped because the tested peer or the test setup lacks a feature that
    it needs.
    """

    behaviour = Behaviour.UNIMPLEMENTED


class Refused(Unimplemented):
    """The tested peer refuses an owner's action on a task that the kit has sent."""


class SetupFailed(Verdict):
    """A program that acts as the target's owner, or that runs beside the target, crashed or timed
    out.
    """

    behaviour = Behaviour.ERROR


class WrongCode(Verdict):
    """The tested peer closed the connection unexpectedly or with the wrong close code."""

    ending = Ending.WRONG_CODE


class Unclean(Verdict):
    """The connection to the tested peer failed, or ended without the required CLOSE message."""

    ending = Ending.UNCLEAN


class Hung(Verdict):
    """The tested peer did not respond before the timeout."""

    ending = Ending.HUNG

"""`chinwag task close` warns that deleted rows stay in the model."""

import pytest

from .test_commands import file, made, ready  # noqa: F401

TASK = "12" * 32


@pytest.mark.parametrize(
    ("fields", "is_warned"),
    [
        ({"wait": {"cause": "removal"}}, True),
        ({"wait": {"cause": "rolling-log"}}, True),
        ({"wait": {"cause": "offline", "precedes_approval": True}}, True),
        ({"wait": {"cause": "approval"}, "approval": {"kind": "correction"}}, True),
        ({"wait": {"cause": "offline"}}, False),
        ({"wait": None}, False),
    ],
)
def test_warning_comes_before_the_confirmation(chinwag, ready, sample, fields, is_warned):  # noqa: F811
    task = sample.task() | fields | {"id": TASK, "next": "chinwag task start pump-faults"}
    ready.respond("GET /status", sample.status(tasks=[task]))
    ran = chinwag("task", "close", "pump-faults")
    assert ran.code == 2
    assert "deleted" in ran.err
    assert ("chinwag task start pump-faults" in ran.err) == is_warned

"""Tests of desktop notifications."""

import asyncio
import os
import sys

import pytest

from peer.daemon.desktop_notifications import build_command, build_notification, show_notification

TASK = {"id": "ab", "decision": "offered", "declined": None, "obstacle": None}
OFFERED = {"id": "ab", "task": "pumps", "author": "laptop"}


def test_notification_names_requester_and_task():
    title, text = build_notification("task.offered", OFFERED, lambda: [TASK])
    assert title == "laptop asks for your help"
    assert text.startswith("pumps.")
    assert (
        build_notification("member.joined", {"name": "tablet", "is_guest": True}, list)[0]
        == "tablet wants to join"
    )


@pytest.mark.parametrize(
    ("kind", "facts", "tasks"),
    [
        ("task.offered", OFFERED, [TASK | {"decision": "accepted"}]),
        ("task.offered", OFFERED, [TASK | {"declined": "forever"}]),
        ("task.offered", OFFERED, [TASK | {"obstacle": "newer"}]),
        ("task.offered", OFFERED, []),
        ("member.joined", {"name": "tablet"}, []),
        ("exchange.committed", {"peer": "ab"}, [TASK]),
    ],
)
def test_events_needing_no_decision_do_not_notify(kind, facts, tasks):
    assert build_notification(kind, facts, lambda: tasks) is None


def test_peer_names_are_passed_as_data_on_every_platform():
    bad = '<b>den</b>" & $(x)'
    assert build_command("linux", bad, bad)[-2:] == [bad, '&lt;b&gt;den&lt;/b&gt;" &amp; $(x)']
    assert build_command("darwin", bad, bad)[-2:] == [bad, bad]
    assert bad not in " ".join(build_command("win32", bad, bad))


@pytest.mark.skipif(sys.platform == "win32", reason="it needs a program that is a script")
def test_notify_send_receives_escaped_text(tmp_path, monkeypatch):
    program, said = tmp_path / "notify-send", tmp_path / "said"
    program.write_text(f'#!/bin/sh\nprintf "%s|" "$@" > {said}\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setattr("peer.daemon.desktop_notifications.sys.platform", "linux")
    asyncio.run(show_notification("tablet\x1b wants to join", "Open Chinwag."))
    assert said.read_text() == "--app-name=Chinwag|--|tablet\\x1b wants to join|Open Chinwag.|"


def test_missing_notification_program_is_ignored(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    asyncio.run(show_notification("a", "b"))

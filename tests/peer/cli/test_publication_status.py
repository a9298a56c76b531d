"""The warning about a publication whose broker is dropped, without a daemon."""

from contextlib import closing

import pytest

from peer.consent.grants import Grant, PublishTarget
from peer.consent.signed_grant import SignedGrant
from peer.core.persisted_records import KeepGrant, KeepTask
from peer.core.tasks.reporting.summary import describe
from peer.home.config import Config, Home, PeerTable, save_config
from peer.home.mqtt_settings import BrokerSettings, save_brokers
from peer.home.store import Store
from peer.relay.retained_topics import RetainedTopic, RetainedTopics
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target
from protocol.membership.identity import key_from_seed, peer_id
from protocol.signed_envelopes import card_id, sign_card

URLS = ("mqtt://127.0.0.1:1", "mqtt://127.0.0.1:2")


def store_task(home, seed, decision):
    """Store a task called "load" with an author of its own, and terms that publish it."""
    key = key_from_seed(seed * 32)
    columns = (Column("flow", False),)
    task = draft_task(columns, Target("y", ()), "ridge", name="load", author=peer_id(key))
    card = sign_card("task", task.encode(), key)
    task_id = card_id(card)
    grant = Grant(publish=PublishTarget(URLS[0], "load"))
    signed = SignedGrant.signed(task_id, describe(task_id, task), grant, 0.0, key, bytes.hex)
    with closing(Store(home)) as store:
        store.commit([KeepTask(task_id, card, decision), KeepGrant(task_id, signed)])


@pytest.mark.parametrize(("url", "n_warnings"), [(URLS[0], 1), (URLS[1], 0)])
def test_namesake_of_a_published_task_does_not_fail_the_command(chinwag, home, url, n_warnings):
    (home / "identity").mkdir(parents=True)
    save_config(Home(home), Config(peer=PeerTable(name="pi")))
    save_brokers(home, tuple(map(BrokerSettings, URLS)))
    RetainedTopics(home).set_active([RetainedTopic("load", URLS[0], "load/prediction")])
    store_task(home, b"a", "accepted")
    store_task(home, b"b", "left")
    ran = chinwag("relay", "leave", url)
    assert ran.code == 0, ran.err
    assert ran.err.count("no longer published") == n_warnings

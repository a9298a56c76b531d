"""A feed skips the exact topics that its own device publishes on its broker."""

import pytest

from peer.feeds.own_topics import OwnTopics
from peer.feeds.storage import MqttSettings
from peer.home.mqtt_settings import parse_broker_url
from peer.relay.retained_topics import RetainedTopic, RetainedTopics

OWN = "home/pump/prediction"


@pytest.mark.parametrize(
    ("broker", "topic_filter", "topic", "is_skipped"),
    [
        ("mqtt://nas", "#", OWN, True),
        ("mqtt://nas", "home/+/+", OWN, True),
        ("mqtts://nas", "#", OWN, True),
        ("mqtt://nas", "#", "home/pump/temp", False),
        ("mqtt://nas", "#", "chinwag/pump/abababab/prediction", False),
        ("mqtt://nas:1884", "#", OWN, False),
        ("mqtt://other", "#", OWN, False),
        ("mqtt://nas", "home/+/prediction", OWN, False),
    ],
)
def test_feed_follows_the_publications(tmp_path, broker, topic_filter, topic, is_skipped):
    settings = MqttSettings(broker=parse_broker_url(broker), topics=(topic_filter,), max_bytes=1)
    own_topics = OwnTopics(tmp_path, settings)
    assert topic not in own_topics
    RetainedTopics(tmp_path).set_active([RetainedTopic("pump", "mqtt://nas:1883", OWN)])
    assert (topic in own_topics) == is_skipped

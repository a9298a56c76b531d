"""The topics on which this device publishes, so that a feed does not record its own predictions."""

from __future__ import annotations

from pathlib import Path

from ..home.mqtt_settings import RETAINED_FILE, BrokerSettings
from ..relay.retained_topics import RetainedTopics
from ..tabular.io.source_spec import stat_source
from .storage import MqttSettings


class OwnTopics:
    """The topics that a feed skips. Each is stored before its first message is sent."""

    def __init__(self, home: Path, settings: MqttSettings) -> None:
        self._home = home
        self._broker = settings.broker
        # A filter that ends in a name such as "prediction" asks for these messages.
        self._wanted = {each.rpartition("/")[2] for each in settings.topics}
        self._stamp: object = None
        self._topics: set[str] = set()

    def __contains__(self, topic: str) -> bool:
        stamp = stat_source(str(self._home / RETAINED_FILE))
        if stamp != self._stamp:
            self._stamp = stamp
            known = RetainedTopics(self._home).list_known()
            self._topics = {each.topic for each in known if self._is_same_broker(each.broker)}
        return topic in self._topics and topic.rpartition("/")[2] not in self._wanted

    def _is_same_broker(self, url: str) -> bool:
        """Return True for the feed's broker, or for its listener of another scheme."""
        is_same_host = BrokerSettings(url).address[0] == self._broker.address[0]
        has_other_scheme = url.partition(":")[0] != self._broker.url.partition(":")[0]
        return url == self._broker.url or (is_same_host and has_other_scheme)

"""A period keeps a real reading of a running total, and the mean of a level."""

import pytest

from peer.feeds.mqtt_periods import _has_meaningful_mean


@pytest.mark.parametrize(
    "name", ["total_flow", "flow_counter", "total_distance", "power_consumption_total", "Total"]
)
def test_running_total_is_sampled(name):
    assert not _has_meaningful_mean(name)


@pytest.mark.parametrize("name", ["flow", "total_power", "total_current", "total_w", "TotalPower"])
def test_level_is_averaged(name):
    assert _has_meaningful_mean(name)

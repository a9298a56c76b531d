"""Home Assistant MQTT discovery messages for a task's model and predictions.

Each entity needs a retained message at homeassistant/COMPONENT/NODE/OBJECT/config with a stable
`unique_id`.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from typing import Any, Final, TypedDict

from .. import __version__
from ..tabular.series.reading_kinds import find_unit_in_name
from ..text.formatting import format_long_span
from .published_tasks import PublishedTask

PREFIX: Final = "homeassistant"
"""Home Assistant's default discovery topic prefix."""

ID_DIGITS: Final = 12
"""Hexadecimal digits of the device and task ids used in entity ids, enough to be unique within a
home.
"""


class _Entity(TypedDict, total=False):
    """The part of a discovery payload that differs between the entities of a task."""

    name: str
    state_topic: str
    value_template: str
    json_attributes_topic: str
    json_attributes_template: str
    entity_category: str
    device_class: str
    state_class: str
    unit_of_measurement: str
    suggested_display_precision: int


def build_discovery_messages(
    device: str,
    device_name: str,
    card: PublishedTask,
    topic: str,
    series: Mapping[str, str | None] | None = None,
) -> dict[str, dict[str, Any]]:
    """Build the MQTT discovery payloads that make a task's model status and predictions appear in
    Home Assistant, keyed by topic.

    `device` is this peer's id, `card` describes the task, and `topic` is the prefix under which the
    values are published. `series` holds the name and the unit of each series, if a forecast has
    several.
    """
    node = f"chinwag_{device[:ID_DIGITS]}_{card.id[:ID_DIGITS]}"
    device_info = {
        "identifiers": [node],
        "name": f"{card.name} on {device_name}",
        "manufacturer": "Chinwag",
        "model": card.model,
        "sw_version": __version__,
    }
    diagnostic: _Entity = {"state_topic": f"{topic}/model", "entity_category": "diagnostic"}
    configs: dict[tuple[str, str], _Entity] = {
        ("binary_sensor", "ready"): {
            "name": "Model",
            **diagnostic,
            "value_template": "{{ 'ON' if value_json.is_ready else 'OFF' }}",
        },
        ("sensor", "prediction"): {
            "name": f"{card.target or 'Rows'} predicted",
            "state_topic": f"{topic}/prediction",
            "json_attributes_topic": f"{topic}/prediction",
            "value_template": "{{ value_json.answer }}",
        },
        ("binary_sensor", "doubtful"): {
            "name": "Prediction doubtful",
            "state_topic": f"{topic}/prediction",
            "device_class": "problem",
            "value_template": "{{ 'ON' if value_json.get('is_doubtful') else 'OFF' }}",
        },
    }
    if not card.classes:
        configs["sensor", "prediction"]["state_class"] = "measurement"
    for name, label in (("score", "Score"), ("devices", "Devices"), ("rows", "Rows")):
        configs["sensor", name] = {
            "name": label,
            **diagnostic,
            "value_template": f"{{{{ value_json.{name} }}}}",
            "state_class": "measurement",
        }
    if card.forecast is not None:
        del configs["sensor", "score"]
        del configs["sensor", "prediction"]
        del configs["binary_sensor", "doubtful"]
        span = format_long_span(card.forecast.step * card.forecast.horizon)
        if series:
            configs |= _build_series_entities(series, topic, span)
        else:
            column = card.columns[1]
            configs |= _build_forecast_entities(
                column.name, column.unit, f"{topic}/prediction", span
            )
    for number, target in enumerate(card.extra_targets, 2):
        # Escapes keep the author's text from becoming template code.
        key = "".join(f"\\U{ord(character):08x}" for character in target)
        configs["sensor", f"prediction_{number}"] = {
            "name": f"{target} predicted",
            "state_topic": f"{topic}/prediction",
            "value_template": "{{ value_json.get('targets', {}).get('"
            + key
            + "', {}).get('answer') }}",
        }
    return {
        f"{PREFIX}/{component}/{node}/{name}/config": {
            **config,
            "unique_id": f"{node}_{name}",
            "availability_topic": f"{topic}/available",
            "device": device_info,
            "origin": {"name": "Chinwag", "sw_version": __version__},
        }
        for (component, name), config in configs.items()
    }


def format_series_level(name: str) -> str:
    """Return the topic level of a series. A name with special characters gets a digest instead of
    them, which keeps it distinct.
    """
    level = re.sub(r"[^A-Za-z0-9_.-]", "_", name)
    if level == name:
        return level
    return f"{level}-{_hash_name(name)}"


def _hash_name(name: str) -> str:
    return hashlib.sha256(name.encode()).hexdigest()[:ID_DIGITS]


def _build_series_entities(
    series: Mapping[str, str | None], topic: str, span: str
) -> dict[tuple[str, str], _Entity]:
    configs = {}
    for name, unit in series.items():
        entities = _build_forecast_entities(
            name, unit, f"{topic}/series/{format_series_level(name)}", span
        )
        entities["binary_sensor", "stale"]["name"] = f"{name} stale"
        for (component, entity), config in entities.items():
            configs[component, f"series_{_hash_name(name)}_{entity}"] = config
    return configs


def _build_forecast_entities(
    name: str, unit: str | None, state_topic: str, span: str
) -> dict[tuple[str, str], _Entity]:
    """Return the entities of a forecast task: its total or mean over the `span` of the horizon, its
    next value with all steps as attributes, and whether readings are unusual or stale.
    """
    problem: _Entity = {"state_topic": state_topic, "device_class": "problem"}
    entities: dict[tuple[str, str], _Entity] = {
        ("sensor", "outlook"): {
            "name": f"{name} next {span}",
            "state_topic": state_topic,
            "value_template": "{{ value_json.outlook.value if value_json.outlook else None }}",
            "json_attributes_topic": state_topic,
            "json_attributes_template": "{{ (value_json.outlook or {}) | tojson }}",
            "suggested_display_precision": 1,
        },
        ("sensor", "prediction"): {
            "name": f"{name} forecast",
            "state_topic": state_topic,
            "json_attributes_topic": state_topic,
            "value_template": "{{ value_json.answer }}",
        },
        ("binary_sensor", "unusual"): {
            "name": f"{name} unusual",
            **problem,
            "value_template": "{{ 'ON' if value_json.is_unusual else 'OFF' }}",
        },
        ("binary_sensor", "stale"): {
            "name": "Readings stale",
            **problem,
            "entity_category": "diagnostic",
            "value_template": "{{ 'ON' if value_json.is_stale else 'OFF' }}",
        },
    }
    outlook_unit = unit or find_unit_in_name(name)
    if outlook_unit:
        entities["sensor", "outlook"]["unit_of_measurement"] = outlook_unit
    if unit:
        entities["sensor", "prediction"]["unit_of_measurement"] = unit
    return entities

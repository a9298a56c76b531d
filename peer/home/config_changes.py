"""Changes to `config.toml` that keep whatever another writer has changed meanwhile.

A command may compute for minutes between reading the settings and saving them. It therefore saves
only the difference between what it read and what it wants, as a three-way merge does.
"""

from __future__ import annotations

from typing import Any

import msgspec

from .config import Config, ConfigError, Home, load_config, save_config
from .settings_lock import lock_settings


def save_changes(home: Home, before: Config | None, after: Config) -> Config:
    """Apply the changes from `before` to `after` to the latest settings, and return the result.

    `before` is None for a new home folder. Raises OSError.
    """
    with lock_settings(home.path):
        try:
            merged = merge_changes(before, after, load_config(home))
        except ConfigError:
            merged = after
        save_config(home, merged)
    return merged


def merge_changes[T](before: T | None, after: T, latest: T) -> T:
    """Return `latest` with each field and entry in which `after` differs from `before`."""
    merged: T = _merge(before, after, latest)
    return merged


def _merge(before: Any, after: Any, latest: Any) -> Any:
    if before == after:
        return latest
    if before is None or latest is None:
        return after
    if isinstance(after, msgspec.Struct):
        fields = _merge(*map(msgspec.structs.asdict, (before, after, latest)))
        return type(after)(**fields)
    if isinstance(after, dict):
        deleted = before.keys() - after.keys()
        merged = {key: value for key, value in latest.items() if key not in deleted}
        for key, value in after.items():
            if key not in before or value != before[key]:
                merged[key] = _merge(before.get(key), value, latest.get(key))
        return merged
    return after

"""The files from which this device trains, tests or answers questions. No daemon is needed."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

import msgspec

from ..feeds.storage import MediaSettings, list_feeds
from ..home.config import Home, NoPeerHere, load_config
from ..home.datasets import DatasetRegistry
from ..media.examples import get_medium
from ..tabular.io.source_spec import Source


def is_training_path(home: Path, path: Path) -> bool:
    """Return True if a task or a study reads the file `path`, or would read it if it existed.

    Raises ConfigError, ControlError or StoreError if the home folder cannot be read.
    """
    sources: list[str | None] = []
    with suppress(NoPeerHere):
        config = load_config(Home(home))
        sources.append(config.rows.source)
        for table in config.tasks.values():
            sources += [table.source, table.test]
    for feed in list_feeds(home):
        settings = feed.load_settings()
        if isinstance(settings, MediaSettings):
            location = Source.parse(settings.source).path
            if not location.is_dir():
                sources.append(settings.source)
            elif get_medium(path) and location.resolve() in Path(os.path.realpath(path)).parents:
                return True
    registry = DatasetRegistry(home)
    # Every other table is a registered dataset, so the database is rarely needed.
    if any(Source.parse(each.source).includes(path) for each in registry.list_current()):
        sources += _list_stored_sources(home, registry)
    return any(Source.parse(source).includes(path) for source in sources if source)


def _list_stored_sources(home: Path, registry: DatasetRegistry) -> list[str]:
    """Return the tables of the studies, vertical tasks and offers, which the database names."""
    from ..core.studies.stored_state import NAMESPACE, StudyLog
    from ..core.vertical.stored_state import OFFERS, TASKS, LocalOffer, VerticalTask
    from ..home.store import read_saved

    values = read_saved(home).values
    enrolments = [log.record.enrolment for log in StudyLog.load_all(values.get(NAMESPACE, {}))]
    sources = [registry.follow(each.dataset_id, each.source) for each in enrolments if each]
    for value in values.get(OFFERS, {}).values():
        sources.append(msgspec.msgpack.decode(value, type=LocalOffer).table.source)
    for value in values.get(TASKS, {}).values():
        sources.append(msgspec.msgpack.decode(value, type=VerticalTask).table.source)
    return sources

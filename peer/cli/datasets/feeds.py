"""The work of `chinwag data add`, `refresh` and `remove` for datasets that a feed keeps up to date.

The commands import this module only for such datasets. They store the feed's settings themselves,
so a password or a query never passes through the REST API. The API cannot add such a feed at all,
because the page can be opened from other computers, and a feed can connect to any address and run
any query.
"""

from __future__ import annotations

import asyncio
import os
import shlex
import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import click
from msgspec.structs import replace

from ...feeds.mqtt_columns import check_topic_filter
from ...feeds.sql_addresses import (
    SSLMODE_SCHEMES,
    is_remote_database,
    require_tls,
    resolve_tls_files,
    split_database_url,
)
from ...feeds.sql_feed import UpdateFailed, normalize_query, update_table
from ...feeds.storage import (
    Feed,
    FeedState,
    MediaSettings,
    MqttSettings,
    SqlSettings,
    choose_folder,
    describe_feed,
    find_feed,
)
from ...home.atomic_files import make_private_file
from ...home.config import Home
from ...home.datasets import Dataset, DatasetRegistry, find_by_source
from ...home.mqtt_settings import BadUrl, parse_broker_url
from ...local_api.api_client import reload_daemon
from ...relay.password_risk import find_password_risk
from ...relay.web_proxy import remember_proxy
from ...tabular.io.file_validation import source_id
from ...terminal.output import CommandOutput
from ...text.errors import ControlError, Exit
from ...text.formatting import format_duration, plural
from ...worker.dataset_registration import MAX_NAME_CHARS, NAME_PATTERN
from ..unencrypted_option import confirm_unencrypted

PASSWORD_VARIABLE: Final = "CHINWAG_FEED_PASSWORD"

DEFAULT_EVERY_S: Final = 3600
MIN_QUERY_EVERY_S: Final = 10
"""Each update starts a process and reads the whole result."""

DEFAULT_TIMEOUT_S: Final = 600
MAX_TIMEOUT_S: Final = 86_400

DEFAULT_LOG_MIB: Final = 64
"""This holds a year of ten numbers a minute."""

MAX_PERIOD_S: Final = 86_400

PROGRESS_ROWS: Final = 100_000
"""Rows between two progress lines if the output is not a terminal."""


@dataclass(frozen=True, slots=True)
class FeedOptions:
    """The options of `chinwag data add` that apply to feeds."""

    table: str | None
    query: str | None
    query_file: str | None
    timeout: int | None
    topic: tuple[str, ...]
    max_size: int | None
    ca: str | None
    every: int | None
    password_file: str | None
    unencrypted: bool | None

    def reject(self, names: tuple[str, ...], kind: str) -> None:
        """Raise UsageError if one of the named options was given."""
        for name in names:
            if getattr(self, name) not in (None, ()):
                raise click.UsageError(f"--{name.replace('_', '-')} does not apply to {kind}.")


def add_feed(
    out: CommandOutput,
    url: str,
    name: str | None,
    options: FeedOptions,
    *,
    is_replaced: bool,
    register: Callable[[str, str], Any],
) -> None:
    """Test a feed, register its table as a dataset and activate it. `register` adds a file that has
    rows, given its path and name.
    """
    if url.lower().startswith(("http:", "https:", "ftp:", "file:", "s3:")):
        raise click.UsageError(
            "A feed reads from a database or an MQTT broker. Download the file, and give its path."
        )
    is_mqtt = url.lower().startswith(("mqtt:", "mqtts:", "wss:"))
    settings: MqttSettings | SqlSettings
    if is_mqtt:
        settings = _build_mqtt_settings(out, url, options)
    else:
        settings = _build_sql_settings(out, url, options)
    name = name or _derive_name(settings)
    if len(name) > MAX_NAME_CHARS or not NAME_PATTERN.fullmatch(name):
        raise click.UsageError(
            f"--name takes up to {MAX_NAME_CHARS} letters, digits, spaces, dots, hyphens and parentheses."
        )
    feed = _choose_feed(out.home, name, "mqtt" if is_mqtt else "sql", is_replaced=is_replaced)
    is_new = not feed.folder.exists()
    # A terminated command must not leave a copy of the rows in a folder that no dataset knows.
    previous_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        feed.create_folder()
        if isinstance(settings, MqttSettings):
            settings = _keep_column_names(feed, settings)
            _probe_broker(out, settings, "")
            _register_log(out.home, feed, name)
            state = feed.load_state()
        else:
            state = _update(
                out,
                feed,
                settings,
                FeedState(),
                "",
                feed.load_state().columns if feed.is_active else [],
            )
            feed.save_state(state)
            register(str(feed.table), name)
        feed.save_settings(settings)
    except OSError as error:
        raise _make_write_error(feed, error) from None
    finally:
        if is_new and not feed.is_active:
            feed.delete_folder()
        signal.signal(signal.SIGTERM, previous_handler)
    is_running = reload_daemon(out.home)
    out.print_result(
        {"feed": describe_feed(feed, name, settings, state)},
        *_summarize(out, name, settings, state),
    )
    if not Home(out.home).config.exists():
        out.next(
            shlex.join(["chinwag", "setup", "--data", name]),
            "sets up this device, whose daemon runs the feed",
        )
    elif not is_running:
        out.next("chinwag start", "the feed runs only while the daemon does")
    out.next(
        shlex.join(["chinwag", "data", "check", name]),
        "once readings have arrived" if is_mqtt else "to see how it is read",
    )


def refresh_feed(
    out: CommandOutput,
    name: str,
    password_file: str | None,
    *,
    has_new_password: bool,
    has_new_columns: bool,
) -> None:
    """Update the table of an SQL feed now, or test the connection of an MQTT feed. A new password
    is stored only if it works.
    """
    dataset = DatasetRegistry(out.home).get(name)
    feed = None if dataset is None else find_feed(out.home, dataset.source)
    if feed is None:
        raise ControlError(
            f"There is no dataset {name!r} with a feed. A file is read again by itself.",
            "chinwag data list",
            Exit.USAGE,
        )
    settings = feed.load_settings()
    if isinstance(settings, MediaSettings):
        from .media import refresh_media

        if has_new_password or password_file or has_new_columns:
            raise click.UsageError(f"{name} has no password, and its columns do not change.")
        refresh_media(out, name, feed, settings)
        return
    state = feed.load_state()
    password = None
    if has_new_password or password_file:
        password = _read_password(out, password_file, None, name)
        if password is None:
            raise ControlError(
                "There is no terminal to ask for the password.",
                f"set {PASSWORD_VARIABLE}, or use --password-file",
                Exit.USAGE,
            )
    if isinstance(settings, MqttSettings):
        if has_new_columns:
            raise click.UsageError(
                "--new-columns does not apply to an MQTT feed, which adds columns by itself."
            )
        if password is not None and settings.broker.user is None:
            raise click.UsageError(
                "This feed has no user name. Add it again as mqtt://USER@HOST, with --replace."
            )
        settings = replace(
            settings, broker=replace(settings.broker, password=password or settings.broker.password)
        )
        settings = replace(settings, broker=remember_proxy(settings.broker))
        _probe_broker(out, settings, name)
        state.clear_failure()
    else:
        settings = replace(settings, password=password or settings.password)
        state = _update(out, feed, settings, FeedState() if has_new_columns else state, name)
        feed.save_state(state)
    try:
        feed.save_settings(settings)
    except OSError as error:
        raise _make_write_error(feed, error) from None
    reload_daemon(out.home)
    out.print_result(
        {"feed": describe_feed(feed, name, settings, state)},
        *_summarize(out, name, settings, state),
    )


def _build_sql_settings(out: CommandOutput, text: str, options: FeedOptions) -> SqlSettings:
    options.reject(("topic", "max_size"), "a database")
    if [options.table, options.query, options.query_file].count(None) != 2:
        raise click.UsageError("A database needs exactly one of --table, --query and --query-file.")
    every_s = DEFAULT_EVERY_S if options.every is None else options.every
    if every_s < MIN_QUERY_EVERY_S:
        raise click.UsageError(f"--every must be at least {MIN_QUERY_EVERY_S}s for a database.")
    timeout_s = DEFAULT_TIMEOUT_S if options.timeout is None else options.timeout
    if not 0 < timeout_s <= MAX_TIMEOUT_S:
        raise click.UsageError("--timeout must be between 1s and 1d.")
    query = options.query if options.query_file is None else _read_text(options.query_file)
    query = None if query is None else normalize_query(query)
    url, user, password = split_database_url(text)
    url = resolve_tls_files(url, options.ca)
    password = _read_password(out, options.password_file, password, user)
    if is_remote_database(url) and not options.unencrypted:
        if url.partition(":")[0] in SSLMODE_SCHEMES:
            url = require_tls(url)
        elif password is not None:
            risk = "Chinwag cannot make this driver use TLS, so the password may be readable on the way."
            confirm_unencrypted(out, risk, "give the address without a driver, if Chinwag has one")
    return SqlSettings(
        url=url,
        password=password,
        table=options.table,
        query=query,
        every_s=every_s,
        timeout_s=timeout_s,
    )


def _build_mqtt_settings(out: CommandOutput, text: str, options: FeedOptions) -> MqttSettings:
    options.reject(("table", "query", "query_file", "timeout"), "an MQTT broker")
    if not options.topic:
        raise click.UsageError("An MQTT broker needs at least one --topic, such as 'home/+/power'.")
    for topic in options.topic:
        problem = check_topic_filter(topic)
        if problem is not None:
            raise click.UsageError(f"{topic[:100]!r} is not a topic filter: {problem}.")
    if options.every is not None and not 0 < options.every <= MAX_PERIOD_S:
        raise click.UsageError("--every must be between 1s and 1d for an MQTT broker.")
    try:
        broker = parse_broker_url(text)
    except BadUrl:
        # Its message quotes the address, in which a misplaced password cannot be recognized.
        problem = "This is not the address of an MQTT broker."
        raise ControlError(
            problem, "write mqtt://USER@HOST:PORT, and give the topic with --topic", Exit.USAGE
        ) from None
    if options.ca and not broker.uses_tls:
        raise click.UsageError("--ca needs an address that begins with mqtts:// or wss://.")
    if options.password_file and not broker.user:
        raise click.UsageError(
            "--password-file needs a user name in the address, as in mqtt://USER@HOST."
        )
    password = _read_password(out, options.password_file, broker.password, broker.user)
    broker = replace(
        broker, password=password, authority=options.ca and str(Path(options.ca).absolute())
    )
    risk = find_password_risk(broker)
    if risk and not options.unencrypted:
        confirm_unencrypted(out, risk, "use mqtts://")
    max_bytes = (options.max_size or DEFAULT_LOG_MIB) * 2**20
    return MqttSettings(
        broker=remember_proxy(broker),
        topics=tuple(dict.fromkeys(options.topic)),
        every_s=options.every,
        max_bytes=max_bytes,
    )


def _read_password(
    out: CommandOutput, file: str | None, in_url: str | None, user: str | None
) -> str | None:
    """Return the password of `user` from a file, the address, the environment or a prompt, in this
    order.
    """
    if file is not None:
        return _read_text(file).rstrip("\r\n")
    if in_url is not None or user is None:
        return in_url
    if PASSWORD_VARIABLE in os.environ or not out.is_terminal:
        return os.environ.get(PASSWORD_VARIABLE) or None
    password: str = click.prompt(
        f"Password for {user}", hide_input=True, default="", show_default=False, err=True
    )
    return password or None


def _read_text(file: str) -> str:
    try:
        return Path(file).read_text("utf-8-sig")
    except OSError, UnicodeDecodeError:
        raise ControlError(
            f"{file} cannot be read as UTF-8 text.", "save it as UTF-8", Exit.USAGE
        ) from None


def _derive_name(settings: SqlSettings | MqttSettings) -> str:
    """Name a dataset after its table, its database or the literal levels of its first topic."""
    if isinstance(settings, MqttSettings):
        text = settings.topics[0]
    elif settings.table is not None:
        text = settings.table.rpartition(".")[2]
    else:
        text = Path(settings.address).stem
    words = "".join(character if character.isalnum() else " " for character in text).split()
    return "-".join(words)[:60] or "feed"


def _choose_feed(home: Path, name: str, kind: str, *, is_replaced: bool) -> Feed:
    """Return the folder for a new feed, which is the present one if it replaces a feed."""
    dataset = DatasetRegistry(home).get(name)
    if dataset is None:
        if is_replaced:
            raise ControlError(
                "--replace needs the name of an existing dataset.", "chinwag data list", Exit.USAGE
            )
        return choose_folder(home, kind, name)
    if not is_replaced:
        raise ControlError(
            f"There is already a dataset {name}.",
            "choose another --name, or add --name and --replace",
            Exit.USAGE,
        )
    feed = find_feed(home, dataset.source)
    if feed is not None and feed.kind == kind:
        return feed
    if kind == "mqtt":
        problem = f"An MQTT feed starts without rows, so it cannot replace the table of {name}."
        raise ControlError(problem, "choose another --name", Exit.USAGE)
    return choose_folder(home, kind, name)


def _keep_column_names(feed: Feed, settings: MqttSettings) -> MqttSettings:
    """Return the settings with the filters of the feed that they replace, if it has recorded
    anything.
    """
    try:
        previous = feed.load_settings()
    except ControlError:
        return settings
    if not isinstance(previous, MqttSettings) or not feed.load_state().columns:
        return settings
    generations = dict.fromkeys([*previous.earlier_topics, previous.topics])
    return replace(settings, earlier_topics=tuple(generations))


def _register_log(home: Path, feed: Feed, name: str) -> None:
    """Register the table of an MQTT feed, which cannot be inspected like other files before it has
    rows.
    """
    source = str(feed.table)
    make_private_file(feed.table)
    with DatasetRegistry(home).edit() as datasets:
        dataset = find_by_source(datasets, source)
        if dataset is None:
            key = source_id(source)
            dataset = Dataset(
                id=key,
                name=name,
                source=source,
                budget=key,
                origins=[key],
                parts=[""],
                is_migrated=True,
            )
            datasets.append(dataset)
        dataset.name = name
        dataset.is_kept = True
        dataset.is_removed = False


def _probe_broker(out: CommandOutput, settings: MqttSettings, name: str) -> None:
    from ...feeds.mqtt_feed import probe_topics

    with out.busy(f"trying {settings.address}"):
        asyncio.run(probe_topics(settings, name))


def _update(
    out: CommandOutput,
    feed: Feed,
    settings: SqlSettings,
    previous: FeedState,
    name: str,
    replaced: Sequence[str] = (),
) -> FeedState:
    try:
        with _show_rows(out, f"reading {settings.address}") as on_progress:
            return asyncio.run(
                update_table(feed, settings, previous, name, on_progress, replaced_columns=replaced)
            )
    except UpdateFailed as failure:
        if failure.kind == "login" and settings.password is None:
            failure.next = f"give the password in {PASSWORD_VARIABLE} or with --password-file"
        elif failure.kind == "tls" and not name and settings.url.endswith("sslmode=require"):
            failure.next = "turn on TLS at the server; or, on a network that you trust, add --unencrypted or ?sslmode=disable"
        raise


@contextmanager
def _show_rows(out: CommandOutput, message: str) -> Iterator[Callable[[int], None]]:
    """Yield a callback that shows how many rows have been read. Their total is unknown until the
    end.
    """
    if out.is_terminal and not out.settings.is_quiet:
        with out.console().status("reading the database") as status:
            yield lambda rows: status.update(f"reading the database: {plural(rows, 'row')}")
        return
    out.note(message)

    noted_rows = 0

    def note_rows(rows: int) -> None:
        nonlocal noted_rows
        if rows >= noted_rows + PROGRESS_ROWS:
            noted_rows += PROGRESS_ROWS
            out.note(f"{message}: {plural(noted_rows, 'row')}")

    yield note_rows


def _make_write_error(feed: Feed, error: OSError) -> ControlError:
    problem = f"{feed.folder} cannot be written: {error.strerror}."
    return ControlError(problem, "free some disk space", Exit.FAILED)


def _summarize(
    out: CommandOutput, name: str, settings: SqlSettings | MqttSettings, state: FeedState
) -> list[str]:
    subject = f"The dataset {out.strong(name)}"
    if isinstance(settings, SqlSettings):
        size = f"{plural(state.rows, 'row')} and {plural(len(state.columns), 'column')}"
        lines = [
            f"{subject} holds {size} from {settings.address}. It is updated every {format_duration(settings.every_s)}."
        ]
        return [*lines, *filter(None, [state.warning])]
    unit = "message" if settings.every_s is None else format_duration(settings.every_s)
    lines = [
        f"{subject} records {', '.join(settings.topics)} from {settings.address}, one row per {unit}.",
        f"Its oldest rows are dropped when it reaches {settings.max_bytes // 2**20} MiB.",
    ]
    if settings.broker.user and not settings.broker.uses_tls:
        lines.append(
            "The password and the readings travel unencrypted. Use mqtts:// if it is available."
        )
    return lines

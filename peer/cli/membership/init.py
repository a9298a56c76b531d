"""The `chinwag init` command, which creates a peer's identity and configuration in a new
single-member network.
"""

from __future__ import annotations

import os
import socket
import time
from dataclasses import asdict
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from ...client.sources import resolve_storable_source
from ...client.task_lookup import load_saved_task
from ...local_api.api_client import Control
from ...terminal.output import CommandOutput, get_output
from ...text.errors import ControlError, Exit
from ...text.formatting import format_list, plural
from ..datasets.commands import format_profile
from ..datasets.media_options import describe_unread_media
from ..datasets.options import extend_map_suggestion, select_sheet, sheet_option
from ..datasets.profile_cache import cache_profile, load_profile
from ..root_command import Command

if TYPE_CHECKING:
    from protocol.membership.identity import Identity

    from ...home.config import Config, Home


data_option = click.option(
    "--data",
    "source",
    metavar="FILE",
    help="Local data: a CSV file, or sklearn:NAME (iris, digits, wine, …).",
)
target_option = click.option("--target", metavar="COLUMN", help="Column to predict.")
name_option = click.option("--name", help="Name shown to other devices (default: the host name).")
updates_option = click.option(
    "--updates",
    type=click.Choice(["batched", "per-site", "immediate"]),
    help="Update policy of new tasks and studies: per-site for an organisation's records, batched for a person's or a household's, "
    "immediate if all the devices are yours.",
)


class Initialized(NamedTuple):
    """The outcome of `init`: its JSON result, its lines of text, and a command that resolves a
    problem with a task's data, if any.
    """

    result: dict[str, Any]
    lines: list[str]
    remedy: str | None
    data_lines: list[str]
    """A short version of `lines` that concerns only the data and its problems."""


@click.command(cls=Command)
@data_option
@target_option
@sheet_option
@name_option
@updates_option
@click.option(
    "--force",
    is_flag=True,
    help="Create a new network even if this device belongs to one. The old identity is backed up.",
)
def init(
    source: str | None,
    sheet: str | None,
    target: str | None,
    name: str | None,
    updates: str | None,
    force: bool,
) -> None:
    """Set up this device as a peer.

    This shares nothing. Running it again changes only the options that you pass.
    """
    from ...home.config import Home

    out = get_output()
    result, lines, remedy, _ = initialize(
        out, select_sheet(out, source, sheet), target, name, updates, force=force
    )
    if result["is_new"]:
        lines.insert(
            1,
            "It is the only member of its network until it invites another device or joins another network.",
        )
    out.print_result(result, *lines)
    command = remedy or ("chinwag status" if Home(out.home).control.exists() else "chinwag start")
    if result["is_new"]:
        out.next(command, "then, in another terminal: chinwag invite, or chinwag join LINK")
    else:
        out.next(command, "")


def initialize(
    out: CommandOutput,
    source: str | None,
    target: str | None,
    name: str | None,
    updates: str | None,
    *,
    force: bool = False,
) -> Initialized:
    """Create the peer's configuration and identity if they are missing, and apply the options that
    are not None.
    """
    from protocol.membership.identity import format_short_id

    from ...home.config import Home
    from ...home.config_changes import save_changes
    from ...home.default_updates import with_default_updates

    home = Home(out.home)
    before, config = prepare_config(home, source, target, name)
    # Read the file first, so that nothing is created if it is unusable.
    if source is not None and config.rows.source is not None:
        profile = load_profile(out, config.rows.source, target)
    else:
        profile = None
    if updates is None and needs_update_policy(out):
        updates = ask_for_update_policy(out)
    if updates is not None:
        config = with_default_updates(config, updates)
    identity, is_new = _ensure_identity(home, force)
    config, task_messages, remedy = _update_task_sources(home, before, config)
    if config != before:
        save_changes(home, before, config)
    notes = []
    if profile is not None:
        assert config.rows.source is not None
        cache_profile(home.path, profile)
        notes = _register_default_dataset(home, config.rows.source)
        notes += describe_unread_media(config.rows.source)
    lines = [
        f"{out.strong(config.peer.name)} {format_short_id(identity.peer)} is {'now' if is_new else 'already'} a peer; its "
        f"home is {home.path}"
    ]
    if updates is not None:
        lines.append(
            f"New tasks and studies use --updates {updates}. To change that: chinwag init --updates POLICY"
        )
    if profile is not None:
        lines += format_profile(out, profile)
    result: dict[str, Any] = {
        "home": str(home.path),
        "name": config.peer.name,
        "peer": identity.peer.hex(),
        "short": format_short_id(identity.peer),
    }
    result |= {
        "network": identity.network.hex(),
        "is_new": is_new,
        "report": asdict(profile) if profile else None,
    }
    lines += notes
    lines += task_messages if config.tasks else ["Nothing is shared yet."]
    data_lines = [*notes, *task_messages]
    if profile is not None:
        names = format_list(column.name for column in profile.columns)
        data_lines = [
            f"The data has {plural(profile.rows, 'row')} of {names}.",
            *profile.notes,
            *data_lines,
        ]
    return Initialized(result, lines, remedy, data_lines)


def _register_default_dataset(home: Home, source: str) -> list[str]:
    """Register the default data file as a dataset, and return notes for the owner."""
    from ...home.datasets import DatasetRegistry
    from ...worker.dataset_registration import describe_shared_budget, register_source

    dataset = register_source(home.path, source, adopt_layout=True)
    return describe_shared_budget(DatasetRegistry(home.path).load(), dataset)


def needs_update_policy(out: CommandOutput) -> bool:
    """Return True if a person is setting up a new device, and no policy has been chosen for it."""
    from ...home.config import Home
    from ...home.default_updates import ENVIRONMENT_VARIABLE

    is_new = not Home(out.home).config.exists()
    return is_new and out.is_terminal and not os.environ.get(ENVIRONMENT_VARIABLE)


def ask_for_update_policy(out: CommandOutput) -> str:
    """Ask whose data the device holds, and return the update policy that suits the answer."""
    from ...home.default_updates import CHOICES, GOSSIP_CAVEAT, QUESTION, STRICTEST

    out.print_info(out.strong(QUESTION))
    for number, choice in enumerate(CHOICES, start=1):
        out.print_info(f"  {number}  {choice.summary}")
    out.print_info(GOSSIP_CAVEAT)
    default = [choice.updates for choice in CHOICES].index(STRICTEST) + 1
    answer: int = click.prompt(
        "Choose", type=click.IntRange(1, len(CHOICES)), default=default, err=True
    )
    return CHOICES[answer - 1].updates


def _update_task_sources(
    home: Home, before: Config | None, config: Config
) -> tuple[Config, list[str], str | None]:
    """After the default data file changes, point the tasks that used it to the new file, provided
    that it has the columns they need.

    Return the updated configuration, messages for the user and a suggested command, if any.
    """
    import msgspec

    from ...learning.errors import DataError
    from ...tabular.io.file_validation import source_label
    from ...tabular.io.table import read_table
    from ...tabular.mapping.column_mapping import locate_columns

    old, new = before.rows.source if before is not None else None, config.rows.source
    if old is None or new is None or old == new:
        return config, [], None
    tasks, messages, remedy = dict(config.tasks), [], None
    for key, table in config.tasks.items():
        if table.source not in (None, old):
            continue
        try:
            _, task, _ = load_saved_task(home.path, key)
            locate_columns(task, read_table(new), table.map, needs_target=task.has_target)
        except ControlError:  # This device has not received the task yet.
            continue
        except DataError as error:
            tasks[key] = msgspec.structs.replace(table, source=old)
            messages.append(
                f"The task {task.name} stays with {source_label(old)}: {error.sentence}"
            )
            remedy = extend_map_suggestion(error.next, task.name, {"source": new}, {})
        else:
            tasks[key] = msgspec.structs.replace(table, source=new)
            messages.append(f"The task {task.name} learns from {source_label(new)} from now on.")
    return msgspec.structs.replace(config, tasks=tasks), messages, remedy


def _ensure_identity(home: Home, force: bool) -> tuple[Identity, bool]:
    """Load or create this peer's key and certificates, and return them with a flag that is True if
    they are new.

    `force` creates new ones in any case. Raise ControlError if that would replace the identity of a
    running daemon.
    """
    from protocol.membership.identity import ROOT_SINCE, found_network

    from ...home.config import NoPeerHere, load_identity, save_identity

    if not force:
        try:
            return load_identity(home), False
        except NoPeerHere:
            pass
    elif home.control.exists() and Control.of(home.path).is_answering():
        raise ControlError("The daemon of this identity is running.", "chinwag stop", Exit.REFUSED)
    identity = found_network(
        os.urandom(32), os.urandom(32), os.urandom(32), time.time(), ROOT_SINCE
    )
    save_identity(home, identity)
    return identity, True


def ensure_peer(home: Home) -> None:
    """Create a default configuration and a cryptographic identity in the peer's home folder, unless
    they already exist.
    """
    update_config(home, None, None, None)
    _ensure_identity(home, force=False)


def update_config(home: Home, source: str | None, target: str | None, name: str | None) -> Config:
    """Save the default data file, target column and device name to config.toml, skipping any that
    is None. Return the configuration.
    """
    from ...home.config_changes import save_changes

    before, config = prepare_config(home, source, target, name)
    if config != before:
        save_changes(home, before, config)
    return config


def prepare_config(
    home: Home, source: str | None, target: str | None, name: str | None
) -> tuple[Config | None, Config]:
    """Return the current configuration (or None) and an unsaved copy with the given data file,
    target column and device name.

    Raise UsageError for an invalid name and ControlError for a path that cannot be stored.
    """
    import msgspec

    from ...home.config import Config, NoPeerHere, PeerTable, RowsTable, load_config

    try:
        before = load_config(home)
    except NoPeerHere:
        before = None
    config = before or Config(peer=_apply_name(PeerTable, name or get_host_name()))
    changed: dict[str, Any] = {}
    if name is not None and name != config.peer.name:
        changed["peer"] = _apply_name(
            lambda name: msgspec.structs.replace(config.peer, name=name), name
        )
    if source is not None or target is not None:
        changed["rows"] = RowsTable(
            resolve_storable_source(source) if source is not None else config.rows.source,
            target or config.rows.target,
        )
    return before, msgspec.structs.replace(config, **changed)


def _apply_name(make: Any, name: str) -> Any:
    try:
        return make(name=name)
    except ValueError as error:
        raise click.UsageError(f"Invalid device name: {error}.") from None


def get_host_name() -> str:
    """Return the short host name, limited to 64 printable ASCII characters so that it is valid in a
    peer record.
    """
    name = "".join(
        c for c in socket.gethostname().partition(".")[0] if c.isascii() and c.isprintable()
    )
    return name[:64] or "peer"

"""Generate systemd units: a user unit, or a sandboxed system unit."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from .service_definition import (
    RESTART_DELAY_S,
    SERVICE_NAME,
    STOP_TIMEOUT_S,
    Argv,
    ServicePlan,
    ServiceTarget,
)

WATCHDOG_TIMEOUT_S: Final = 60
"""Watchdog timeout. The daemon notifies systemd at half this interval, from an event loop that
never blocks for seconds.
"""

# `chinwag service show` compares installed units with these templates, so any edit, even to a
# comment, marks them as outdated.
UNIT_TEMPLATE: Final = f"""\
# Written by: chinwag service install
[Unit]
Description=Chinwag, which learns with the devices around
{{after}}
[Service]
Type=notify
{{account}}ExecStart={{start}}
ExecReload={{reload}}
Restart=on-failure
RestartSec={RESTART_DELAY_S}
# Wrong settings do not mend themselves.
RestartPreventExitStatus=2
WatchdogSec={WATCHDOG_TIMEOUT_S}
TimeoutStopSec={STOP_TIMEOUT_S}
UMask=0077
NoNewPrivileges=yes
{{limits}}
[Install]
WantedBy={{target}}
"""

# MemoryDenyWriteExecute is omitted, because decoding sounds and some PyTorch operations generate
# machine code.
SANDBOX_TEMPLATE: Final = """\

# It reads the rows where they lie, and writes to its own folder only.
ProtectSystem=strict
ProtectHome=read-only
ReadWritePaths={home}
PrivateTmp=yes
PrivateDevices=yes
ProtectProc=invisible
ProtectClock=yes
ProtectControlGroups=yes
ProtectHostname=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
# It talks to other devices, to this one's commands, and asks which networks there are.
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX AF_NETLINK
CapabilityBoundingSet=
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
LockPersonality=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallFilter=~@privileged
SystemCallErrorNumber=EPERM
"""

ENCODER_CACHE_TEMPLATE: Final = """\
# Encoders are downloaded to the owner's Hugging Face cache. Only a folder that exists can be made
# writable, so it is first created outside the sandbox, as the owner.
ExecStartPre=-+{create}
ReadWritePaths={folders}
"""

ENCODER_CACHE_FOLDERS: Final = ("hub", "xet")
"""The folders to which a download writes. The owner's access token beside them stays read-only."""

RUNTIME_DIR: Final = Path("/run/systemd/system")
"""Directory that exists while systemd is running (sd_booted(3))."""


def build_user_plan(
    peer: ServiceTarget, environment: Mapping[str, str] = os.environ
) -> ServicePlan:
    """Return the unit file and commands that run the peer as an unprivileged systemd user service,
    which keeps running after logout.
    """
    folder = (
        Path(environment.get("XDG_CONFIG_HOME") or Path.home() / ".config") / "systemd" / "user"
    )
    text = _render_unit(peer, "default.target")
    return _build_plan(peer, folder, text, ("--user",), ("loginctl", "enable-linger", peer.account))


def build_system_plan(peer: ServiceTarget) -> ServicePlan:
    """Return the unit file and commands that run the peer as a sandboxed systemd system service
    under its owner's account.
    """
    limits = SANDBOX_TEMPLATE.format(
        home=" ".join(quote_value(str(path)) for path in (peer.home, peer.updates) if path)
    )
    if peer.model_cache is not None:
        folders = [str(peer.model_cache / name) for name in ENCODER_CACHE_FOLDERS]
        limits += ENCODER_CACHE_TEMPLATE.format(
            create=_format_command(("runuser", "-u", peer.account, "--", "mkdir", "-p", *folders)),
            # The minus sign lets the service start without the folder.
            folders=" ".join(quote_value(f"-{folder}") for folder in folders),
        )
    text = _render_unit(
        peer,
        "multi-user.target",
        after="After=network.target\n",
        account=f"User={peer.account}\n",
        limits=limits,
    )
    return _build_plan(peer, Path("/etc/systemd/system"), text, (), ())


def _build_plan(
    peer: ServiceTarget, folder: Path, text: str, scope_flags: Argv, linger: Argv
) -> ServicePlan:
    control = ("systemctl", *scope_flags)
    return ServicePlan(
        "systemd",
        folder / f"{SERVICE_NAME}.service",
        text,
        f"--home {_quote_argument(str(peer.home))} start",
        enable_commands=((*control, "daemon-reload"), (*control, "enable", "--now", SERVICE_NAME)),
        disable_commands=((*control, "disable", "--now", SERVICE_NAME),),
        query_command=(*control, "is-enabled", "--quiet", SERVICE_NAME),
        status_command=" ".join((*control, "status", SERVICE_NAME)),
        remedy=" ".join(("journalctl", *scope_flags, "--unit", SERVICE_NAME)),
        linger_command=linger,
        runtime_dir=RUNTIME_DIR,
    )


def _render_unit(
    peer: ServiceTarget, target: str, *, after: str = "", account: str = "", limits: str = ""
) -> str:
    # --quiet keeps individual exchanges out of the journal; `chinwag watch` shows them.
    start = _format_command(peer.build_command("start", "--quiet"))
    reload = _format_command(peer.build_command("reload"))
    return UNIT_TEMPLATE.format(
        start=start, reload=reload, target=target, after=after, account=account, limits=limits
    )


def _format_command(argv: Argv) -> str:
    program, *arguments = argv
    return " ".join((quote_value(program), *map(_quote_argument, arguments)))


def _quote_argument(value: str) -> str:
    """Quote a command argument, also escaping `$` because systemd expands variables in
    arguments.
    """
    return quote_value(value.replace("$", "$$"))


def quote_value(value: str) -> str:
    """Quote a value for a unit file (systemd.syntax(7)) and escape specifiers (systemd.unit(5))."""
    if re.fullmatch(r"[\w@+=:,./$-]+", value, re.ASCII):
        return value
    escaped = value.translate(
        {ord("\\"): "\\\\", ord('"'): '\\"', ord("\n"): "\\n", ord("%"): "%%"}
    )
    return f'"{escaped}"'

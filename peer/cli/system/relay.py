"""The `chinwag relay` commands, which connect devices on different networks through an MQTT
broker.
"""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import TYPE_CHECKING

import click

from ...client import routes
from ...client.responses import unwrap_response, view_response
from ...local_api.api_client import Control, reload_daemon
from ...relay.password_risk import find_password_risk
from ...terminal.output import CommandOutput, get_output
from ...text.errors import ControlError, Exit
from ...text.formatting import plural
from ...text.user_messages import get_cause
from ..publication_status import warn_of_ended_publications
from ..root_command import EXISTING_FILE, Group
from ..unencrypted_option import confirm_unencrypted, unencrypted_option

if TYPE_CHECKING:
    from ...home.mqtt_settings import BrokerSettings
    from ...schemas.responses import Relay


@click.group(
    cls=Group,
    invoke_without_command=True,
    short_help="Connect to remote devices through an MQTT broker.",
)
@click.pass_context
def relay(context: click.Context) -> None:
    """Connect devices that cannot reach each other directly through a shared MQTT broker, such as
    Home Assistant's. Traffic is encrypted end to end, so the broker learns neither its content nor
    the identities of your devices.

    Without a subcommand, list the configured brokers.
    """
    if context.invoked_subcommand is not None:
        return
    from ...home.mqtt_settings import EXAMPLE, load_brokers

    out = get_output()
    try:
        relays = routes.STATUS.call(Control.of(out.home)).relays or []
    except ControlError:
        brokers = load_brokers(out.home)
        relays = view_response([{"url": broker.url, "is_connected": None} for broker in brokers])
    out.print_result(
        {"relays": [unwrap_response(entry) for entry in relays]},
        *([format_broker_status(out, entry) for entry in relays] or ["No broker is used."]),
    )
    if not relays:
        out.next(EXAMPLE)


@relay.command()
@click.argument("url", metavar="URL")
@click.option("--user", help="User name at the broker. It may also be given as mqtts://user@host.")
@click.option(
    "--password-file",
    type=EXISTING_FILE,
    help="File containing the password (default: prompt for it).",
)
@click.option("--ca", type=EXISTING_FILE, help="CA certificate used to verify the broker.")
@click.option("--cert", type=EXISTING_FILE, help="Client certificate, if the broker requires one.")
@click.option("--key", type=EXISTING_FILE, help="Private key of the client certificate.")
@click.option(
    "--pin",
    metavar="HASH",
    help="SHA-256 fingerprint that the broker's certificate must match, as printed by `relay serve`.",
)
@unencrypted_option
def use(
    url: str,
    user: str | None,
    password_file: str | None,
    ca: str | None,
    cert: str | None,
    key: str | None,
    pin: str | None,
    unencrypted: bool | None,
) -> None:
    """Test and add the broker at URL.

    An example URL is mqtts://homeassistant.local:8883. Run the same command on each device. Where
    only web traffic is allowed, use wss://HOST, which goes through the proxy in HTTPS_PROXY.
    """
    import msgspec

    from ...home.mqtt_settings import BadUrl, parse_broker_url
    from ...relay.broker_probe import save_probed_broker
    from ...relay.web_proxy import describe_proxy, find_proxy

    out = get_output()
    try:
        broker = parse_broker_url(url)
    except BadUrl as error:
        raise ControlError(error.why, "chinwag relay use mqtts://HOST", Exit.USAGE) from None
    ca, cert, key = (str(Path(file).absolute()) if file else None for file in (ca, cert, key))
    broker = msgspec.structs.replace(
        broker, user=user or broker.user, authority=ca, certificate=cert, key=key, pin=pin
    )
    if password_file:
        broker = msgspec.structs.replace(
            broker, password=Path(password_file).read_text("utf-8").strip()
        )
    elif broker.user and broker.password is None and out.is_terminal:
        broker = _prompt_credentials(broker)
    failure = _try_broker(out, broker, unencrypted)
    if get_cause(failure) == "login" and broker.password is None and out.is_terminal:
        broker = _prompt_credentials(broker)
        failure = _try_broker(out, broker, unencrypted)
    save_probed_broker(out.home, broker, failure)
    lines = [f"This device can be reached through {broker.url}, and reaches others there."]
    if (proxy := find_proxy(broker)) is not None:
        lines.append(
            f"It is reached through the proxy {describe_proxy(proxy)}, which is saved for the daemon."
        )
    if broker.user and not broker.uses_tls:
        lines.append(
            "Chinwag's traffic is encrypted, but the broker's user name and password are not. Use mqtts:// if it is available."
        )
    out.print_result({"url": broker.url, "is_used": True}, *lines)
    reload_daemon(out.home)
    warn_of_ended_publications(out)
    options = {"--user": broker.user, "--ca": ca and Path(ca).name, "--pin": pin}
    words = [word for option, value in options.items() if value for word in (option, value)]
    if find_password_risk(broker):
        words.append("--unencrypted")
    out.next(shlex.join(["chinwag", "relay", "use", broker.url, *words]), "on your other devices")


def _try_broker(out: CommandOutput, broker: BrokerSettings, unencrypted: bool | None) -> str | None:
    """Return the broker's first failure, if any. A password travels without TLS only if the owner
    says so.
    """
    import asyncio

    from ...home.mqtt_settings import load_brokers
    from ...relay.broker_probe import probe_broker

    risk = find_password_risk(broker, load_brokers(out.home))
    if risk and not unencrypted:
        confirm_unencrypted(out, risk, "use mqtts://")
    with out.busy("trying the broker …"):
        return asyncio.run(probe_broker(broker))


@relay.command()
@click.option(
    "--port", type=click.IntRange(1, 65535), default=8883, show_default=True, help="TCP port."
)
def serve(port: int) -> None:
    """Run a broker on this device.

    Use this when other devices can reach this one but not each other. The broker requires Mosquitto
    and runs while Chinwag does. New invites include its address. To stop it, run
    `chinwag relay leave`.
    """
    import socket

    import msgspec

    from ...home.mqtt_settings import load_brokers, save_brokers
    from ...relay.mosquitto import create_broker_credentials, find_mosquitto

    out = get_output()
    find_mosquitto()
    before = load_brokers(out.home)
    own = next((broker for broker in before if broker.is_own), None)
    if own is None or own.address[1] != port:
        with socket.socket() as free:
            try:
                free.bind(("", port))
            except OSError as error:
                raise ControlError(
                    f"TCP port {port} cannot be used: {error.strerror}.",
                    "chinwag relay serve --port PORT",
                    Exit.FAILED,
                ) from None
        others = tuple(broker for broker in before if not broker.is_own)
        # Reuse the certificate and password, so that existing clients only need the new port.
        if own is not None:
            own = msgspec.structs.replace(own, url=f"mqtts://127.0.0.1:{port}")
        else:
            own = create_broker_credentials(out.home, port)
        save_brokers(out.home, (*others, own))
        reload_daemon(out.home)
    try:
        hosts = [
            address.rpartition(":")[0]
            for address in routes.STATUS.call(Control.of(out.home)).addresses
        ]
    except ControlError:
        hosts = []
    command = f"chinwag relay use mqtts://{own.user}:{own.password}@{hosts[0] if hosts else 'HOST'}:{port} --pin {own.pin}"
    lines = [
        f"This device is a broker on TCP port {port}, while Chinwag runs.",
        "Devices that you invite from now on will use it. On your other devices, run:",
    ]
    out.print_result({"port": port, "command": command}, *lines, "", f"  {command}", "")
    warn_of_ended_publications(out)
    out.next("chinwag relay", "to see who is there")


@relay.command()
@click.argument("url", metavar="URL", required=False)
def leave(url: str | None) -> None:
    """Stop using the broker at URL, or all brokers."""
    from ...home.mqtt_settings import BadUrl, parse_broker_url
    from ...relay.broker_probe import remove_saved_broker

    out = get_output()
    try:
        removed = parse_broker_url(url).url if url else None
    except BadUrl as error:
        raise ControlError(error.why, "chinwag relay", Exit.USAGE) from None
    remaining = remove_saved_broker(out.home, removed)
    out.print_result(
        {"relays": [broker.url for broker in remaining]},
        "Stopped using the broker." if removed else "Stopped using all brokers.",
    )
    reload_daemon(out.home)
    warn_of_ended_publications(out)


def format_broker_status(out: CommandOutput, status: Relay) -> str:
    """Format the connection status of a broker as one line."""
    if status.is_connected is None:
        return f"{status.url}  (the daemon is not running)"
    if not status.is_connected:
        return f"{status.url}  {out.bad('not reached')}: {status.trouble or 'still trying'}"
    members, links = plural(status.members, "device"), plural(status.links, "link")
    trouble = f", but {status.trouble}" if status.trouble else ""
    return f"{status.url}  {out.good('connected')}, {members} there, {links} through it{trouble}"


def _prompt_credentials(broker: BrokerSettings) -> BrokerSettings:
    import msgspec

    user = broker.user or click.prompt("User at the broker", err=True)
    return msgspec.structs.replace(
        broker, user=user, password=click.prompt(f"Password of {user}", hide_input=True, err=True)
    )

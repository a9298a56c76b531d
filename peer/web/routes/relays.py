"""REST endpoints that add and remove the MQTT brokers used to relay connections."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from starlette.requests import Request

from ...home.mqtt_settings import BadUrl, BrokerSettings, load_brokers, parse_broker_url
from ...relay.password_risk import find_password_risk
from ...schemas.requests import RequestModel
from ...schemas.responses import ResponseModel
from ...text.errors import ControlError, Exit
from ..routing import ApiRoute, json_route

if TYPE_CHECKING:
    from ...daemon.process_lifecycle import Daemon


class NewRelay(RequestModel, frozen=True):
    """A broker to add, with a URL such as mqtts://host:8883 and optional credentials.

    `authority` is the local path of the CA certificate. `certificate` and `key` are the paths of a
    client certificate and its key. `unencrypted` allows the password to reach another computer
    without TLS.
    """

    url: str
    user: str | None = None
    password: str | None = None
    authority: str | None = None
    certificate: str | None = None
    key: str | None = None
    unencrypted: bool = False


class OldRelay(RequestModel, frozen=True):
    """A request to stop using the MQTT broker at `url`."""

    url: str


class RelayNamed(ResponseModel, frozen=True):
    """The normalized URL of the broker that the request referred to."""

    url: str


def routes(daemon: Daemon) -> list[ApiRoute]:
    async def use(request: Request, params: NewRelay) -> RelayNamed:
        """Test an MQTT broker and add it as a relay."""
        from ...relay.broker_probe import probe_broker, save_probed_broker

        broker = _parse_requested_url(params.url)
        files = {name: getattr(params, name) for name in ("authority", "certificate", "key")}
        broker = msgspec.structs.replace(
            broker,
            user=params.user or broker.user,
            password=params.password or broker.password,
            **files,
        )
        risk = find_password_risk(broker, load_brokers(daemon.home.path))
        if risk and not params.unencrypted:
            problem = f"{risk} Use mqtts://, or allow an unencrypted password."
            raise ControlError(problem, "chinwag relay use URL --unencrypted", Exit.USAGE)
        save_probed_broker(daemon.home.path, broker, await probe_broker(broker))
        await daemon.reload()
        return RelayNamed(url=broker.url)

    async def leave(request: Request, params: OldRelay) -> RelayNamed:
        """Stop using an MQTT broker."""
        from ...relay.broker_probe import remove_saved_broker

        url = _parse_requested_url(params.url).url
        remove_saved_broker(daemon.home.path, url)
        await daemon.reload()
        return RelayNamed(url=url)

    return [
        json_route("POST", "/relays", use, command="chinwag relay use"),
        json_route("POST", "/relays/leave", leave, command="chinwag relay leave"),
    ]


def _parse_requested_url(url: str) -> BrokerSettings:
    """Parse a broker URL. Raises ControlError if it is invalid."""
    try:
        return parse_broker_url(url)
    except BadUrl as error:
        raise ControlError(error.why, "chinwag relay use mqtts://HOST", Exit.USAGE) from None

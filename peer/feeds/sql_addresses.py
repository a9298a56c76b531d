"""Parsing of database addresses. No message repeats an address that was not understood, because any
part of it may be a password.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final
from urllib.parse import parse_qsl, unquote, urlencode

from ..home.local_hosts import is_loopback_host
from ..text.errors import ControlError, Exit
from .storage import SqlSettings

URL: Final = re.compile(
    r"(?P<scheme>[\w+]+)://(?:(?P<user>[^:/]*)(?::(?P<password>.*))?@)?(?P<rest>[^@]*)", re.DOTALL
)
"""The password extends to the last @, so that no part of it can be taken for the host."""

PASSWORD_OPTION: Final = re.compile(
    r"(?<=[?&])(?:password|passwd|pwd)=(?P<password>[^&]*)&?", re.IGNORECASE
)

SECRET_OPTION: Final = re.compile(
    r"[?&;]\w*(?:password|passwd|pwd|secret|token|odbc_connect)=(?P<secret>[^&]+)", re.IGNORECASE
)

LOCATION: Final = re.compile(r"(\[[\w:.%]+\]|[\w.%\\-]*)(:\d{1,5})?(/[^?;=&]*)?(\?.*)?")
"""Pattern for what follows the login: a host, a port, a database and options."""

FILE_OPTIONS: Final = (
    "sslrootcert",
    "sslcert",
    "sslkey",
    "sslcrl",
    "passfile",
    "ssl_ca",
    "ssl_capath",
    "ssl_cert",
    "ssl_key",
)

AUTHORITY_SCHEMES: Final = (
    "postgresql",
    "postgresql+psycopg",
    "mariadb",
    "mariadb+pymysql",
    "mysql",
    "mysql+pymysql",
)

SSLMODE_SCHEMES: Final = (*AUTHORITY_SCHEMES, "postgresql+psycopg2")
"""The schemes whose drivers can be made to insist on TLS by the option `sslmode`."""


def split_database_url(text: str) -> tuple[str, str | None, str | None]:
    """Return a database URL without its password, the user name and the password. Raises
    ControlError.
    """
    if text.lower().startswith("sqlite:///"):  # The daemon has another working directory.
        return f"sqlite:///{Path(text[len('sqlite:///') :]).expanduser().absolute()}", None, None
    # An option is split off first, because an @ in it would otherwise end the user's name.
    option = PASSWORD_OPTION.search(text)
    if option is not None:
        text = text[: option.start()] + text[option.end() :]
    match = URL.fullmatch(text)
    has_misplaced_secret = SECRET_OPTION.search(text.rpartition("@")[0]) is not None
    if match is None or has_misplaced_secret or not LOCATION.fullmatch(match["rest"]):
        raise ControlError(
            "This is not the address of a database.",
            "write postgresql://USER@HOST/DATABASE",
            Exit.USAGE,
        )
    password = match["password"] if option is None else option["password"]
    scheme = match["scheme"].lower()
    if scheme == "postgres":
        scheme = "postgresql"
    login = match["user"].replace("@", "%40") + "@" if match["user"] else ""
    url = f"{scheme}://{login}{match['rest'].rstrip('?&')}"
    return url, match["user"] or None, unquote(password) if password else None


def resolve_tls_files(url: str, authority: str | None) -> str:
    """Return a URL with absolute paths in its options, and with the certificate `authority`, if
    any. Raises ControlError.
    """
    address, _, query = url.partition("?")
    given = parse_qsl(query, keep_blank_values=True)
    options = list(given)
    if authority is not None:
        if address.partition(":")[0] not in AUTHORITY_SCHEMES:
            raise ControlError(
                "--ca applies to PostgreSQL, MariaDB and MySQL.",
                "give the driver's own option in the address",
                Exit.USAGE,
            )
        named = dict(given)
        if named.keys() & {"sslrootcert", "ssl_ca"} or not named.get(
            "sslmode", "verify-full"
        ).startswith("verify-"):
            raise ControlError(
                "--ca contradicts the TLS options of the address.",
                "leave out one of them",
                Exit.USAGE,
            )
        options.append(("sslrootcert", authority))
        if "sslmode" not in named:
            options.append(("sslmode", "verify-full"))
    for index, (name, value) in enumerate(options):
        if name in FILE_OPTIONS and value not in ("", "system"):
            options[index] = (name, str(Path(value).expanduser().absolute()))
    if options == given:
        return url
    return f"{address}?{urlencode(options)}"


def is_remote_database(url: str) -> bool:
    """Return True if a URL without a password names a server on another computer."""
    address, _, query = url.partition("?")
    location = LOCATION.fullmatch(address.partition("://")[2].rpartition("@")[2])
    if location is None or url.startswith("sqlite"):
        return False
    hosts = [unquote(location[1]).strip("[]")]
    hosts += [value for name, value in parse_qsl(query) if name in ("host", "hostaddr")]
    # A host that begins with a slash is the folder of a Unix socket.
    return any(host and not host.startswith("/") and not is_loopback_host(host) for host in hosts)


def require_tls(url: str) -> str:
    """Return a URL that insists on TLS, unless its options already decide about TLS.

    The drivers otherwise log in without TLS if the server offers none. The certificate is not
    verified, because that needs an authority.
    """
    names = {name for name, _ in parse_qsl(url.partition("?")[2])}
    if url.startswith("postgresql"):
        is_decided = "sslmode" in names
    else:
        is_decided = any(name.startswith("ssl") for name in names)
    if is_decided:
        return url
    separator = "&" if "?" in url else "?"
    return f"{url}{separator}sslmode=require"


def list_secrets(settings: SqlSettings) -> list[str]:
    """Return the password and the secret options, which must be removed from a driver's
    messages.
    """
    secrets = [unquote(match["secret"]) for match in SECRET_OPTION.finditer(settings.url)]
    if settings.password:
        secrets.append(settings.password)
    return secrets

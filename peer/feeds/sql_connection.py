"""Read-only connections to databases, with drivers set up to return the database's own values. Only
`sql_export.py` imports this.

The driver for PostgreSQL is psycopg, despite its LGPL licence, because it takes libpq's TLS options
in the address.
"""

from __future__ import annotations

import os
import ssl
from contextlib import ExitStack
from datetime import datetime
from importlib import import_module
from pathlib import Path
from typing import Any, Final

import sqlalchemy
from sqlalchemy.engine import URL, Connection

from .storage import SqlSettings

CONNECT_TIMEOUT_S: Final = 15

DEFAULT_DRIVERS: Final = {
    "postgresql": "postgresql+psycopg",
    "mysql": "mysql+pymysql",
    "mariadb": "mariadb+pymysql",
}
"""The drivers of the extra `sql`, for URLs that name none."""

TLS_MODES: Final = ("disable", "prefer", "require", "verify-ca", "verify-full")
"""The values of PostgreSQL's `sslmode`, from the weakest to the strongest. Feeds accept them for
MariaDB and MySQL too.
"""

TLS_FLAGS: Final = ("ssl_verify_identity", "ssl_check_hostname", "ssl_verify_cert", "ssl_disabled")
TLS_OPTIONS: Final = (
    *TLS_FLAGS,
    "sslmode",
    "sslrootcert",
    "ssl_ca",
    "ssl_capath",
    "ssl_cert",
    "ssl_key",
    "ssl_key_password",
    "ssl_cipher",
)

BOOLEANS: Final = dict.fromkeys(("true", "yes", "on", "1"), True) | dict.fromkeys(
    ("false", "no", "off", "0"), False
)


class ExportFailed(Exception):
    """The export cannot be completed. `kind` is a key of `sql_feed.FAILURES`."""

    def __init__(self, kind: str, reason: str) -> None:
        self.kind = kind
        self.reason = reason


class TimeText(str):
    """A MySQL TIME, which can be a time of day or a duration, and so counts as neither a number nor
    a text.
    """

    __slots__ = ()


def connect(settings: SqlSettings, cleanup: ExitStack) -> Connection:
    """Open a connection that cannot write, and on which the server ends a statement that takes too
    long.
    """
    url = sqlalchemy.make_url(settings.url)
    url = url.set(
        drivername=DEFAULT_DRIVERS.get(url.drivername, url.drivername), password=settings.password
    )
    if url.get_backend_name() == "sqlite":
        connection = _connect_sqlite(url, cleanup)
    elif url.get_driver_name() == "pymysql":
        connection = _connect_pymysql(url)
    elif url.get_driver_name() == "psycopg":
        connection = _connect_psycopg(url)
    elif url.get_driver_name() in ("psycopg2", "mysqldb"):
        connection = _open(url, connect_timeout=CONNECT_TIMEOUT_S)
    else:
        connection = _open(url)
    for statement in _list_session_statements(connection, settings.timeout_s):
        connection.exec_driver_sql(statement)
    return connection


def _open(url: URL, **arguments: Any) -> Connection:
    return sqlalchemy.create_engine(
        url, poolclass=sqlalchemy.NullPool, connect_args=arguments
    ).connect()


def _connect_sqlite(url: URL, cleanup: ExitStack) -> Connection:
    path = Path(url.database or "")
    if not path.is_file():  # SQLite would create the file.
        raise ExportFailed("connect", f"there is no file {url.database}")
    if not os.access(path.parent, os.W_OK) or not os.access(path, os.W_OK):
        from ..tabular.io.formats.structured_file_readers import locate_database

        path = cleanup.enter_context(locate_database(path))
    return _open(url.set(database=str(path)))


def _connect_psycopg(url: URL) -> Connection:
    import psycopg
    from psycopg.abc import Buffer
    from psycopg.adapt import Loader
    from psycopg.types.string import TextLoader

    class TimestampLoader(Loader):
        """Keeps the server's text for values that Python cannot represent, such as infinity."""

        def load(self, data: Buffer) -> datetime | str:
            text = bytes(data).decode()
            try:
                return datetime.fromisoformat(text)
            except ValueError:
                return text

    for name in ("timestamp", "timestamptz"):
        psycopg.adapters.register_loader(name, TimestampLoader)
    for name in ("date", "time"):
        psycopg.adapters.register_loader(name, TextLoader)
    # Without an encoding, a database in SQL_ASCII returns bytes.
    return _open(
        url,
        connect_timeout=CONNECT_TIMEOUT_S,
        client_encoding=url.query.get("client_encoding", "utf8"),
    )


def _connect_pymysql(url: URL) -> Connection:
    pymysql: Any = import_module("pymysql")
    conversions = dict(pymysql.converters.conversions)
    conversions[pymysql.FIELD_TYPE.TIME] = TimeText
    conversions[pymysql.FIELD_TYPE.BIT] = int.from_bytes
    arguments: dict[str, Any] = {"connect_timeout": CONNECT_TIMEOUT_S, "conv": conversions}

    # SQLAlchemy and PyMySQL each interpret some of the TLS options and discard the other's, which
    # can turn verification off.
    options = {
        name: values[-1] for name, values in url.normalized_query.items() if name in TLS_OPTIONS
    }
    url = url.difference_update_query(TLS_OPTIONS)
    mode = _choose_tls_mode(options)
    if mode == "disable":
        arguments["ssl_disabled"] = True
    elif mode != "prefer":
        arguments["ssl"] = _build_tls_context(mode, options)

    password = url.password or ""
    try:
        connection = _open(url, password=password.encode(), **arguments)
    except sqlalchemy.exc.OperationalError as error:
        # The server compares bytes, and an old client may have set the password in Latin-1.
        if password.isascii() or max(password) > "\xff" or "Access denied" not in str(error):
            raise
        connection = _open(url, password=password.encode("latin-1"), **arguments)
    # Older versions of PyMySQL go on without TLS if the server offers none.
    if (
        "ssl" in arguments
        and not connection.exec_driver_sql("SHOW SESSION STATUS LIKE 'Ssl_cipher'").one()[1]
    ):
        raise ExportFailed("tls", "the server does not offer TLS")
    return connection


def _choose_tls_mode(options: dict[str, str]) -> str:
    """Return the strongest of the TLS_MODES that any option asks for. An authority alone asks for
    full verification.
    """
    flags = {}
    for name in options.keys() & TLS_FLAGS:
        if options[name].lower() not in BOOLEANS:
            raise ExportFailed("tls", f"{name} must be true or false")
        flags[name] = BOOLEANS[options[name].lower()]
    checks_name = flags.get("ssl_verify_identity", flags.get("ssl_check_hostname"))
    modes = []
    if "sslmode" in options:
        if options["sslmode"] not in TLS_MODES:
            raise ExportFailed("tls", f"sslmode must be one of {', '.join(TLS_MODES)}")
        modes.append(options["sslmode"])
    if checks_name:
        modes.append("verify-full")
    if flags.get("ssl_verify_cert"):
        modes.append("verify-ca")
    if flags.get("ssl_disabled"):
        modes.append("disable")
    if (
        options.keys() & {"ssl_ca", "sslrootcert", "ssl_capath"}
        and flags.get("ssl_verify_cert") is not False
    ):
        is_limited = bool(modes) or checks_name is False
        modes.append("verify-ca" if is_limited else "verify-full")
    if not modes and options.keys() - {"ssl_disabled"}:
        modes.append("require")
    return max(modes, key=TLS_MODES.index, default="prefer")


def _build_tls_context(mode: str, options: dict[str, str]) -> ssl.SSLContext:
    try:
        context = ssl.create_default_context(
            cafile=options.get("ssl_ca") or options.get("sslrootcert"),
            capath=options.get("ssl_capath"),
        )
        if "ssl_cert" in options:
            context.load_cert_chain(
                options["ssl_cert"], options.get("ssl_key"), options.get("ssl_key_password", "")
            )
    except OSError as error:
        raise ExportFailed(
            "tls", f"a certificate or key cannot be read ({error.strerror})"
        ) from None
    if "ssl_cipher" in options:
        context.set_ciphers(options["ssl_cipher"])
    # The certificates that MySQL generates lack some extensions.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.check_hostname = mode == "verify-full"
    if mode == "require":
        context.verify_mode = ssl.CERT_NONE
    return context


def _list_session_statements(connection: Connection, timeout_s: int) -> list[str]:
    dialect = connection.dialect
    if dialect.name == "postgresql":
        styles = ["SET LOCAL DateStyle = ISO", "SET LOCAL IntervalStyle = postgres"]
        return [
            "SET TRANSACTION READ ONLY",
            f"SET LOCAL statement_timeout = {timeout_s * 1000}",
            *styles,
        ]
    if dialect.name in ("mysql", "mariadb"):
        is_mariadb = getattr(dialect, "is_mariadb", False)
        if is_mariadb:
            limit = f"max_statement_time = {timeout_s}"
        else:
            limit = f"max_execution_time = {timeout_s * 1000}"
        return [
            "SET SESSION TRANSACTION READ ONLY",
            f"SET SESSION {limit}",
            "START TRANSACTION READ ONLY",
        ]
    if dialect.name == "sqlite":
        return ["PRAGMA query_only = ON"]
    if dialect.name == "oracle":
        return ["SET TRANSACTION READ ONLY"]
    return []  # The transaction is still never committed.

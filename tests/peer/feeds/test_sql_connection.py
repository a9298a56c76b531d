"""The TLS options of MariaDB and MySQL."""

from urllib.parse import parse_qsl

import pytest

pytest.importorskip("sqlalchemy")

from peer.feeds.sql_connection import ExportFailed, _choose_tls_mode


@pytest.mark.parametrize(
    ("query", "mode"),
    [
        ("", "prefer"),
        ("sslmode=require", "require"),
        ("ssl_cert=client.pem", "require"),
        ("ssl_ca=ca.pem", "verify-full"),
        ("ssl_verify_identity=true", "verify-full"),
        ("ssl_verify_identity=1&sslmode=disable", "verify-full"),
        ("ssl_ca=ca.pem&ssl_verify_cert=true", "verify-ca"),
        ("ssl_ca=ca.pem&ssl_check_hostname=false", "verify-ca"),
    ],
)
def test_strictest_option_applies(query, mode):
    assert _choose_tls_mode(dict(parse_qsl(query))) == mode


@pytest.mark.parametrize("name", ["sslmode", "ssl_verify_identity"])
def test_misspelt_value_is_refused(name):
    with pytest.raises(ExportFailed):
        _choose_tls_mode({name: "ture"})

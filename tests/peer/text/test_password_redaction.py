"""No error shows a password, wherever its URL was typed."""

import pytest

from chinwag import main
from peer.learning.errors import DataError
from peer.relay.web_proxy import ProxyError, open_tunnel
from peer.text.errors import ControlError
from peer.text.password_redaction import redact_passwords

# No command can connect to any of these, because none has a usable scheme and port.
ADDRESSES = [
    "nosuch://ada:hunter2@127.0.0.1/db",
    "nosuch://ada@site:hunter/2@x@127.0.0.1/db",
    "nosuch://ada:my hunter2@127.0.0.1",
    "nosuch://ada:hunter#2@127.0.0.1/db",
    "nosuch://127.0.0.1;user=ada;password=hunter2",
    "mqtt://127.0.0.1:99999?user=ada&password=hunter2",
    "Server=127.0.0.1;PWD=my hunter2;UID=ada",
    "host=127.0.0.1 password=hunter2",
]

COMMANDS = [
    ("relay", "use"),
    ("relay", "leave"),
    ("data", "add"),
    ("data", "check"),
    ("init", "--data"),
    ("join",),
    ("status",),
]


@pytest.mark.parametrize("command", COMMANDS, ids=" ".join)
def test_command_does_not_echo_a_password(tmp_path, capsys, command):
    for address in ADDRESSES:
        assert main(["--home", str(tmp_path), *command, address]) != 0
        assert "hunter" not in "".join(capsys.readouterr())


def test_exceptions_hold_no_password():
    for error in (
        DataError(ADDRESSES[0], ADDRESSES[4]),
        ControlError(ADDRESSES[0], ADDRESSES[4], 1),
    ):
        assert str(error) == error.sentence == "nosuch://ada:***@127.0.0.1/db"
        assert error.next == "nosuch://127.0.0.1;user=ada;password=***"


@pytest.mark.parametrize(
    "proxy",
    [
        "socks5://ada:hunter2@127.0.0.1",
        "http://ada:hunter/2@127.0.0.1",
        "127.0.0.1:3128:ada:hunter2",
    ],
)
def test_unusable_proxy_is_named_without_its_password(proxy):
    with pytest.raises(ProxyError, match=r"127\.0\.0\.1") as caught:
        open_tunnel(proxy, ("127.0.0.1", 1), 1.0)
    assert "hunter" not in str(caught.value)


@pytest.mark.parametrize(
    "message",
    [
        "HTTPS_PROXY=http://USER:PASSWORD@HOST:PORT",
        "chinwag data map logins password=pw",
        "mqtts://ada@broker:8883 refused ada@site.",
    ],
)
def test_other_text_is_kept(message):
    assert redact_passwords(message) == message

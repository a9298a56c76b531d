"""Tests against a Mosquitto whose certificates are made as mosquitto-tls(7) shows."""

import ssl
import subprocess

import pytest

from peer.cli import main
from tests.peer.daemon.local_daemons import ONE, make_home

from .mosquitto import Mosquitto

pytestmark = [
    pytest.mark.slow,
    pytest.mark.parametrize(
        "command", ["relay use", "data add --topic sensors/# --name sensors"], ids=["relay", "feed"]
    ),
]

OPENSSL_COMMANDS = (
    "req -new -x509 -days 9 -extensions v3_ca -nodes -keyout ca.key -out ca.crt -subj /CN=ca",
    "req -new -x509 -days 9 -extensions v3_ca -key ca.key -out other.crt -subj /CN=other",
    "genrsa -out server.key 2048",
    "req -out server.csr -key server.key -new -subj /CN=localhost",
    "x509 -req -in server.csr -CA ca.crt -CAkey ca.key -CAcreateserial -out server.crt -days 9",
    "x509 -req -in server.csr -CA ca.crt -CAkey ca.key -CAcreateserial -out expired.crt -days 0",
)


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    folder = tmp_path_factory.mktemp("certificates")
    for line in OPENSSL_COMMANDS:
        subprocess.run(["openssl", *line.split()], cwd=folder, check=True, capture_output=True)
    return folder


@pytest.fixture(autouse=True)
def strict_default(monkeypatch):
    """Give every Python version the strict default of Python 3.13."""
    create = ssl.create_default_context

    def create_strict(**options):
        context = create(**options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", create_strict)


@pytest.fixture
def connect(command, certificates, tmp_path):
    """Provide a function that runs the command against a new broker, and returns its exit code."""
    home = make_home(tmp_path / "home", ONE)

    def run(host, certificate, authority):
        files = [f"certfile {certificates / certificate}", f"keyfile {certificates / 'server.key'}"]
        broker = Mosquitto(tmp_path, "allow_anonymous true", "user root", *files)
        target = [f"mqtts://{host}:{broker.port}", "--ca", str(certificates / authority)]
        try:
            return main(["--home", str(home.path), *command.split(), *target])
        finally:
            broker.kill()

    return run


def test_private_authority_is_accepted(connect):
    assert connect("localhost", "server.crt", "ca.crt") == 0


@pytest.mark.parametrize(
    ("host", "certificate", "authority", "reason", "advice"),
    [
        ("localhost", "server.crt", "other.crt", "issuer", "--ca"),
        ("127.0.0.1", "server.crt", "ca.crt", "not valid for '127.0.0.1'", "host name"),
        ("localhost", "expired.crt", "ca.crt", "expired", "clock"),
    ],
)
def test_refusal_gives_its_reason(connect, capsys, host, certificate, authority, reason, advice):
    assert connect(host, certificate, authority) != 0
    problem, _, remedy = capsys.readouterr().err.partition("next:")
    assert reason in problem
    assert advice in remedy

"""The commands that must answer at once import only what they run."""

import subprocess
import sys

import pytest

from peer.cli.root_command import COMMANDS
from peer.client import subprocesses

OWN_PACKAGES = {"chinwag", "peer", "protocol", "scenarios"}

SLOW_STANDARD_MODULES = {"asyncio", "email", "logging", "sqlite3", "ssl", "subprocess"}

LIST_IMPORTS = """
import sys
before = set(sys.modules)
import chinwag
code = chinwag.main()
print(*(set(sys.modules) - before), file=sys.stderr)
sys.exit(code)
"""


@pytest.fixture
def list_imports(daemon, sample):
    """Provide a function that runs a command in a new process, against a daemon with a task and a
    neighbour, and returns the modules that it imported.
    """
    neighbour = {
        "id": "ef" * 32,
        "short": "AAAA-BBBB",
        "name": "laptop",
        "state": "live",
        "addresses": [],
        "exchanges": 7,
        "tasks": [],
    }
    daemon.respond("GET /status", sample.status(tasks=[sample.task()]))
    daemon.respond("GET /tasks", {"tasks": [sample.card(decision="accepted")]})
    daemon.respond("GET /peers", {"peers": [neighbour]})

    def run(words):
        command = [sys.executable, "-c", LIST_IMPORTS, *words.split()]
        process = subprocess.run(
            command, env=subprocesses.environment(), capture_output=True, text=True, check=False
        )
        assert process.returncode == 0, process.stderr
        return set(process.stderr.split())

    return run


@pytest.mark.parametrize(
    ("words", "max_own_modules", "libraries"),
    [
        ("--help", 30, {"click"}),
        ("status", 77, {"click"}),
        ("peers", 40, {"click", "msgspec"}),
        ("task list", 121, {"click", "msgpack"}),
        ("--version", 36, {"click", "cryptography", "msgpack"}),
    ],
)
def test_quick_commands_import_few_modules(list_imports, words, max_own_modules, libraries):
    modules = list_imports(words)
    own = sorted(name for name in modules if name.partition(".")[0] in OWN_PACKAGES)
    assert len(own) <= max_own_modules, own
    # Compiled extensions register helper modules of their own.
    packages = {name.partition(".")[0] for name in modules if not name.startswith(("_", "cython"))}
    assert packages - OWN_PACKAGES - sys.stdlib_module_names - {"typing_extensions"} <= libraries
    assert not packages & SLOW_STANDARD_MODULES


def test_help_imports_no_command(list_imports):
    command_modules = {"peer.cli." + path.partition(":")[0] for path in COMMANDS.values()}
    assert not list_imports("--help") & command_modules

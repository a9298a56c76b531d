"""Tests of locating the home folder and of reading, validating and editing config.toml."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from peer.home import config as configuration
from peer.home.config import (
    Config,
    ConfigError,
    ControlTable,
    Home,
    NoPeerHere,
    PeerTable,
    RowsTable,
    TaskTable,
    load_config,
    load_identity,
    save_config,
)

ROOT = Path(__file__).parents[3]


@pytest.fixture
def home(tmp_path: Path) -> Home:
    return Home(tmp_path / "home")


def write_config(home: Home, text: str) -> Home:
    home.path.mkdir(exist_ok=True)
    home.config.write_text(text, encoding="utf-8")
    return home


# Home folder


def test_home_precedence_is_argument_then_environment_then_default(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("CHINWAG_HOME", str(tmp_path / "environment"))
    assert Home.find(tmp_path / "asked").path == tmp_path / "asked"
    assert Home.find().path == tmp_path / "environment"
    monkeypatch.delenv("CHINWAG_HOME")
    assert Home.find().path.name == "chinwag"


def test_loading_config_avoids_heavy_imports(home: Home) -> None:
    """Imports count against the 250 ms budget of `chinwag status`."""
    write_config(home, '[peer]\nname = "pi"\n')
    code = "import sys; from pathlib import Path; from peer.home.config import *; load_config(Home(Path(sys.argv[1]))); print(*sys.modules)"
    done = subprocess.run(
        [sys.executable, "-c", code, str(home.path)],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
    )
    assert {"numpy", "cryptography", "sklearn", "tomlkit"} & set(done.stdout.split()) == set()


# Reading


def test_only_name_is_required(home: Home) -> None:
    found = load_config(write_config(home, '[peer]\nname = "pi"\n'))
    assert found == Config(peer=PeerTable(name="pi"))
    assert (found.peer.port, found.peer.discovery, found.peer.interfaces, found.tasks) == (
        8786,
        ("mdns", "static"),
        "auto",
        {},
    )


def test_byte_order_mark_is_ignored(home: Home) -> None:
    write_config(home, '\ufeff# mine\n[peer]\nname = "pi"\n')
    found = load_config(home)
    assert found == Config(peer=PeerTable(name="pi"))
    save_config(home, Config(peer=found.peer, rows=RowsTable(source="a.csv")))
    assert load_config(home).rows.source == "a.csv"
    assert "# mine" in home.config.read_text("utf-8")


def test_all_settings_are_parsed(home: Home) -> None:
    text = """
    [peer]
    name = "küche"
    port = 0
    listen = ["192.168.1.6:443"]
    discovery = ["static"]
    static = ["192.168.1.7:8786", "[fe80::1]:9000"]
    interfaces = ["eth0"]
    lost_after_s = 5
    period_s = 0.25
    [rows]
    source = 'C:\\rows.csv'
    target = "is_faulty"
    [task."vibration 2"]
    map = { "temp" = "Temp_C" }
    test = "test.csv"
    holdout = 0.5
    [control]
    port = 4000
    """
    assert load_config(write_config(home, text)) == Config(
        peer=PeerTable(
            name="küche",
            port=0,
            listen=("192.168.1.6:443",),
            discovery=("static",),
            static=("192.168.1.7:8786", "[fe80::1]:9000"),
            interfaces=("eth0",),
            lost_after_s=5.0,
            period_s=0.25,
        ),
        rows=RowsTable(source="C:\\rows.csv", target="is_faulty"),
        tasks={"vibration 2": TaskTable(map={"temp": "Temp_C"}, test="test.csv", holdout=0.5)},
        control=ControlTable(port=4000),
    )


PI = '[peer]\nname = "pi"\n'
INVALID_CONFIGS = {
    "unknown setting": (
        PI + "prot = 1",
        "line 3: [peer] has no setting 'prot'. Did you mean 'port'?",
    ),
    "unknown setting of a task": (
        PI + '[task."a b"]\nholdot = 1',
        "line 4: [task.\"a b\"] has no setting 'holdot'. Did you mean 'holdout'?",
    ),
    "nothing like it": (
        PI + "colour = 1",
        "has no setting 'colour'. Known are: name, port, discovery,",
    ),
    "unknown table": (PI + "\n[rosw]\nx = 1", "line 4: there is no [rosw]. Did you mean 'rows'?"),
    "key outside a table": (
        'name = "pi"',
        "line 1: there is no [name]. Known are: peer, rows, task, control.",
    ),
    "no name": (
        "[peer]\nport = 1",
        "line 1: [peer] needs a setting 'name' (device name shown to other peers).",
    ),
    "no table at all": ("", "[peer] needs a setting 'name'"),
    "text for a number": (
        PI + 'port = "8786"',
        "line 3: [peer] port: a whole number is needed, not text in quotes (TCP port that peers dial;",
    ),
    "fraction for a whole number": (
        PI + "port = 1.5",
        "line 3: [peer] port: a whole number is needed, not a number (",
    ),
    "true for a number": (
        PI + "\nport = true",
        "line 4: [peer] port: a whole number is needed, not true or false (",
    ),
    "too large": (
        PI + "port = 99999",
        "line 3: [peer] port: a whole number <= 65535 is needed, not 99999 (",
    ),
    "too small": (
        PI + "period_s = 0",
        "line 3: [peer] period_s: a number >= 0.01 is needed, not 0 (",
    ),
    "not a number": (
        PI + "period_s = nan",
        "line 3: [peer] period_s: a number >= 0.01 is needed, not nan (",
    ),
    "infinite": (PI + "lost_after_s = inf", "line 3: [peer] lost_after_s: a number <= 86400"),
    "text for a list": (
        PI + 'static = "a:1"',
        "line 3: [peer] static: a list is needed, not text in quotes (",
    ),
    "number in a list": (
        PI + 'static = ["a:1", 7]',
        "line 3: [peer] static: item 2: text in quotes is needed, not a whole number (",
    ),
    "unknown word": (
        PI + 'discovery = ["mdsn"]',
        "line 3: [peer] discovery: item 1: 'mdsn' is not known; 'mdns' is (",
    ),
    "bare word": (
        PI + 'interfaces = "eth0"',
        "line 3: [peer] interfaces: 'eth0' is not known; 'auto' is (\"auto\", or a list of network interfaces; the port then answers only there and on loopback).",
    ),
    "number for either": (
        PI + "interfaces = 1",
        "line 3: [peer] interfaces: text in quotes or a list is needed, not a whole number (",
    ),
    "value for a table": (
        "peer = 3",
        "line 1: peer: put [peer] on a line of its own, and its settings below.",
    ),
    "task without a name": (
        PI + "[task]\nsource = 'x'",
        'line 4: source: put [task."source"] on a line of its own',
    ),
    "tasks in a list": (
        PI + "[[task]]\nsource = 'x'",
        'task: every task has a table of its own: [task."name"].',
    ),
    "long name": (
        f'[peer]\nname = "{"ä" * 33}"',
        "line 1: [peer] name: 66 bytes of text, not 1..64.",
    ),
    "name with a line break": (
        '[peer]\nname = "a\\nb"',
        "[peer] name: control characters are not allowed in text.",
    ),
    "all rows kept back": (
        PI + "[task.a]\nholdout = 1.0",
        'line 4: [task."a"] holdout: a number < 1.0 is needed, not 1.0 (fraction of',
    ),
    "no TOML": (
        "[peer\n",
        "is not valid TOML: Expected ']' at the end of a table declaration (at line 1, column 6).",
    ),
    "path with backslashes": (
        PI + '[rows]\nsource = "C:\\Users"',
        "is not valid TOML: Invalid hex value (at line 4,",
    ),
}


@pytest.mark.parametrize(("text", "sentence"), INVALID_CONFIGS.values(), ids=INVALID_CONFIGS)
def test_invalid_setting_is_reported_with_line_number(home: Home, text: str, sentence: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load_config(write_config(home, text))
    assert sentence in str(caught.value)
    assert str(caught.value).startswith(str(home.config))
    assert "\n" not in str(caught.value)
    assert caught.value.exit == 2


def test_non_utf8_or_unreadable_file_is_reported(home: Home) -> None:
    home.path.mkdir()
    home.config.write_bytes(b"[peer]\nname = '\xff'")
    with pytest.raises(ConfigError, match="is not text in UTF-8"):
        load_config(home)
    home.config.unlink()
    home.config.mkdir()
    with pytest.raises(ConfigError, match="cannot be read: Is a directory"):
        load_config(home)


def test_uninitialized_home_suggests_init(home: Home) -> None:
    for load in (load_config, load_identity):
        with pytest.raises(NoPeerHere, match="There is no peer in") as caught:
            load(home)
        assert caught.value.next == "chinwag init"


# Writing


def test_new_file_documents_defaults(home: Home) -> None:
    save_config(
        home, Config(peer=PeerTable(name="pi", port=0), tasks={"a b": TaskTable(source="x.csv")})
    )
    text = home.config.read_text(encoding="utf-8")
    assert text.startswith(
        '[peer]\nname = "pi"\nport = 0\n# discovery = ["mdns", "static"]  (how neighbours are found)\n'
    )
    assert '\n\n[task."a b"]\nsource = "x.csv"\n# map (column, label' in text
    assert (
        "\n# lost_after_s = 60.0  (seconds of silence after which a peer is shown as lost)\n"
        in text
    )
    assert "\n# period_s (seconds between exchanges; as fast as possible if not set)\n" in text


COMMENTED = """# My kitchen.
[peer]  # me
name = "pi"    # as on the label
period_s = 1   # the default

# Which rows.
[rows]
source = "rows.csv"

# The first one.
[task.first]
source = "1.csv"
[task.first.map]
a = "b"  # theirs, ours

# The second one.
[task.second]
source = "2.csv"
"""


def test_adding_and_removing_tasks_preserves_comments(home: Home) -> None:
    found = load_config(write_config(home, COMMENTED))
    save_config(home, found)
    assert home.config.read_text() == COMMENTED
    third = TaskTable(source="3.csv", map={"x": "y"})
    save_config(
        home,
        Config(
            peer=found.peer,
            rows=found.rows,
            tasks={"first": found.tasks["first"], 'new "3"': third},
        ),
    )
    text = home.config.read_text()
    assert text.startswith(COMMENTED[: COMMENTED.index("\n# The second one.")])
    assert text.endswith('\n[task."new \\"3\\""]\nsource = "3.csv"\nmap = {"x" = "y"}\n')
    assert set(load_config(home).tasks) == {"first", 'new "3"'}


def test_changing_a_setting_preserves_surrounding_text(home: Home) -> None:
    found = load_config(write_config(home, COMMENTED))
    first = TaskTable(source="1.csv", map={"a": "c"})
    save_config(
        home, Config(peer=found.peer, rows=found.rows, tasks=found.tasks | {"first": first})
    )
    assert home.config.read_text() == COMMENTED.replace('a = "b"', 'a = "c"')
    assert load_config(home).tasks["first"] == first


def test_header_inside_multiline_string_is_preserved(home: Home) -> None:
    text = '[peer]\nname = "pi"  # mine\n[rows]\nsource = """\n[control]\nport = 7\n"""\n'
    rows = load_config(write_config(home, text)).rows
    save_config(home, Config(peer=PeerTable(name="nas"), rows=rows))
    assert home.config.read_text() == text.replace('"pi"', '"nas"')


@pytest.mark.parametrize(
    "text",
    [
        'peer.name = "pi"\ntask.x.source = "a"\n',
        '[peer]\nname = "pi"\n[rows]\nsource = """\n[control]\nport = 7\n"""\n',
        "this is no TOML [",
        '[peer]\nname = "pi"\n[wrong]\n',
        '[peer]\nname = "pi"\nport = "wrong"\n',
        'peer = { name = "pi" }\ntask = { y = { source = "a" } }\n',
        '[task.y]\n[peer]\nname = "pi"\n[task.z]\n',
        '[peer]\nname = "pi"\n[[task]]\n',
        "peer = 3\ntask = 4\n",
    ],
)
def test_saving_over_unusual_or_invalid_file_round_trips(home: Home, text: str) -> None:
    config = Config(
        peer=PeerTable(name="pi"),
        rows=RowsTable(source="rows.csv"),
        tasks={"x": TaskTable(source="b")},
    )
    save_config(write_config(home, text), config)
    assert load_config(home) == config


WORDS = st.text(st.characters(codec="utf-8"), max_size=12)
OPTIONAL = st.none() | WORDS
TASKS = st.builds(
    TaskTable,
    source=OPTIONAL,
    map=st.dictionaries(WORDS, WORDS, max_size=2),
    test=OPTIONAL,
    holdout=st.floats(0, 0.99),
)
PEERS = st.builds(
    PeerTable,
    name=st.text("abc äß\"'\\", min_size=1, max_size=9),
    port=st.integers(0, 65535),
    discovery=st.lists(st.sampled_from(["mdns", "static"])).map(tuple),
    static=st.lists(WORDS).map(tuple),
    interfaces=st.just("auto") | st.lists(WORDS).map(tuple),
    period_s=st.floats(0.01, 3600),
)
CONFIGS = st.builds(
    Config,
    peer=PEERS,
    rows=st.builds(RowsTable, source=OPTIONAL),
    tasks=st.dictionaries(WORDS, TASKS, max_size=3),
)


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(CONFIGS, CONFIGS)
def test_any_config_round_trips_over_any_other(
    tmp_path_factory: pytest.TempPathFactory, first: Config, second: Config
) -> None:
    home = Home(tmp_path_factory.mktemp("home"))
    save_config(home, first)
    assert load_config(home) == first
    save_config(home, second)
    assert load_config(home) == second


def test_table_names_match_config_fields() -> None:
    assert {"tasks" if name == "task" else name for name in configuration.TABLES} == set(
        Config.__struct_fields__
    )


def test_default_variant_adds_no_key_that_a_rollback_would_refuse(home: Home) -> None:
    for default in ("auto", "shared"):
        tasks = {"pumps": TaskTable(default_use=default), "fans": TaskTable(source="fans.csv")}
        config = Config(peer=PeerTable(name="ada"), tasks=tasks)
        save_config(home, config)
        assert load_config(home) == config
        assert "default_use" not in home.config.read_text()

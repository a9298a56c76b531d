"""Tests for the package metadata and the contents of the wheel."""

from __future__ import annotations

import ast
import re
import shutil
import subprocess
import sys
import tomllib
import zipfile
from configparser import ConfigParser
from importlib.metadata import version
from pathlib import Path

import pytest

import chinwag

ROOT = Path(__file__).parents[1]
SHIPPED = ("protocol", "peer", "scenarios", "chinwag")

METADATA = ConfigParser()
METADATA.read(ROOT / "setup.cfg")

IMPORTED_AS = {
    "paho-mqtt": "paho",
    "huggingface-hub": "huggingface_hub",
    "pillow-heif": "pillow_heif",
    "pillow": "PIL",
    "protobuf": "google",
    "python-calamine": "python_calamine",
    "scikit-learn": "sklearn",
}
"""Import names of the distributions whose package is named differently."""


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build a wheel offline with the installed setuptools, from a copy so that the source tree
    stays clean.
    """
    tree = tmp_path_factory.mktemp("tree")
    for name in SHIPPED:
        shutil.copytree(ROOT / name, tree / name, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("setup.cfg", "pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, tree / name)
    build = [
        sys.executable,
        "-m",
        "pip",
        "wheel",
        "--quiet",
        "--no-deps",
        "--no-build-isolation",
        "--wheel-dir",
        tree / "dist",
        tree,
    ]
    result = subprocess.run(build, capture_output=True, text=True)
    assert result.returncode == 0, result.stderr
    [built] = (tree / "dist").iterdir()
    return built


@pytest.mark.slow
def test_wheel_contains_all_modules_and_data_files(wheel: Path) -> None:
    expected = {
        path.relative_to(ROOT).as_posix()
        for name in SHIPPED
        for path in (ROOT / name).rglob("*.py")
    }
    expected |= {path.relative_to(ROOT).as_posix() for path in (ROOT / "scenarios").rglob("*.toml")}
    expected |= {
        path.relative_to(ROOT).as_posix() for path in (ROOT / "peer/web/page").rglob("*.*")
    }
    expected |= {
        path.relative_to(ROOT).as_posix() for path in (ROOT / "protocol/spec").glob("*.md")
    }
    vectors = ROOT / "protocol/conformance/stored_vectors"
    expected |= {path.relative_to(ROOT).as_posix() for path in vectors.iterdir()}
    expected |= {
        "protocol/SPEC.md",
        "protocol/moved.toml",
        "protocol/conformance/ids.txt",
        "peer/links/words.txt",
    }
    with zipfile.ZipFile(wheel) as archive:
        assert {name for name in archive.namelist() if ".dist-info/" not in name} == expected


@pytest.mark.slow
def test_wheel_declares_name_license_and_entry_point(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        [metadata], [entry_points] = (
            [n for n in archive.namelist() if n.endswith(end)]
            for end in ("/METADATA", "/entry_points.txt")
        )
        text = archive.read(metadata).decode()
        assert f"\nName: chinwag\nVersion: {chinwag.__version__}\n" in text
        assert "\nLicense-Expression: Apache-2.0\n" in text
        assert "\nRequires-Python: >=3.14\n" in text
        assert archive.read(entry_points).decode().split() == [
            "[console_scripts]",
            "chinwag",
            "=",
            "chinwag:main",
        ]


def test_pyproject_contains_only_build_system() -> None:
    assert set(tomllib.loads((ROOT / "pyproject.toml").read_text())) == {"build-system"}


def test_version_is_defined_once() -> None:
    literal = re.compile(rf"""(?<![\d.]){re.escape(chinwag.__version__)}(?![\d.])""")
    # A pinned tool may happen to have the same number.
    other_pin = re.compile(r"^(?!chinwag)[\w-]+==[\d.]+$", re.MULTILINE)
    files = (*ROOT.glob("*.*"), *(path for name in SHIPPED for path in (ROOT / name).rglob("*.py")))
    text = {
        path.relative_to(ROOT).as_posix()
        for path in files
        if path.is_file() and literal.search(other_pin.sub("", path.read_text()))
    }
    # setup.cfg names the build folder after the version.
    assert text == {"peer/__init__.py", "CHANGELOG.md", "setup.cfg"}
    assert METADATA["metadata"]["version"] == "attr: peer.__version__"
    assert version("chinwag") == chinwag.__version__


TESTS = ("examples", "units", "test", "torch", "fuzz", "browser", "bench", "docs")
"""Extras that only developers need."""


@pytest.mark.slow
def test_declared_dependencies_match_imports() -> None:
    # peer/tabular/io/formats/structured_file_readers.py imports these by name.
    imported = {"pyarrow", "pyreadstat"}
    imported |= {"psycopg", "pymysql"}  # SQLAlchemy imports these drivers.
    imported |= {"pillow_heif"}  # peer/media/decoding.py imports it by name.
    imported |= {"tzdata"}  # zoneinfo imports it on Windows.
    for path in (path for name in SHIPPED for path in (ROOT / name).rglob("*.py")):
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
            if isinstance(node, ast.Import):
                imported |= {alias.name.partition(".")[0] for alias in node.names}
            elif isinstance(node, ast.ImportFrom) and node.level == 0 and node.module:
                imported.add(node.module.partition(".")[0])
    user_extras = [
        lines for name, lines in METADATA["options.extras_require"].items() if name not in TESTS
    ]
    lines = "\n".join([METADATA["options"]["install_requires"], *user_extras]).splitlines()
    declared = [re.split(r"[<>=~!\[;]", line)[0] for line in lines if line]
    declared = [name for name in declared if name != "chinwag"]  # One extra includes others.
    assert {IMPORTED_AS.get(name, name) for name in declared} == imported - set(
        sys.stdlib_module_names
    ) - {*SHIPPED, "chinwag"}


def test_requirements_have_only_lower_bounds() -> None:
    extras = METADATA["options.extras_require"]
    required = METADATA["options"]["install_requires"].strip().splitlines()
    lines = [*required, *extras["units"].strip().splitlines(), *extras["test"].split()]
    # aiomqtt 3 drops MQTT 3.1.1, and the MQTT session uses private names of paho.
    lines = [line for line in lines if line not in ("chinwag[sql]", "chinwag[units]")]
    assert [line for line in lines if not re.fullmatch(r"[a-z-]+>=[\d.]+", line)] == [
        "aiomqtt>=2.5.1,<3",
        'cryptography<49; sys_platform == "darwin" and platform_machine == "x86_64"',
        "paho-mqtt>=2.2,<2.3",
        'tzdata>=2026.6; sys_platform == "win32"',
        'onnxruntime>=1.32; python_version < "3.15"',
    ]


def test_constraints_pin_tools_but_no_library_of_the_product() -> None:
    """A pinned library would hide what its next release breaks for users."""
    pinned = set(re.findall(r"^([\w-]+)==", (ROOT / "constraints.txt").read_text(), re.MULTILINE))
    requirements = [METADATA["options"]["install_requires"]]
    requirements += [
        lines for name, lines in METADATA["options.extras_require"].items() if name not in TESTS
    ]
    libraries = re.findall(r"^[\w-]+", "\n".join(requirements), re.MULTILINE)
    assert {"ruff", "mypy", "import-linter", "pytest", "mkdocs"} <= pinned
    assert pinned.isdisjoint(libraries)


@pytest.mark.parametrize(
    "command",
    [["-m", "chinwag"], ["-c", "import sys, chinwag; sys.exit(chinwag.main(['--version']))"]],
)
def test_package_entry_points_run_cli(command: list[str]) -> None:
    arguments = [*command, "--version"] if command[0] == "-m" else command
    result = subprocess.run(
        [sys.executable, *arguments], cwd=ROOT, capture_output=True, text=True, check=True
    )
    assert chinwag.__version__ in result.stdout


def test_package_import_is_lazy() -> None:
    result = subprocess.run(
        [sys.executable, "-c", "import chinwag, sys; print(*sys.modules)"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
    )
    loaded = set(result.stdout.split())
    assert {"numpy", "click"} & loaded == set()
    assert {name for name in loaded if name.startswith("peer")} == {"peer"}


def test_each_release_has_its_own_build_folder() -> None:
    assert METADATA["build"]["build_lib"] == f"build/lib-{chinwag.__version__}"

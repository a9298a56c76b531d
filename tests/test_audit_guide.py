"""The audit guide's list of safety-critical files stays short and independent of the planner."""

import ast
import re
from pathlib import Path

ROOT = Path(__file__).parents[1]
PLANNER_MODULES = {"planner", "absence_planner", "row_choice", "coordinator"}


def list_critical_files():
    guide = (ROOT / "docs/development/auditing.md").read_text("utf-8")
    section = guide.partition("## Safety-critical files")[2].partition("\n## ")[0]
    return [ROOT / name for name in re.findall(r"^\| `([\w/]+\.py)` \|", section, re.MULTILINE)]


def test_critical_files_have_fewer_than_3000_lines():
    files = list_critical_files()
    assert ROOT / "protocol/release_rule/check.py" in files
    assert sum(len(path.read_text("utf-8").splitlines()) for path in files) < 3000


def test_critical_files_do_not_import_the_planner():
    for path in list_critical_files():
        imports = [node for node in ast.walk(ast.parse(path.read_text("utf-8"))) if isinstance(node, ast.ImportFrom)]
        modules = {(node.module or "").rpartition(".")[2] for node in imports}
        assert modules.isdisjoint(PLANNER_MODULES), path

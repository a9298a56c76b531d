"""MkDocs hooks that build the site from the whole repository.

The manual links to the specification, the benchmarks and the examples, which lie outside docs/. The
site therefore has the layout of the repository, so that the same relative links work in both.
"""

import json
import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel

ROOT = Path(__file__).parents[1]

PAGES = ("*.md", "docs/**/*.md", "benchmarks/*.md", "protocol/**/*.md")
ASSETS = ("docs/**/*.png", "docs/**/*.svg", "docs/site.css", "benchmarks/results/*.tsv")
LISTINGS = (
    "docs/**/*.ipynb",
    "examples/**/*.py",
    "examples/**/*.sql",
    "examples/**/*.yml",
    "examples/*.toml",
)

INDEX_ENTRY = re.compile(r"\| \[(?P<title>[^]]+)\]\((?P<target>[^)#]+)\)")
"""Matches a table row that starts with a link to a page."""


class Listing(File):
    """A source file or notebook that the site shows as a page."""

    def is_documentation_page(self) -> bool:
        return True


def on_config(config: MkDocsConfig) -> None:
    """Build the navigation from the headings and tables of docs/index.md."""
    config.nav = [{"Overview": "README.md"}, {"Contents": "docs/index.md"}]
    section = []
    for line in (ROOT / "docs/index.md").read_text("utf-8").splitlines():
        if line.startswith("## "):
            section = []
            config.nav.append({line.removeprefix("## "): section})
        entry = INDEX_ENTRY.match(line)
        if entry is not None:
            path = posixpath.normpath(f"docs/{entry['target']}")
            section.append({entry["title"]: path})
    config.nav.append({"Specification chapters": find_paths("protocol/spec/*.md")})


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Keep the theme's files, and add the pages under their paths in the repository."""
    site_files = Files(file for file in files if file.src_dir != config.docs_dir)
    for path in find_paths(*PAGES, *ASSETS):
        site_files.append(File(path, str(ROOT), config.site_dir, config.use_directory_urls))
    for path in find_paths(*LISTINGS):
        listing = Listing.generated(
            config, path, content=render_listing(path), inclusion=InclusionLevel.NOT_IN_NAV
        )
        site_files.append(listing)
    return site_files


def on_page_markdown(markdown: str, **_: object) -> str:
    """Adapt the chapters of the specification, whose titles are subheadings and whose code fences
    carry labels for the tests.
    """
    markdown = re.sub(r"\A#+ ", "# ", markdown)
    return re.sub(r"^(```\w+) .*", r"\1", markdown, flags=re.MULTILINE)


def on_page_content(html: str, **_: object) -> str:
    """Unescape the pipes in the code spans of tables, as GitHub does and Python-Markdown does
    not.
    """
    return re.sub(r"<td>.*?</td>", lambda cell: cell[0].replace("\\|", "|"), html)


def find_paths(*patterns: str) -> list[str]:
    """Return the repository's files that match any pattern, apart from those in hidden folders."""
    paths = []
    for pattern in patterns:
        for file in sorted(ROOT.glob(pattern)):
            path = file.relative_to(ROOT).as_posix()
            if "/." not in path:
                paths.append(path)
    return paths


def render_listing(path: str) -> str:
    """Return a source file or notebook as Markdown."""
    file = ROOT / path
    text = file.read_text("utf-8")
    if file.suffix != ".ipynb":
        language = {".py": "python", ".sql": "sql", ".toml": "toml", ".yml": "yaml"}[file.suffix]
        return f"# {path}\n\n```{language}\n{text}```\n"

    blocks = []
    for cell in json.loads(text)["cells"]:
        source = "".join(cell["source"])
        if cell["cell_type"] == "code":
            source = f"```python\n{source}\n```"
        blocks.append(source)
    blocks.append(f"To run this notebook, open `{path}` from a clone in Jupyter.")
    return "\n\n".join(blocks)

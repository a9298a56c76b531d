"""Tests that the generated reference pages match the code."""

from __future__ import annotations

import re

import pytest

import chinwag
from tests.reference_docs import FOLDER, PAGES, render_page


@pytest.mark.parametrize("name", PAGES)
def test_reference_page_is_current(name: str) -> None:
    assert (FOLDER / name).read_text("utf-8") == render_page(name), (
        "Run: python -m tests.reference_docs"
    )


def test_cli_reference_has_the_sections_and_commands_of_the_help(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert chinwag.main(["--help-all"]) == 0
    in_help = re.findall(
        r"^(?!Options|Examples)([A-Z][a-z ]+):$|^  ([a-z]+)  ",
        capsys.readouterr().out,
        re.MULTILINE,
    )
    in_page = re.findall(
        r"^## (?!Global options|Exit codes)(.+)$|^### chinwag ([a-z]+)$",
        render_page("cli.md"),
        re.MULTILINE,
    )
    assert in_help[:2] == [("Getting started", ""), ("", "demo")]
    assert in_help == in_page


def test_shared_options_link_to_their_description() -> None:
    page = render_page("cli.md")
    sections = {}
    for section in page.split("\n### "):
        heading, _, body = section.partition("\n")
        sections[heading.replace(" ", "-")] = body
    links = re.findall(r"\[`(--[\w-]+)`\]\(#([\w-]+)\)", page)
    assert ("--pivot", "chinwag-init") in links
    for option, anchor in links:
        row = re.compile(rf"^\| `[^`]*{option}[ ,`]", re.MULTILINE)
        assert row.search(sections[anchor]), option

"""Browser helpers for page tests: monitored windows, accessibility audits and keyboard navigation.

The page must contact only its own daemon. Every window opened here is monitored, and an external
request, console error or script error fails the test.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from importlib.resources import files
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

if TYPE_CHECKING:
    from playwright.sync_api import BrowserContext, BrowserType, ConsoleMessage, Page, Route

CHROMIUM = os.environ.get("CHINWAG_CHROMIUM", "chromium")
"""The browser executable, as a name on PATH or a path."""

FLAGS = (
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    # Disable name resolution, so that external hosts are never even looked up.
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost, EXCLUDE 10.77.0.*",
    "--no-proxy-server",
    "--use-fake-device-for-media-stream",
)

TIMEOUT_MS = 60_000
"""Timeout for expected page content. It is generous because the machine may be busy."""

POLL_INTERVAL_MS = 50

LOOPBACK = frozenset({"127.0.0.1", "localhost", "::1"})

SHOTS = Path(__file__).parents[2] / "build" / "page"
SIZES = {320: 640, 1280: 800}
"""Viewport heights by width: the narrowest that WCAG requires, and a laptop."""

MAX_STEPS = 60
"""Maximum number of Tab presses needed to traverse a page."""

RULES = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice"]

OPEN_FOLDS = """new MutationObserver(() => {
    for (const summary of document.querySelectorAll(":is(.tasks article, .wide) > :not([open]) > summary")) summary.click();
}).observe(document, { childList: true, subtree: true })"""
"""A script that acts as a reader who opens every task on Home, and every fold of Learning."""


def find_skip_reason() -> str | None:
    """Return the reason why browser tests cannot run, or None if they can."""
    return (
        None
        if shutil.which(CHROMIUM)
        else f"there is no browser {CHROMIUM!r} here (Debian's package chromium, or CHINWAG_CHROMIUM)"
    )


class MonitoredWindow:
    """A browser window that records external requests, console errors and script errors."""

    def __init__(self, context: BrowserContext) -> None:
        self.context = context
        self.faults: list[str] = []
        self.hosts = set(LOOPBACK)
        """The hosts that the page may contact. A phone adds the address of its device."""
        self._expected: list[str] = []
        context.set_default_timeout(TIMEOUT_MS)
        context.route("**/*", self._on_request)
        context.on("console", self._on_console)
        context.on(
            "weberror",
            lambda error: self.faults.append(f"script: {error.error.stack or error.error}"),
        )
        self.page: Page = context.new_page()

    def expect(self, part: str) -> None:
        """Ignore errors that contain this text, for example after deliberately killing the
        daemon.
        """
        self._expected.append(part)

    def wait_for_text(self, text: str | re.Pattern[str]) -> None:
        """Wait until the text is visible. On timeout, fail with the page's contents."""
        found = self.page.get_by_text(text).first
        deadline = time.monotonic() + TIMEOUT_MS / 1000
        while not found.is_visible():
            assert time.monotonic() < deadline, (
                f"{text!r} is not on the page, which says:\n{self.page.locator('body').inner_text()}"
            )
            self.page.wait_for_timeout(POLL_INTERVAL_MS)

    def check(self) -> None:
        """Fail if any unexpected error was recorded since the last check."""
        unexpected = [
            fault for fault in self.faults if not any(part in fault for part in self._expected)
        ]
        self.faults.clear()
        assert not unexpected, "\n".join(unexpected)

    def _on_console(self, message: ConsoleMessage) -> None:
        if message.type == "error":
            self.faults.append(f"console: {message.text} {message.location['url']}")

    def _on_request(self, route: Route) -> None:
        if urlsplit(route.request.url).hostname in self.hosts:
            route.continue_()
        else:
            self.faults.append(
                f"a request off this device: {route.request.method} {route.request.url}"
            )
            route.abort()


@contextmanager
def open_window(
    chromium: BrowserType,
    folder: Path,
    inside: Sequence[str] = (),
    *,
    unfolds: bool = False,
    **settings: Any,
) -> Iterator[MonitoredWindow]:
    """Launch a browser with one monitored window. `inside` is a command prefix that runs it on a
    simulated LAN host. If it `unfolds`, tasks and metrics are opened as soon as they appear.
    """
    path = str(shutil.which(CHROMIUM))
    if inside:
        launcher = folder / "chromium"
        launcher.write_text(f'#!/bin/sh\nexec {shlex.join([*inside, path])} "$@"\n')
        launcher.chmod(0o700)
        path = str(launcher)
    browser = chromium.launch(executable_path=path, args=FLAGS)
    try:
        watched = MonitoredWindow(browser.new_context(service_workers="block", **settings))
        if unfolds:
            watched.context.add_init_script(OPEN_FOLDS)
        yield watched
        watched.check()
    finally:
        browser.close()


def find_violations(page: Page) -> list[str]:
    """Run axe-core on the page and return each violation's rule, element and description."""
    if not page.evaluate("'axe' in window"):
        # The page's Content Security Policy stays enabled and would block a script element.
        page.evaluate(files("axe_playwright_python").joinpath("axe.min.js").read_text("utf-8"))
    found: Mapping[str, Any] = page.evaluate(
        "rules => axe.run(document, { runOnly: rules, resultTypes: ['violations'] })", RULES
    )
    return [
        f"{rule['id']}: {node['target']} {node['failureSummary']}"
        for rule in found["violations"]
        for node in rule["nodes"]
    ]


def audit_page(
    page: Page,
    name: str,
    schemes: Sequence[str] = ("light", "dark"),
    widths: Sequence[int] = tuple(SIZES),
) -> list[str]:
    """Take screenshots at each width in each colour scheme, and return all accessibility and
    overflow problems.
    """
    SHOTS.mkdir(parents=True, exist_ok=True)
    problems = []
    for scheme in schemes:
        page.emulate_media(color_scheme=scheme, reduced_motion="reduce")
        for width in widths:
            height = SIZES.get(width, SIZES[320])
            page.set_viewport_size({"width": width, "height": height})
            problems += [
                f"{name}, {width} px, {scheme}: {fault}" for fault in find_violations(page)
            ]
            wide = page.evaluate("document.documentElement.scrollWidth")
            if wide > width:
                problems.append(f"{name}, {width} px, {scheme}: the page is {wide} px wide")
            # Use the full page height, so that sticky elements do not cover the content.
            page.set_viewport_size(
                {
                    "width": width,
                    "height": max(height, page.evaluate("document.documentElement.scrollHeight")),
                }
            )
            page.screenshot(path=SHOTS / f"{name}-{width}-{scheme}.png")
    return problems


def press(page: Page, name: str, key: str = "Enter") -> None:
    """Tab to the named element, assert that its focus indicator is visible and press a key."""
    for _ in range(MAX_STEPS):
        page.keyboard.press("Tab")
        label, is_marked = page.evaluate(
            """() => {
                const here = document.activeElement;
                const place = here.matches("input[type=file]") ? here.labels[0] : here;
                const { outlineStyle, boxShadow } = getComputedStyle(place);
                const name = here.getAttribute("aria-label") ?? here.labels?.[0]?.textContent ?? here.textContent;
                return [name.trim(), outlineStyle !== "none" || boxShadow !== "none"];
            }"""
        )
        if label.startswith(name):
            assert is_marked, f"nobody sees that {name!r} has the focus"
            page.keyboard.press(key)
            return
    raise AssertionError(
        f"the keyboard does not reach {name!r} on the page, which says:\n{page.locator('body').inner_text()}"
    )

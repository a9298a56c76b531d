"""The `chinwag demo` command, in which local peers that each hold some of the ten digits train a
shared classifier.
"""

from __future__ import annotations

import signal
import threading
import time
from typing import TYPE_CHECKING, Any, Final

import click

from ..cli.root_command import Command
from ..terminal.output import CommandOutput, get_output
from ..text.errors import ControlError, Exit
from ..text.formatting import format_score, plural

if TYPE_CHECKING:
    from .peer_processes import DemoNetwork, DemoPeer

DEFAULT_DURATION_S: Final = 20.0
"""Default duration of the demo in a non-interactive session."""

POLL_INTERVAL_S: Final = 0.5
"""Interval between status requests to the daemons."""

LOG_INTERVAL_S: Final = 2.0
"""Interval between progress lines in a non-interactive session."""


@click.command(cls=Command, short_help="Run a three-peer demo on this computer.")
@click.option(
    "--peers",
    "count",
    type=click.IntRange(1, 12),
    default=3,
    show_default=True,
    help="Number of peers.",
)
@click.option(
    "--seconds",
    type=click.FloatRange(min=1),
    help="Seconds to run once all peers have joined (default: until you press q, or 20 if not interactive).",
)
@click.option(
    "--model",
    type=click.Choice(["lda", "gaussian-nb", "logistic", "mlp-classifier"]),
    default="lda",
    show_default=True,
    help="Model to train. mlp-classifier is a neural network.",
)
@click.option(
    "--privacy",
    type=click.Choice(["secure", "open"]),
    help="open: train by gossip. secure: train by secure aggregation (default with three or more peers).",
)
@click.option("--keep", "is_kept", is_flag=True, help="Keep the peers' home folders afterwards.")
@click.option(
    "--no-browser", is_flag=True, help="Print the link to the drawing page instead of opening it."
)
@click.option(
    "--analytics",
    is_flag=True,
    help="Run a study instead: a Table 1, a crosstab and a regression over all peers.",
)
def demo(
    count: int,
    seconds: float | None,
    model: str,
    privacy: str | None,
    is_kept: bool,
    no_browser: bool,
    analytics: bool,
) -> None:
    """Run three peers on this computer. Each has examples of only some handwritten digits, and
    together they learn all ten.

    If there is a display, a page opens where you can draw a digit and compare each peer's local and
    federated predictions.

    The demo uses real daemons, TLS and mDNS on the loopback interface. Nothing leaves this
    computer, and its files are deleted on exit.
    """
    from ..cli.system.open_web_page import has_display, open_browser
    from .digits import assign_digits
    from .peer_processes import (
        GOSSIP_PERIOD_S,
        MIN_SECURE_PEERS,
        NAMES,
        PERIOD_S,
        DemoNetwork,
        build_task_card,
    )
    from .server import DemoPage

    out = get_output()
    if privacy == "secure" and count < MIN_SECURE_PEERS:
        raise click.UsageError(f"--privacy secure needs {MIN_SECURE_PEERS} or more peers.")
    if privacy == "open" and analytics:
        raise click.UsageError("A study always uses secure aggregation. Leave out --privacy open.")
    _install_signal_handlers()
    if analytics:
        from .analytics import run_study_demo

        return run_study_demo(out, count, seconds, is_kept=is_kept, no_browser=no_browser)
    if seconds is None and not out.is_terminal:
        seconds = DEFAULT_DURATION_S
    is_shown = not no_browser and not out.is_json and has_display()
    with (
        DemoNetwork(list(NAMES[:count]), assign_digits(count), model, is_kept) as network,
        DemoPage(network) as page,
    ):
        with out.busy(f"starting {plural(count, 'peer')} …"):
            if is_shown:  # Open the page before training, so that the user sees the scores rise.
                is_shown = open_browser(page.link())
            network.create_homes(GOSSIP_PERIOD_S if privacy == "open" else PERIOD_S)
            for peer in network.peers:
                peer.start()
            n_rows = network.write_datasets()
            network.start_task(build_task_card(model, count, privacy))
        if is_shown:
            out.note("The page is open in your browser: draw a digit.")
        else:
            out.note(f"Draw a digit in a browser: {page.link()}")
        title = f"{plural(count, 'peer')} on this computer, {n_rows:,} real handwritten digits, nothing leaves it"
        if out.is_terminal:
            _run_dashboard(out, network, title, seconds)
        else:
            assert seconds is not None
            _log_progress(out, network, title, seconds)
        network.poll()
        untrained = [p.name for p in network.peers if p.is_wanted and not _has_learned(p, count)]
        if untrained:
            sentence = f"{' and '.join(untrained)} {'has' if len(untrained) == 1 else 'have'} not learned from anybody in {seconds or 0:.0f} s."
            raise ControlError(
                sentence, "chinwag demo --seconds 60, or chinwag doctor", Exit.FAILED
            )
        if out.is_json:
            out.print_result({"peers": [_summarize_peer(p, network.pooled) for p in network.peers]})
    if is_kept:
        out.note(f"kept: {network.folder}")
    if count > 1:
        exchanged = "averaged their parameters by gossip"
        if not network.is_gossip:
            exchanged = "added up masked sums over their rows by secure aggregation"
        out.print_info(f"The peers found each other over mDNS, and {exchanged}. No row was sent.")
    out.next("chinwag setup --data FILE", "to make this device a peer with rows of its own")


def _has_learned(peer: DemoPeer, count: int) -> bool:
    task = peer.task
    return task.now is not None and task.alone is not None and (task.exchanges > 0 or count == 1)


def _summarize_peer(peer: DemoPeer, pooled: float | None) -> dict[str, Any]:
    task = peer.task
    result = {
        "name": peer.name,
        "alone": task.alone,
        "now": task.now,
        "pooled": pooled,
    }
    return result | {"exchanges": task.exchanges, "bytes_sent": task.bytes_sent}


def _log_progress(out: CommandOutput, network: DemoNetwork, title: str, seconds: float) -> None:
    """Print progress as plain lines for logs and pipes until `seconds` have elapsed."""
    out.note(title)
    for peer in network.peers:
        out.note(f"{peer.name:5} knows only {' '.join(map(str, peer.knows))}")
    started_at = time.monotonic()
    next_line = started_at
    while (now := time.monotonic()) < started_at + seconds:
        network.poll()
        if now >= next_line:
            next_line += LOG_INTERVAL_S
            scores = "   ".join(
                f"{p.name} {format_score(p.task.now, 'accuracy')}" for p in network.peers
            )
            if network.pooled is not None:
                pooled = f"   all rows in one place {format_score(network.pooled, 'accuracy')}"
            else:
                pooled = ""
            out.note(f"{now - started_at:4.0f} s   {scores}{pooled}")
        time.sleep(min(POLL_INTERVAL_S, max(started_at + seconds - time.monotonic(), 0.01)))
    network.poll_final()
    from .terminal import format_dashboard

    if not out.is_json:
        out.print_info(*format_dashboard(network))


def _run_dashboard(
    out: CommandOutput, network: DemoNetwork, title: str, seconds: float | None
) -> None:
    """Display the live dashboard and handle key presses until the user quits or `seconds` have
    elapsed.
    """
    from rich.live import Live

    from .keyboard import KeyReader
    from .terminal import render_dashboard

    console = out.console()
    started_at, polled_at = time.monotonic(), 0.0
    with (
        KeyReader() as keys,
        Live(console=console, auto_refresh=False, vertical_overflow="crop") as live,
    ):
        while seconds is None or time.monotonic() < started_at + seconds:
            key = keys.pressed()
            if key == "q":
                break
            if key in ("k", "r"):
                _handle_key(key, network)
            if key or time.monotonic() - polled_at >= POLL_INTERVAL_S:
                network.poll()
                polled_at = time.monotonic()
                live.update(render_dashboard(network, title, polled_at - started_at), refresh=True)
            time.sleep(0.05)
        live.update(
            render_dashboard(network, title, time.monotonic() - started_at, is_over=True),
            refresh=True,
        )


def _handle_key(key: str, network: DemoNetwork) -> None:
    from .peer_processes import choose_peer_to_kill, choose_peer_to_restart

    peer = choose_peer_to_kill(network) if key == "k" else choose_peer_to_restart(network)
    if peer is not None:
        peer.kill() if key == "k" else peer.start()


def _install_signal_handlers() -> None:
    """Treat SIGTERM and a closed terminal like Ctrl-C, so that the peers are stopped and their
    folder is deleted.
    """
    if threading.current_thread() is not threading.main_thread():
        return

    def end(number: int, frame: object) -> None:
        raise KeyboardInterrupt

    for name in ("SIGTERM", "SIGHUP", "SIGBREAK"):
        if hasattr(signal, name):
            signal.signal(getattr(signal, name), end)

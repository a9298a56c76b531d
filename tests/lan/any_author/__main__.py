"""Create and accept a task on real daemons with generated files, and check that all get in.

Print one verdict for each seed. The interface "page" sends the page's requests without a browser.
"""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Callable

import numpy as np
import pandas as pd
from sklearn.metrics import accuracy_score, r2_score

from peer.text.errors import ControlError
from tests.lan.advice.__main__ import import_commands
from tests.lan.any_author.sites import TARGET, TASK, Site, start_sites, wait_until
from tests.lan.any_author.worlds import N_ROWS, RARE_CLASS, World, draw_world

MIN_SCORE = 0.9
"""The targets have almost no noise. A lost class or column costs more than this allows."""


class Journey:
    def __init__(self, world: World, sites: list[Site], patience_s: float) -> None:
        self._world = world
        self._sites = sites
        self._author = sites[0]
        self._patience_s = patience_s
        self._flag = "--yes" if world.interface == "script" else ""

    def create(self) -> None:
        world = self._world
        if world.interface == "page":
            self._create_on_page()
            return
        options = self._flag
        if world.interface == "script" and not world.has_classes:
            options += " --propose"  # The numeric target depends on a column that may be constant.
        if world.model:
            options += f" --model {world.model}"
        self._author.type(f"task new {TASK} --target {TARGET} {options}")

    def _create_on_page(self) -> None:
        profile = self._author.post("/data/target", target=TARGET)["data"]
        assert profile["card"], profile["obstacle"]
        card = profile["card"] | {"name": TASK}
        card["columns"] += profile["extensible_columns"]
        shared_model = "preselected"
        if self._world.model:
            card["model"] = self._world.model
            shared_model = None
        plan = self._author.post(
            "/tasks/plan", card=card, allows_gossip=True, shared_model=shared_model
        )
        created = self._author.post("/tasks", **plan["card"])
        self._author.post(f"/tasks/{created['id']}/accept")

    def allow_empty_columns(self) -> None:
        """Take the one step that a wide task may ask of its author, as the refusal names it."""
        for site, table in zip(self._sites, self._world.tables, strict=True):
            self._expect("the task has not arrived", site.fetch_task)
            if not table.has_empty_column or self._world.width <= 32:
                continue
            try:
                site.post(f"/tasks/{TASK}/compare")
                step = site.post(f"/tasks/{TASK}/preview")["next"]
            except ControlError as error:
                step = error.next
            advice = re.search(r"chinwag (task revise \S+ --gaps)", step or "")
            if advice is not None:
                self._author.type(f"{advice[1]} {self._flag}")
                self._expect("the revision has not arrived", self._have_one_task)

    def _have_one_task(self) -> bool:
        return len({site.fetch_task().get("id") for site in self._sites}) == 1

    def accept(self) -> None:
        for site in () if self._world.has_standing_consent else self._sites[1:]:
            if self._world.interface != "page":
                site.type(f"task accept {TASK} {self._flag}")
                continue
            found = site.post(f"/tasks/{TASK}/compare", with_preview=True)
            preview = found["preview"] or site.post(f"/tasks/{TASK}/preview")
            assert not preview["error"], preview["error"]
            values = {name: found[name] for name in ("classes", "categories")}
            if any(values.values()):
                site.post(f"/tasks/{TASK}/propose", **values)
            site.post(f"/tasks/{TASK}/accept")

    def check_rows(self, n_added: int = 0) -> None:
        """Check that all devices are in the model, and that a blank or rare label costs one row."""

        def has_all_rows() -> bool:
            for site, table in zip(self._sites, self._world.tables, strict=True):
                task = site.fetch_task()
                if task["state"] != "running" or task["peers"] != len(self._sites):
                    return False
                n_expected = N_ROWS + n_added - table.n_blanks - table.n_rare
                if task["unreadable"] or task["rows"] + task["test_rows"] < n_expected:
                    return False
            return True

        self._expect("later rows stay out" if n_added else "a file stays out", has_all_rows)

    def check_model(self, test: pd.DataFrame) -> None:
        score = accuracy_score if self._world.has_classes else r2_score

        def is_accurate() -> bool:
            predicted = self._author.predict(test)
            return predicted is not None and score(test[TARGET], predicted) >= MIN_SCORE

        self._expect("the author does not learn from the others", is_accurate)
        self._check_rare_label()

    def _check_rare_label(self) -> None:
        """Check that `--mine`, and nothing else here, adds a member's rare label to the card."""
        world = self._world
        card = self._author.terminal.read(f"task show {TASK}").text
        has_rare_label = world.has_classes and any(table.n_rare for table in world.tables[1:])
        if not world.is_mine:
            assert RARE_CLASS not in card, "a rare label has left its device"
        elif world.has_standing_consent and has_rare_label:
            assert RARE_CLASS in card, "a rare label cannot be learned"

    def append_rows(self, generator: np.random.Generator) -> None:
        """Append rows to each file, with the first blank of a column and a new category."""
        for site, table in zip(self._sites, self._world.tables, strict=True):
            rows = self._world.draw_rows(table, generator)
            rows = rows.reindex(columns=pd.read_csv(site.path).columns)
            rows.loc[0, "x3"] = np.nan
            rows.loc[1, "filter"] = "foam"
            rows.to_csv(site.path, mode="a", header=False, index=False)

    def _expect(self, fault: str, is_done: Callable[[], object]) -> None:
        if not wait_until(is_done, self._patience_s):
            screens = [site.terminal.read("status").text for site in self._sites]
            raise AssertionError("\n".join([fault, *screens]))


def play(seed: int, patience_s: float) -> None:
    world = draw_world(seed)
    generator = np.random.default_rng(seed)
    frames = [world.draw_file(table, generator) for table in world.tables]
    with start_sites(frames, is_mine=world.is_mine) as sites:
        journey = Journey(world, sites, patience_s)
        journey.create()
        journey.allow_empty_columns()
        journey.accept()
        journey.check_rows()
        journey.check_model(pd.concat(world.draw_rows(each, generator) for each in world.tables))
        journey.append_rows(generator)
        journey.check_rows(N_ROWS - 1)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seeds", nargs="+", type=int)
    parser.add_argument("--patience", type=float, default=120.0, help="seconds for each check")
    arguments = parser.parse_args()
    import_commands()
    exit_code = 0
    for seed in arguments.seeds:
        try:
            play(seed, arguments.patience)
            print(f"seed {seed}: right", flush=True)
        except (AssertionError, ControlError) as error:
            print(f"seed {seed}: {error}\n{draw_world(seed)}", flush=True)
            exit_code = 1
    return exit_code


if __name__ == "__main__":
    sys.exit(main())

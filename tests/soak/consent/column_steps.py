"""The steps of a history that try to get a withheld column out by another way."""

import asyncio
import json

from peer.text.errors import Exit

SPELLINGS = ("lab", "LAB", "Lab")


class ColumnSteps:
    """Withholds and releases `lab`, changes files, runs commands at once, and joins by columns."""

    def __init__(self, history, random):
        self._history = history
        self._random = random
        self._n_vertical_tasks = 0
        self._age = 0

    def play(self):
        """Perhaps play one step, and return True if so."""
        model = self._history.model
        steps = [self._withhold, self._release]
        # A standing consent covers only the spellings that its owner has seen.
        steps += [self._replace_file] * (not model.consents)
        steps += [self._join_by_columns] * (not model.is_paused and self._n_vertical_tasks < 2)
        risk = model.work.get("risk")
        steps += [self._race] * 2 * (risk is not None and risk.state == "accepted")
        if self._random.random() > 0.3:
            return False
        self._random.choice(steps)()
        return True

    def draw_age(self):
        """Return a bound that every row exceeds, and that no earlier question has used."""
        self._age += 0.25
        return self._age

    def vary_export(self, path, first):
        """Make a new file of the owner's a copy of the first one, or spell `lab` differently."""
        if self._random.random() < 0.5:
            path.write_text(first.read_text())
        self._respell(path)

    def _respell(self, path):
        header, _, rows = path.read_text().partition("\n")
        names = header.split(",")
        names[1] = self._random.choice(SPELLINGS)
        path.write_text(",".join(names) + "\n" + rows)

    def _type(self, *words, **options):
        self._history.log.append(" ".join(map(str, words)))
        return self._history.owner.type(*words, **options)

    def _withhold(self):
        self._history.model.withheld |= {"lab"}
        self._type("data", "withhold", self._random.choice(SPELLINGS))

    def _release(self):
        self._history.model.withheld -= {"lab"}
        self._type("data", "withhold", "--remove", self._random.choice(SPELLINGS))

    def _replace_file(self):
        path = self._history.network.folder / "owner-0.csv"
        self._respell(path)
        self._type("data", "add", path, "--name", "owner-0", "--replace")

    def _race(self):
        """Withhold `lab` from a running task while another request accepts that task again."""
        history = self._history
        bodies = [{"map": {"lab": "NA"}}, {"map": {"age": "age"}, "class_weight": "balanced"}]
        self._random.shuffle(bodies)
        history.log.append(f"at once: {bodies}")

        async def send_both():
            path = "/api/v1/tasks/risk/accept"
            return await asyncio.gather(
                *(history.owner.serve("POST", path, each) for each in bodies)
            )

        for status, content in history.network.loop.run_until_complete(send_both()):
            assert status == 200, json.loads(content)
        history.model.accept(history.model.work["risk"], withhold=["lab"])

    def _join_by_columns(self):
        """Offer a table, perhaps withhold one of its columns, and answer the lead's task."""
        history = self._history
        self._n_vertical_tasks += 1
        name = f"joint-{self._n_vertical_tasks}"
        lead_table = history.network.folder / "labels.csv"
        lead_table.write_text("id,x,y\n" + "".join(f"p{k},{k % 7},{k % 11}\n" for k in range(400)))
        table = history.network.folder / "columns.csv"
        header = f"id,{self._random.choice(SPELLINGS)},crp\n"
        table.write_text(header + "".join(f"p{k},{k % 13},{k % 17}\n" for k in range(400)))
        is_offered = "lab" not in history.model.withheld
        self._type("data", "offer", table, "--join-on", "id", "--to", "author")
        history.network.run(5)
        [offer] = history.author.control.get("/status")["vertical"]["offers"]
        assert ("lab" in map(str.casefold, offer["columns"])) == is_offered, offer
        if self._random.random() < 0.5:
            self._withhold()
        options = ["--data", lead_table, "--target", "y", "--join-on", "id", "--with", "owner"]
        history.author.type("task", "new", name, *options, "--yes")
        history.network.run(5)
        is_refused = is_offered and "lab" in history.model.withheld
        self._type("task", "accept", name, "--yes", code=Exit.REFUSED * is_refused)
        # The history ends the task before its costly training.
        self._type("leave", name)
        history.author.type("leave", name, "--erase")

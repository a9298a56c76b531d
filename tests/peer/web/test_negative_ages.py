"""An owner's status warns of negative ages until the file or a mapping mends them."""

import json
import shlex

import pytest

from benchmarks.studies import start_sites
from chinwag import main
from peer.demo.analytics import _wait_until

pytestmark = pytest.mark.slow


def write_patients(path, years):
    rows = [f"{14 + k % 9}/03/{years[k % 3]},{2012 + k % 8}-06-01,{k}.5\n" for k in range(60)]
    path.write_text("born,admitted,dose\n" + "".join(rows))


def test_only_the_owner_is_warned_until_the_ages_are_mended(capsys):
    with start_sites(3, 1) as (network, controls, sources):
        write_patients(sources[0], ["1925", "1930", "1935"])
        write_patients(sources[1], ["2025", "1930", "1935"])
        write_patients(sources[2], ["25", "30", "35"])

        def run(index, *words):
            assert main(["--home", str(network.peers[index].home), "--json", *words]) == 0
            return json.loads(capsys.readouterr().out)

        def list_warnings(index):
            return run(index, "study", "status", "hips")["warnings"]

        terms = ["--columns", "born,admitted,dose", "--updates", "per-site", "--yes"]
        run(0, "study", "new", "hips", "--data", str(sources[0]), *terms)
        _wait_until(lambda: all(control.get("/studies")["studies"] for control in controls))
        # Both owners give the wrong answer to the doubts about their files.
        late = [f"--map=born:2025-03-{day}=2025-03-{day}" for day in (14, 17, 20)]
        for index, answers in ((1, late), (2, ["--map=born: latest year=2068"])):
            run(index, "study", "accept", "hips", "--data", str(sources[index]), *answers, "--yes")
        run(0, "study", "start")
        run(0, "ask", "mean", "days(admitted, born)")
        assert [list_warnings(index) for index in range(3)] == [[], [], []]

        asked = run(0, "ask", "mean", "dose", "--where", "age(born, admitted) > 65")
        assert asked["state"] == "answered"
        assert list_warnings(0) == []
        [warning] = list_warnings(1)
        assert warning.startswith("age(born, admitted) is negative in 20 rows")
        write_patients(sources[1], ["1925", "1930", "1935"])
        _wait_until(lambda: list_warnings(1) == [])

        [warning] = list_warnings(2)
        command = warning.partition("chinwag ")[2].replace("YEAR", "1954")
        run(2, *shlex.split(command), "--yes")
        assert list_warnings(2) == []

"""Every option and method that names an output follows the same rules.

The listing tests fail for a new one until it is added to a table here, which then tries each rule.
"""

import copy
import errno
import inspect
import os
import re
import shlex
import stat
from concurrent.futures import ThreadPoolExecutor
from contextlib import redirect_stderr, redirect_stdout
from io import StringIO
from pathlib import Path

import click
import msgspec
import pytest

import chinwag
from chinwag.studies.study_results import PlanResults, StudyResult
from peer.cli.root_command import chinwag as root_command
from peer.home.config import Home, TaskTable, load_config, save_config
from peer.software_updates.platforms import detect_platform
from peer.terminal.output import GlobalOptions
from protocol.conformance.report import dump_run
from scenarios.testbed.devices import until

from ..software_updates.releases import build_wheel
from .conftest import CommandResult
from .models.test_forecast import write_log
from .models.test_validate import NEW_TASK, make_table, start_sites

pytestmark = pytest.mark.skipif(os.name != "posix", reason="It needs links, pipes and modes.")

OLD = b"an earlier output\n"

SCENARIO = """
[data]
source = "synthetic"
rows = 120
[peers]
count = 3
[stop]
seconds = 1
[scenario]
about = "Three peers."
seeds = [1]
"""

PLAN = 'title = "Ages"\n[[question]]\ntitle = "Age"\nkind = "mean"\ncolumns = ["age"]\n'

KIT_RUN = "conformance run {in}/kit --stdio true --only 3.2.3/1 --timeout 0.2"
KIT_CHECK = "conformance check --peer true --only 3.2.3/1"
BUILD = "release build {wheel} --key {in}/signer.pem --keys {in}/keys.card --platform {platform}"

# Each option maps to a command line that ends before the output's name, and to a valid suffix.
FILE_OPTIONS = {
    "predict --out": ("predict {in}/new.csv --model {in}/model.npz -o", ".csv"),
    "forecast --out": ("forecast load --data {in}/log.csv -o", ".csv"),
    "model export --out": ("model export risk -o", ".npz"),
    "validate --output": ("validate risk --yes -o", ".csv"),
    "ask --output": ("ask mean age -o", ".csv"),
    "study population --output": ("study population all 'age > -9' -o", ".csv"),
    "study log --output": ("study log ages 2 -o", ".json"),
    "study report --output": ("study report -o", ".html"),
    "study run --output": ("study run {in}/plan.toml -o", ".html"),
    "study plan --output": ("study plan --from-log -o", ".toml"),
    "scenario compare --csv": ("scenario compare {in}/run --csv", ".csv"),
    "scenario compare --plot": ("scenario compare {in}/run --plot", ".svg"),
    "scenario report --out": ("scenario report {in}/run -o", ".html"),
    "scenario new name": ("scenario new", ".toml"),
    "conformance matrix --html": ("conformance matrix {in}/run.json --html", ".html"),
    "conformance run --out": (f"{KIT_RUN} --out", ".json"),
    "conformance run --junit": (f"{KIT_RUN} --junit", ".xml"),
    "conformance run --html": (f"{KIT_RUN} --html", ".html"),
    "conformance check --out": (f"{KIT_CHECK} --out", ".json"),
    "conformance check --junit": (f"{KIT_CHECK} --junit", ".xml"),
    "conformance check --html": (f"{KIT_CHECK} --html", ".html"),
    "release keygen file": ("release keygen", ".pem"),
    "release certify --output": ("release certify {signer} --root {in}/root.pem -o", ".card"),
    "release build --output": (f"{BUILD} -o", ".bundle"),
}

FILE_METHODS = {
    "export": (lambda sites, path: sites.estimator.export(path), ".npz"),
    "StudyResult.to_csv": (lambda sites, path: sites.results["Age"].to_csv(path), ".csv"),
    "Study.report": (lambda sites, path: sites.study.report(path), ".html"),
    "PlanResults.report": (lambda sites, path: sites.results.report(path), ".html"),
}

FILE_WRITERS = FILE_OPTIONS | FILE_METHODS

# Each writer of a folder maps to its command line or function, and to a file that it writes there.
FOLDER_OPTIONS = {
    "study run --items": ("study run {in}/plan.toml -o {in}/plan.html --items", "01-age.csv"),
    "scenario run --out": ("scenario run {in}/tiny.toml --jobs 1 --resume --out", "metrics.csv"),
    "conformance prepare folder": ("conformance prepare", "rows.csv"),
    "conformance vectors export folder": ("conformance vectors export", "cards.json"),
}

FOLDER_METHODS = {
    "PlanResults.save_items": (lambda sites, path: sites.results.save_items(path), "01-age.csv"),
    "Scenario.run": (lambda sites, path: sites.scenario.run(path, resume=True), "tidy.csv"),
}

FOLDER_WRITERS = FOLDER_OPTIONS | FOLDER_METHODS

NEW_FOLDER_OPTIONS = {
    "conformance check --keep": f"{KIT_CHECK} --keep",
    "identity move --to": "identity move --home {in}/idle --yes --to",
}

NEVER_REPLACING = {"study plan --output", "scenario new name", "release keygen file"}

PRIVATE = {"release keygen file"}

INPUT_OPTIONS = {
    *("--home", "--data", "--test", "--model", "--encoder", "--flower", "--initial", "--plan"),
    *("--key", "--keys", "--root", "--ca", "--cert", "--password-file", "--query-file", "--from"),
}

INPUT_ARGUMENTS = {
    *("data add file", "data check file", "data offer file", "predict file", "predict more_files"),
    *("evaluate file", "model evaluate file", "study run path", "study run files"),
    *("update import bundle", "release build wheel", "conformance run folder"),
    *("conformance matrix runs", "scenario compare folders", "scenario report folder"),
    *("scenario run what", "scenario replay what"),
}

PATH_WORDS = re.compile(r"(?<![A-Z])(FILE|FOLDER|DIR|PATH|OUT)(PUT|ECTORY|S)?(?![A-Z])")


def list_path_parameters(command, words, context):
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            child = command.get_command(context, name)
            # All questions share one option and one function that prints the answer.
            path = words if words == ["ask"] else [*words, name]
            yield from list_path_parameters(child, path, click.Context(child, parent=context))
    for parameter in command.params:
        name = max(parameter.opts, key=len)
        is_path = isinstance(parameter.type, click.Path | click.File)
        has_path_word = PATH_WORDS.search(f"{name} {parameter.metavar}".upper())
        if (is_path or has_path_word) and name not in INPUT_OPTIONS:
            yield " ".join([*words, name])


@pytest.mark.slow
def test_every_option_that_names_a_file_is_listed():
    context = click.Context(root_command, obj=GlobalOptions(more=chinwag._COMMANDS))
    found = set(list_path_parameters(root_command, [], context)) | {"scenario new name"}
    assert found == {*FILE_OPTIONS, *FOLDER_OPTIONS, *NEW_FOLDER_OPTIONS, *INPUT_ARGUMENTS}


@pytest.mark.slow
def test_every_method_that_names_a_file_is_listed():
    public = [getattr(chinwag, name) for name in chinwag.__all__]
    found = set()
    for each in (*public, StudyResult, PlanResults):
        for name, function in [("", each), *inspect.getmembers(each)]:
            if not inspect.isfunction(function) or name.startswith("_"):
                continue
            if {"path", "folder", "out", "file"} & set(inspect.signature(function).parameters):
                found.add(name if name == "export" else function.__qualname__)
    readers = {"load_weights"}
    assert found == {*FILE_METHODS, *FOLDER_METHODS, *readers}


def run_command(*words):
    with redirect_stdout(StringIO()) as out, redirect_stderr(StringIO()) as err:
        code = chinwag.main([str(word) for word in words])
    return CommandResult(int(code), out.getvalue(), err.getvalue())


class Sites:
    """Three running devices with a model, a forecast and a study, and the inputs of all writers."""

    def __init__(self, folder, home, sites):
        self.folder = folder
        self.home = home
        self._train(sites)
        self._make_inputs(sites[0])

    def _train(self, sites):
        lead, *others = sites
        log = write_log(self.folder / "log.csv", 24 * 30)
        lead(*NEW_TASK, "--validate")
        lead("task", "new", "load", "--forecast", "kwh", "--data", log, "--yes")
        lead("study", "new", "ages", "--columns", "age", "--yes")
        for kind, name in (("task", "risk"), ("study", "ages")):
            for site in others:
                until(lambda: name in site(kind, "list").out, lambda: name)  # noqa: B023
                site(kind, "accept", name, "--yes")
        until(lambda: run_command("--home", self.home, "validate", "risk").code == 0, str)
        until(lambda: run_command("--home", self.home, "study", "start", "--yes").code == 0, str)
        lead("study", "population", "all", "age > -9")

    def _make_inputs(self, lead):
        folder = self.folder
        table = make_table(9)
        table.to_csv(folder / "new.csv", index=False)
        self.estimator = chinwag.GossipClassifier("lda").fit(table[["age", "lab"]], table["died"])
        self.estimator.export(folder / "model.npz")
        (folder / "plan.toml").write_text(PLAN)
        self.study = chinwag.Study(home=self.home)
        self.results = self.study.run(folder / "plan.toml")
        (folder / "tiny.toml").write_text(SCENARIO)
        self.scenario = chinwag.Scenario.load(folder / "tiny.toml")
        self.scenario.run(folder / "run")
        (folder / "run.json").write_text(dump_run([], "nobody"))
        run_command("--home", folder / "idle", "init")
        lead("conformance", "prepare", folder / "kit")
        lead("release", "keygen", folder / "root.pem")
        signer = lead("release", "keygen", folder / "signer.pem").out.strip()
        lead(
            "release", "certify", signer, "--root", folder / "root.pem", "-o", folder / "keys.card"
        )
        wheel = build_wheel(folder, "90.0.0")
        self._names = {
            "in": folder,
            "signer": signer,
            "wheel": wheel,
            "platform": detect_platform(),
        }

    def write(self, writer, path):
        """Run a command line or a function, and return its error message or all of its notes."""
        if isinstance(writer, str):
            words = [word.format(**self._names) for word in shlex.split(writer)]
            return run_command("--home", self.home, *words, path).err
        try:
            writer(self, path)
        except OSError as error:
            return str(error)
        return ""

    def train_on(self, **settings):
        home = Home(self.home)
        config = load_config(home)
        tasks = config.tasks | {"other": TaskTable(**settings)}
        save_config(home, msgspec.structs.replace(config, tasks=tasks))


@pytest.fixture(scope="module")
def running_sites(tmp_path_factory):
    folder = tmp_path_factory.mktemp("inputs")
    with start_sites(run_command, folder, [make_table(k) for k in range(3)]) as (peers, sites):
        yield Sites(folder, peers[0].home, sites)


@pytest.fixture
def sites(running_sites, monkeypatch, tmp_path):
    monkeypatch.setenv("CHINWAG_HOME", str(running_sites.home))
    monkeypatch.chdir(tmp_path)
    # Starting a peer for each report would take seconds.
    monkeypatch.setattr("peer.cli.conformance_check._run_stage", lambda *_: [])
    # A real bundle needs the package index.
    wheel = running_sites.folder / "plan.toml"
    monkeypatch.setattr("peer.software_updates.publishing.collect_target", make_collector(wheel))
    previous = os.umask(0o022)
    yield running_sites
    os.umask(previous)


def make_collector(file):
    from peer.software_updates.cache import hash_file
    from protocol.software_releases import ReleaseTarget, Wheel

    def collect(wheel, platform, python, *_):
        entry = Wheel(wheel.name, file.stat().st_size, hash_file(file))
        return ReleaseTarget(platform, python, (entry,)), {entry.digest: file}

    return collect


def read_files(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def fill_disk(monkeypatch):
    def fail(descriptor):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "fsync", fail)


@pytest.mark.slow
@pytest.mark.timeout(300)
class TestRules:
    @pytest.mark.parametrize("name", FILE_WRITERS)
    def test_data_and_keys_are_not_replaced(self, sites, tmp_path, name):
        writer, suffix = FILE_WRITERS[name]
        (tmp_path / "watched").mkdir()
        rows, test, key, link = (tmp_path / f"{stem}{suffix}" for stem in "abcd")
        rows.write_text("age,lab\n1,2\n")
        test.write_text("age,lab\n3,4\n")
        key.write_bytes((sites.folder / "signer.pem").read_bytes())
        link.symlink_to(rows)
        before = read_files(tmp_path)
        sites.train_on(source=str(rows), test=str(test))
        for path in (rows, test, key, link):
            assert path.name in sites.write(writer, path)
        sites.train_on(source=f"{tmp_path}/watched/*")
        assert "watched" in sites.write(writer, tmp_path / "watched" / f"new{suffix}")
        assert read_files(tmp_path) == before

    @pytest.mark.parametrize("name", FILE_WRITERS)
    def test_new_file_has_the_right_mode_and_its_neighbours_survive(self, sites, tmp_path, name):
        writer, suffix = FILE_WRITERS[name]
        for ending in (".new", ".tmp", ".bak"):
            Path(f"out{suffix}{ending}").write_bytes(OLD)
        before = read_files(tmp_path)
        path = tmp_path / f"out{suffix}"
        sites.write(writer, path)
        assert stat.S_IMODE(path.stat().st_mode) == (0o600 if name in PRIVATE else 0o644)
        assert before.items() < read_files(tmp_path).items()

    @pytest.mark.parametrize("name", sorted(FILE_WRITERS.keys() - NEVER_REPLACING))
    def test_replaced_file_keeps_its_mode_owner_and_links(self, sites, tmp_path, name):
        writer, suffix = FILE_WRITERS[name]
        path, link = (tmp_path / f"{stem}{suffix}" for stem in ("file", "link"))
        path.write_bytes(OLD)
        path.chmod(0o660)
        if os.geteuid() == 0:
            os.chown(path, 4321, 4321)
        link.symlink_to(path)
        before = path.stat()
        sites.write(writer, link)
        after = path.stat()
        assert link.is_symlink()
        assert path.read_bytes() != OLD
        assert (after.st_mode, after.st_uid, after.st_gid) == (
            before.st_mode,
            before.st_uid,
            before.st_gid,
        )

    @pytest.mark.parametrize("name", sorted(FILE_WRITERS.keys() - NEVER_REPLACING))
    def test_pipe_is_written_to(self, sites, tmp_path, name):
        writer, suffix = FILE_WRITERS[name]
        path = tmp_path / f"pipe{suffix}"
        os.mkfifo(path)
        with ThreadPoolExecutor(1) as pool:
            content = pool.submit(path.read_bytes)
            # The reader sees no end until this is closed, and never waits for a failed writer.
            with path.open("wb"):
                sites.write(writer, path)
        assert content.result()
        assert path.is_fifo()
        assert list(tmp_path.iterdir()) == [path]

    @pytest.mark.parametrize("name", FILE_WRITERS)
    def test_full_disk_leaves_the_old_file(self, sites, tmp_path, monkeypatch, name):
        writer, suffix = FILE_WRITERS[name]
        path = tmp_path / f"out{suffix}"
        if name not in NEVER_REPLACING:
            path.write_bytes(OLD)
        before = read_files(tmp_path)
        fill_disk(monkeypatch)
        message = sites.write(writer, path)
        assert os.strerror(errno.ENOSPC) in message
        assert "out." in message
        assert read_files(tmp_path) == before

    @pytest.mark.parametrize("name", FOLDER_WRITERS)
    def test_only_earlier_outputs_in_a_folder_are_replaced(
        self, sites, tmp_path, monkeypatch, name
    ):
        writer, file = FOLDER_WRITERS[name]
        path = tmp_path / "out" / file
        path.parent.mkdir()
        path.write_bytes(OLD)
        assert file in sites.write(writer, path.parent)
        assert read_files(tmp_path) == {path: OLD}

        path.unlink()
        sites.train_on(source=f"{path.parent}/*")
        assert "out" in sites.write(writer, path.parent)
        assert read_files(tmp_path) == {}

        sites.train_on()
        sites.write(writer, path.parent)
        path.write_bytes(OLD)
        path.chmod(0o660)
        sites.write(writer, path.parent)
        assert path.read_bytes() != OLD
        assert stat.S_IMODE(path.stat().st_mode) == 0o660

        path.write_bytes(OLD)
        before = read_files(tmp_path)
        fill_disk(monkeypatch)
        assert os.strerror(errno.ENOSPC) in sites.write(writer, path.parent)
        assert read_files(tmp_path) == before

    @pytest.mark.parametrize("name", NEW_FOLDER_OPTIONS)
    def test_folder_that_must_be_new_is_refused_if_it_has_files(self, sites, tmp_path, name):
        (tmp_path / "notes").write_bytes(OLD)
        assert "not empty" in sites.write(NEW_FOLDER_OPTIONS[name], tmp_path)
        assert read_files(tmp_path) == {tmp_path / "notes": OLD}

    @pytest.mark.parametrize(
        ("name", "file"),
        [
            ("predict --out", "model.npz"),
            ("forecast --out", "log.csv"),
            ("study run --output", "plan.toml"),
            ("scenario compare --csv", "run/metrics.csv"),
            ("scenario report --out", "run/result.json"),
            ("conformance matrix --html", "run.json"),
            ("conformance run --out", "kit/kit.json"),
            ("release build --output", "keys.card"),
        ],
    )
    def test_input_is_not_replaced(self, sites, tmp_path, name, file):
        writer, suffix = FILE_OPTIONS[name]
        before = (sites.folder / file).read_bytes()
        link = tmp_path / f"link{suffix}"
        os.link(sites.folder / file, link)
        assert link.name in sites.write(writer, link)
        assert link.read_bytes() == before

    @pytest.mark.parametrize(
        ("command", "file"),
        [
            ("model export risk -o sales.npz", "sales.json"),
            ("model export risk -o sales.npz", "sales.html"),
            ("study report", "ages-report.html"),
            ("study run {in}/plan.toml", "plan-report.html"),
            ("conformance matrix {in}/run.json", "matrix.html"),
            ("release certify {signer} --root {in}/root.pem", "release-keys.card"),
            (BUILD, "chinwag-90.0.0.bundle"),
        ],
    )
    def test_file_that_was_not_named_is_replaced_only_if_chinwag_wrote_it(
        self, sites, tmp_path, command, file
    ):
        path = tmp_path / file
        path.write_bytes(OLD)
        assert file in sites.write(command, "--quiet")
        assert read_files(tmp_path) == {path: OLD}

        path.unlink()
        sites.write(command, "--quiet")
        os.utime(path, (0, 0))
        sites.write(command, "--quiet")
        assert path.stat().st_mtime > 0

    def test_second_kit_in_a_folder_keeps_the_keys_of_the_first(self, sites, tmp_path):
        sites.write("conformance prepare", tmp_path)
        key = (tmp_path / "key.pem").read_bytes()
        assert run_command("conformance", "prepare", tmp_path).code == 0
        assert (tmp_path / "key.pem").read_bytes() == key

    @pytest.mark.parametrize("mode", [0o600, 0o644])
    def test_outputs_that_reveal_rows_are_as_private_as_those(self, sites, tmp_path, mode):
        config = load_config(Home(sites.home))
        training = config.tasks["risk"].source or config.rows.source
        for path in (training, sites.folder / "log.csv", sites.folder / "new.csv"):
            os.chmod(path, mode)
        assert "reveal" in sites.write("model export risk --use local -o", "own.npz")
        sites.write("forecast load -o", "forecast.csv")
        sites.write("predict {in}/new.csv --task risk -o", "predicted.csv")
        modes = [stat.S_IMODE(path.stat().st_mode) for path in tmp_path.iterdir()]
        assert modes == [mode] * 5

    def test_plan_results_that_were_pickled_without_a_writer_report(self, sites, tmp_path):
        results = copy.copy(sites.results)
        del results._writer
        results.report(tmp_path / "report.html")
        assert "<table" in (tmp_path / "report.html").read_text()

    def test_table_of_a_study_is_not_replaced(self, sites, tmp_path):
        path = tmp_path / "visits.csv"
        make_table(7).to_csv(path, index=False)
        sites.write("study new visits --columns age --yes --data", path)
        before = path.read_bytes()
        message = sites.write("predict --model {in}/model.npz visits.csv -o", path)
        sites.write("study close --yes", "visits")
        assert "training or test rows" in message
        assert path.read_bytes() == before

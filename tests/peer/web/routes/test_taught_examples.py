"""Tests of making a media dataset and teaching it over REST, with a stand-in for the encoder."""

import asyncio
import json
import os
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from unittest.mock import patch
from urllib.parse import urlencode

import numpy as np
import pytest

from peer.feeds.encoder_requests import Located
from peer.feeds.encoder_server import EncoderServer
from peer.feeds.taught_examples import TaughtExamples
from peer.learning.errors import DataError
from peer.text.errors import ControlError
from tests.peer.daemon.local_daemons import ONE, get, make_home, post, running, until
from tests.peer.feeds.media import EMBEDDING, NumberEncoder, serve_in_process, write_files
from tests.peer.web.routes.feature_tours import read_first_line

UPLOAD = "uploads-0123abcd"
OWLS = {f"owl/{k}.jpg": f"{5000 + 40 * k} {9 * k * k} 0" for k in range(8)}
WRENS = {f"wren/{k}.jpg": f"{9 * k * k} {5000 + 40 * k} 1" for k in range(8)}


async def send(daemon, path, content, **query):
    return json.loads(await read_first_line(daemon, f"{path}?{urlencode(query)}", content.encode()))


@contextmanager
def encoding_numbers():
    encoder = NumberEncoder()
    with (
        serve_in_process(encoder),
        patch.object(EncoderServer, "_locate", lambda server, request: Located("", EMBEDDING)),
    ):
        yield encoder


@asynccontextmanager
async def serving(home):
    with encoding_numbers():
        async with running(home) as daemon:
            yield daemon


async def upload(daemon, name, files):
    """Upload examples, and return their keys by the names of their files."""
    keys = {}
    for path, content in files.items():
        query = {"upload": name, "medium": "image", "label": path.partition("/")[0]}
        keys[path] = (await send(daemon, "/media-datasets/examples", content, **query))["key"]
    return keys


async def create_task(daemon, origin):
    ready = await post(daemon, "/media-datasets", origin)
    assert ready["state"] == "ready"
    choices = ready["class_choices"]
    frequent = [choice["label"] for choice in choices if choice["rows"] >= 5]
    assert ready["card"]["target"]["classes"] == frequent
    # The author ticks the rare classes too.
    ready["card"]["target"]["classes"] = [choice["label"] for choice in choices]
    plan = await post(daemon, "/tasks/plan", {"card": ready["card"] | {"name": "birds"}})
    await post(daemon, "/tasks", plan["card"])
    await post(daemon, "/tasks/birds/accept", {"source": ready["source"], "use": "best"})
    await until(daemon, lambda status: status["tasks"][0]["rows"])


async def list_classes(daemon):
    [card] = (await get(daemon, "/tasks"))["tasks"]
    return card["classes"]


async def predict(daemon, content):
    return (await send(daemon, "/predict/birds/example", content))["now"]


async def tour_teaching_routes(folder):
    """Start without a folder, teach a new class, and relabel and delete an example."""
    home = make_home(folder / "phone", ONE)
    async with serving(home) as daemon:
        assert "reads_heic" in await get(daemon, "/media-datasets/formats")
        await upload(daemon, UPLOAD, {"removed/0.jpg": "1 2 3"})
        await post(daemon, "/media-datasets/discard", {"upload": UPLOAD})
        await upload(daemon, UPLOAD, OWLS | WRENS)
        await create_task(daemon, {"upload": UPLOAD})
        with pytest.raises(ControlError, match="still reads"):
            await post(daemon, "/media-datasets/discard", {"upload": UPLOAD})
        assert (await predict(daemon, "0 0 5000"))["unfamiliar"]

        path = "/media/birds/examples"
        assert (await send(daemon, path, "1 0 5000", label="tit/jay"))["question"]
        with pytest.raises(ControlError, match="damaged"):
            await post_damaged(daemon, path)
        assert await list_classes(daemon) == ["owl", "wren"]
        for k in range(5):
            taught = await send(daemon, path, f"{90 * k} 0 5000", label="tit/jay", propose="true")
            assert taught == {"label": "tit/jay", "question": None}
        answer = await predict(daemon, "0 9 5000")
        assert (answer["answer"], answer["unfamiliar"]) == ("tit/jay", False)

        newest, *older = (await post(daemon, "/media/birds/learn"))["examples"]
        assert len(older) == 20
        assert (await get(daemon, path))["examples"] == [newest, *older]
        one = f"{path}/{newest['key']}"
        assert (await read_first_line(daemon, f"{one}/preview")).startswith(b"preview")
        assert (await post(daemon, f"{one}/label", {"label": " OWL"}))["label"] == "owl"
        assert (await post(daemon, f"{one}/delete", {}))["examples"] == older
        with pytest.raises(ControlError, match="no such example"):
            await post(daemon, f"{path}/*/delete", {})


async def post_damaged(daemon, path):
    """Teach a body that the stand-in cannot read, under a new name."""
    await post(daemon, f"{path}?label=secret&propose=true", {})


@pytest.mark.slow
def test_teaching_leaves_the_owners_folder_alone_and_outlasts_a_restart(tmp_path):
    home = make_home(tmp_path / "camera", ONE)
    photos = tmp_path / "photos"
    write_files(photos, OWLS | WRENS)
    before = sorted(photos.rglob("*"))

    async def run():
        async with serving(home) as daemon:
            await create_task(daemon, {"source": str(photos)})
            for content in ("0 0 5000", "0 0 5000", "0 90 5000", "90 0 5000"):
                await send(daemon, "/media/birds/examples", content, label="jay", propose="true")
            for label in ("NA", " ", "x" * 65):
                with pytest.raises(ControlError, match=r"name of (a|the) class"):
                    await post(daemon, f"/media/birds/examples?{urlencode({'label': label})}", {})
        async with serving(home) as daemon:
            await until(daemon, lambda status: status["tasks"][0]["rows"])
            [task] = (await get(daemon, "/status"))["tasks"]
            assert task["rows"] + task["test_rows"] == 19
            assert (await predict(daemon, "9 9 5000"))["answer"] == "jay"
            await post(daemon, "/tasks/birds/leave", {})
            listed = (await get(daemon, "/datasets"))["datasets"]
            [dataset] = [each for each in listed if each["name"] == "photos"]
            await post(daemon, f"/datasets/{dataset['id']}/remove", {})

    asyncio.run(run())
    assert sorted(photos.rglob("*")) == before
    assert not list(home.path.glob("examples/*"))


def find_traces(home, content):
    """Return the files that hold an example, or its vector as a database or a table stores it."""
    vector = np.array(content.split()).astype("<i2")
    cells = ",".join(f"{value / 10_000:.4f}" for value in vector)
    needles = (content.encode(), vector.tobytes(), cells.encode())
    traces = []
    for folder, _, names in os.walk(home.path):
        for name in names:
            with suppress(FileNotFoundError):  # The daemon may be deleting it.
                stored = Path(folder, name).read_bytes()
                if any(needle in stored for needle in needles):
                    traces.append(name)
    return traces


@pytest.mark.slow
def test_deleted_example_leaves_no_copy_in_other_uploads(tmp_path):
    home = make_home(tmp_path / "phone", ONE)
    private = {"owl/private.jpg": "4321 1234 -987"}

    async def run():
        async with serving(home) as daemon:
            for name, others in (("uploads-0000000a", WRENS), ("uploads-0000000b", {})):
                await upload(daemon, name, private | others)
                await post(daemon, "/media-datasets", {"upload": name})
            await upload(daemon, "uploads-0000000c", private | WRENS)  # It was interrupted.
            keys = await upload(daemon, UPLOAD, private | OWLS | WRENS)
            await create_task(daemon, {"upload": UPLOAD})
            assert len(find_traces(home, *private.values())) == 10
            await post(daemon, f"/media/birds/examples/{keys['owl/private.jpg']}/delete")
            assert find_traces(home, *private.values()) == []
            names = {each["name"] for each in (await get(daemon, "/datasets"))["datasets"]}
            assert names == {"uploads-0000000a", UPLOAD}

    asyncio.run(run())
    assert len(TaughtExamples.of_upload(home.path, "uploads-0000000a").list_examples()) == 8


@pytest.mark.slow
def test_answered_examples_are_taught_without_being_encoded_again(tmp_path):
    contents = [f"{90 * k} 0 5000" for k in range(5)]

    async def run(encoder):
        async with running(make_home(tmp_path / "phone", ONE)) as daemon:
            await upload(daemon, UPLOAD, OWLS | WRENS)
            await create_task(daemon, {"upload": UPLOAD})
            for content in contents:
                await predict(daemon, content)
            n_encoded = encoder.n_encoded
            for content in contents:
                query = {"label": "jay", "propose": "true", "defer": "true"}
                await send(daemon, "/media/birds/examples", content, **query)
            await post(daemon, "/media/birds/learn")
            assert encoder.n_encoded == n_encoded
            assert (await predict(daemon, "0 9 5000"))["answer"] == "jay"

    with encoding_numbers() as encoder:
        asyncio.run(run(encoder))


@pytest.mark.slow
def test_taught_corrections_are_all_trained_on_and_leave_the_test_examples_alone(tmp_path):
    # These owls look like wrens. A fifth of them would be held out if they were ordinary examples.
    corrections = np.random.default_rng(0).integers([0, 3000, 0], [2000, 6000, 5000], (30, 3))

    async def count_rows(daemon):
        [task] = (await get(daemon, "/status"))["tasks"]
        return task["rows"], task["test_rows"]

    async def run():
        async with serving(make_home(tmp_path / "phone", ONE)) as daemon:
            await upload(daemon, UPLOAD, OWLS | WRENS)
            await create_task(daemon, {"upload": UPLOAD})
            n_train, n_test = await count_rows(daemon)
            for vector in corrections:
                content = " ".join(map(str, vector))
                await send(daemon, "/media/birds/examples", content, label="owl", defer="true")
            await post(daemon, "/media/birds/learn")
            await until(daemon, lambda status: status["tasks"][0]["rows"] > n_train)
            assert n_test > 0
            assert await count_rows(daemon) == (n_train + len(corrections), n_test)

    asyncio.run(run())


def test_example_that_is_taught_again_takes_its_new_label(tmp_path):
    examples = TaughtExamples.of_upload(tmp_path, UPLOAD)
    for label in ("owl", "wren"):
        (tmp_path / "upload").write_text("content")
        examples.add(tmp_path / "upload", label, ".jpg")
    assert [example.label for example in examples.list_examples()] == ["wren"]


@pytest.mark.parametrize("label", ["..", "a/b", "100%2F", ".hidden", "why?", "Grünfink"])
def test_any_label_stays_inside_the_folder_and_is_read_back(tmp_path, label):
    examples = TaughtExamples.of_upload(tmp_path, UPLOAD)
    (tmp_path / "upload").write_text("content")
    key = examples.add(tmp_path / "upload", label, ".jpg")
    assert [example.label for example in examples.list_examples()] == [label]
    assert examples.find(key).resolve().parent.parent == examples.folder


@pytest.mark.parametrize("limit", ["MAX_EXAMPLES", "MAX_TOTAL_BYTES"])
def test_upload_past_a_limit_is_refused(tmp_path, limit):
    examples = TaughtExamples.of_upload(tmp_path, UPLOAD)
    for name in "ab":
        (tmp_path / name).write_text(name)
    with patch(f"peer.feeds.taught_examples.{limit}", 1):
        examples.add(tmp_path / "a", "owl", ".jpg")
        with pytest.raises(DataError, match="at most"):
            examples.add(tmp_path / "b", "owl", ".jpg")
    assert len(examples.list_examples()) == 1

"""A tour of the routes for pictures, sounds and text, with a stand-in for the encoder."""

import json

import pytest

from peer.text.errors import ControlError
from tests.peer.daemon.local_daemons import ONE, TASK, get, make_home, post, running, until
from tests.peer.feeds.media import (
    EMBEDDING,
    NumberEncoder,
    create_table,
    serve_in_process,
    write_files,
)
from tests.peer.web.routes.feature_tours import read_first_line


async def tour_media_routes(folder):
    home = make_home(folder / "camera", ONE)
    owls = {f"owl/{k}.jpg": f"{5000 + k} {k * k} 0" for k in range(8)}
    wrens = {f"wren/{k}.jpg": f"{k * k} {5000 + k} 1" for k in range(8)}
    write_files(folder / "photos", owls | wrens)
    write_files(folder / "tests", {"owl/right.jpg": "5000 7 1", "wren/wrong.jpg": "5000 9 1"})
    tables = []
    for name in ("photos", "tests"):
        feed, settings, table = create_table(home.path, folder / name)
        feed.save_state(table.update(NumberEncoder).state)
        feed.save_settings(settings)
        tables.append(str(feed.table))
    card = TASK | {
        "columns": [{"name": name} for name in EMBEDDING.name_columns(3)],
        "target": {"name": "class", "classes": ["owl", "wren"]},
    }

    with serve_in_process(NumberEncoder()):
        async with running(home) as daemon:
            task = (await post(daemon, "/tasks", card))["id"]
            await post(daemon, f"/tasks/{task}/accept", {"source": tables[0], "test": tables[1]})
            await until(daemon, lambda status: status["tasks"][0]["now"] is not None)
            answer = await read_first_line(daemon, f"/predict/{task}/example", b"3 4900 0")
            assert json.loads(answer)["now"]["answer"] == "wren"

            [mistake] = (await get(daemon, f"/media/{task}"))["mistakes"]
            assert (mistake["name"], mistake["predicted"]) == ("wren/wrong.jpg", "owl")
            preview = await read_first_line(daemon, f"/media/{task}/previews/{mistake['preview']}")
            assert preview.endswith(b"wrong.jpg")
            with pytest.raises(ControlError):
                await get(daemon, f"/media/{task}/previews/0123")

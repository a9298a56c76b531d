"""A download of an encoder that fails is explained, and loses none of the chosen examples."""

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from .owners import start_owners
from .tiny_encoder import paint

pytestmark = pytest.mark.slow


class RefusingHub(BaseHTTPRequestHandler):
    """A stand-in for the Hub that describes its files, but refuses to send them."""

    def do_HEAD(self):
        self.send_response(200)
        self.send_header("Content-Length", "1000")
        self.send_header("ETag", f'"{"1" * 40}"')
        self.send_header("X-Repo-Commit", "2" * 40)
        self.end_headers()

    def do_GET(self):
        self.send_error(403)


@pytest.fixture
def refusing_hub(monkeypatch, tmp_path):
    with ThreadingHTTPServer(("127.0.0.1", 0), RefusingHub) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        monkeypatch.setenv("HF_ENDPOINT", f"http://127.0.0.1:{server.server_port}")
        monkeypatch.setenv("HF_HUB_CACHE", str(tmp_path / "hub"))
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        yield
        server.shutdown()


@pytest.mark.usefixtures("refusing_hub")
def test_failed_download_can_be_tried_again(windows, tmp_path):
    window = windows()
    window.expect("/media-datasets")
    with start_owners(window, ["ada"]) as [owner]:
        owner.go_to("/new/media")
        for colour in ("red", "green"):
            owner.page.get_by_label("Name of a class").fill(colour)
            owner.page.get_by_label("Choose pictures").set_input_files(
                paint(tmp_path / colour, colour, 6)
            )
            owner.sees(f"{colour}: 6 pictures")
        for _ in range(2):
            owner.click("Use these examples")
            owner.click("Download it")
            owner.sees("cannot be downloaded", ".trouble")
            assert "Downloading the helper model" not in owner.read()
            assert "red: 6 pictures" in owner.read()
        owner.audit("failed-download")
        assert owner.get("/tasks")["tasks"] == []

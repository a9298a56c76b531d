"""WebKitGTK on a host of the virtual LAN, driven by WebDriver requests.

Playwright cannot drive a system's WebKit. The driver listens on the host's own loopback, so `curl`
sends the requests from there.
"""

import json
import os
import signal
import subprocess

from scenarios.testbed.devices import until

PORT = 4444


class WebKit:
    """A browser with one window. Close it after use."""

    def __init__(self, host, folder):
        self._host = host
        self._url = f"http://127.0.0.1:{PORT}"
        self._driver = host.popen(
            ["xvfb-run", "-a", "WebKitWebDriver", f"--port={PORT}"],
            env={"PATH": os.environ["PATH"], "HOME": str(folder), "LANG": "C.UTF-8"},
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )

    def open(self, url):
        status = ["curl", "-s", "--noproxy", "*", f"{self._url}/status"]
        until(lambda: self._host.run(status).stdout, lambda: "the driver does not answer")
        session = self._post(
            "/session", capabilities={"alwaysMatch": {"acceptInsecureCerts": True}}
        )
        self._url += f"/session/{session['sessionId']}"
        self._post("/timeouts", implicit=50_000)
        self._post("/url", url=url)

    def close(self):
        os.killpg(self._driver.pid, signal.SIGTERM)
        self._driver.wait()

    def tap(self, name):
        element = self._find(f'//*[self::button or self::a][normalize-space()="{name}"]')
        self._post("/execute/sync", script="arguments[0].click()", args=[element])

    def enter(self, element_id, text):
        """Type a text, or give a file input a path."""
        [reference] = self._find(f'//*[@id="{element_id}"]').values()
        self._post(f"/element/{reference}/value", text=str(text))

    def wait_for_text(self, text):
        until(lambda: text in self._read(), self._read)

    def _read(self):
        return self._post("/execute/sync", script="return document.body.innerText", args=[])

    def _find(self, xpath):
        return self._post("/element", using="xpath", value=xpath)

    def _post(self, path, **body):
        command = ["curl", "-s", "--fail-with-body", "--noproxy", "*", self._url + path]
        response = self._host.run([*command, "--json", json.dumps(body)], timeout=90)
        assert response.returncode == 0, f"{path} {body}: {response.stdout}"
        return json.loads(response.stdout)["value"]

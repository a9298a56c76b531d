"""A device whose page is open to its LAN, configured as described in docs/reference/rest.md."""

import re
from pathlib import Path

from scenarios.lan import Host
from scenarios.testbed.devices import Device

MANUAL = (Path(__file__).parents[2] / "docs/reference/rest.md").read_text("utf-8")


def configure_device(here: Host, home: Path) -> Device:
    device = Device(here, home)
    device.chinwag("init", "--name", "pi")
    [settings] = re.findall(r"`\[control\]`.*?```toml\n(.*?)```", MANUAL, re.DOTALL)
    [command] = re.findall(r"^openssl req .*$", MANUAL, re.MULTILINE)
    config = device.home / "config.toml"
    config.write_text(
        config.read_text().replace(
            "[control]\n", "[control]\n" + settings.replace("192.168.1.20", here.address), 1
        )
    )
    here.run(command.replace("192.168.1.20", here.address).split(), check=True, cwd=device.home)
    (device.home / "password").write_text("correct horse\n")
    return device

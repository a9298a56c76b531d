"""Detection of the extras that an update must preserve."""

import pytest

from peer.software_updates import platforms


@pytest.mark.parametrize(
    ("modules", "extras"),
    [
        ({"soundfile", "pillow_heif"}, {"media-light", "heic"}),
        ({"soundfile", "pillow_heif", "transformers"}, {"media"}),
        ({"soundfile", "pi_heif", "transformers"}, {"media"}),
        ({"transformers", "onnx"}, {"onnx"}),
        ({"sqlalchemy", "pymysql"}, {"sql"}),
        ({"sqlalchemy"}, set()),
    ],
)
def test_extras_are_told_apart(monkeypatch, modules, extras):
    monkeypatch.setattr(platforms, "find_spec", lambda module: module in modules or None)
    assert platforms.detect_extras.__wrapped__() == extras

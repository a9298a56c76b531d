"""Several texts are taught together in the page."""

import random

import pytest

from .owners import start_owners
from .tiny_encoder import write_tiny_text_encoder

pytestmark = [pytest.mark.slow, pytest.mark.full_run, pytest.mark.timeout(600)]

WORDS = {
    "leak": ["water", "drips", "wet", "pipe", "puddle"],
    "noise": ["loud", "rattles", "hums", "bang", "squeak"],
}


def test_texts_are_taught_together_and_no_old_answer_stays(windows, tmp_path):
    generator = random.Random(0)
    for label, words in WORDS.items():
        (tmp_path / "notes" / label).mkdir(parents=True)
        for number in range(20):
            text = " ".join(generator.choices(words, k=6))
            (tmp_path / "notes" / label / f"{number}.txt").write_text(text)
    write_tiny_text_encoder(tmp_path / "encoder", [*WORDS["leak"], *WORDS["noise"]])
    with start_owners(windows(), ["ada"]) as [ada]:
        data = ["--data", str(tmp_path / "notes"), "--encoder", str(tmp_path / "encoder")]
        ada.type("task", "new", "notes", *data, "--privacy", "open", "--yes")
        ada.wait_for_model("notes", 1)
        ada.log_in()
        ada.go_to("/sharing")
        ada.sees("Learns from your texts and their labels.")
        ada.go_to("/try/notes")
        box = ada.page.get_by_label("Type or paste a text")
        box.fill("water drips wet pipe puddle")
        ada.sees("Teach this text")
        box.fill("water drips wet pipe\nwet pipe puddle drips\nloud bang hums rattles")
        assert "leak" not in ada.read(".answer")

        ada.page.get_by_label("Several texts, one per line").check()
        ada.sees("Teach the ticked texts")
        ada.page.locator(".chosen li", has_text="loud bang").get_by_role("checkbox").uncheck()
        ada.page.locator("#teach-class").select_option("leak")
        ada.audit("several-texts")
        ada.click("Teach the ticked texts")
        ada.sees("Teach this text")
        taught = ada.get("/media/notes/examples")["examples"]
        assert [example["label"] for example in taught] == ["leak", "leak"]
        assert box.input_value() == "loud bang hums rattles"

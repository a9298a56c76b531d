"""End-to-end tests of vertical tasks on simulated devices, with real cryptography."""

import struct
from hashlib import sha256

import numpy as np
import pytest
from msgspec.structs import replace
from sklearn.decomposition import PCA
from sklearn.discriminant_analysis import LinearDiscriminantAnalysis
from sklearn.linear_model import Ridge, RidgeClassifier
from sklearn.preprocessing import minmax_scale

from peer.core import events as ev
from peer.core.vertical.stored_state import VerticalTerms
from peer.learning.errors import DataError
from peer.vertical.feature_party import Partner
from peer.vertical.identifiers import split_holdout
from peer.vertical.jobs import VerticalWorker
from peer.vertical.label_party import JointModel
from peer.vertical.protocol_generators import CURRENT_DAY
from peer.vertical.storage import RecordFolder
from protocol.frames import FrameReader, encode_frame, message_frame
from protocol.messages import CHUNK_TYPE, decode_message
from protocol.vertical import STEPS, VerticalReply, VerticalRequest
from protocol.wire import WireError
from scenarios.sim.vertical import BY_TEXT

pytestmark = pytest.mark.slow

OPEN = VerticalTerms("1000/day", disclose_values=True)


def read_model(simulation):
    return RecordFolder(simulation.lead.home / "vertical" / simulation.lead.task.id.hex()).read(
        "model", JointModel
    )


def count_ledger_entries(simulation):
    return [len(list(party.home.glob("vertical/ledger/*"))) for party in simulation.parties]


def record_frames(simulation):
    frames = []
    simulation.on_send = lambda party, data: frames.extend(
        (party, frame) for frame in FrameReader().receive(data)
    )
    return frames


def list_messages(frames, *kinds):
    return [
        decode_message(frame.type, frame.payload)
        for _, frame in frames
        if frame.type in [kind.TYPE for kind in kinds]
    ]


# Models


@pytest.mark.parametrize(
    ("model", "classes", "widths", "reference"),
    [
        ("lda", 3, (1, 2, 1, 1), LinearDiscriminantAnalysis()),
        ("lda", 2, (0, 3), LinearDiscriminantAnalysis()),
        ("ridge-classifier", 2, (2, 3), RidgeClassifier(320e-6)),
        ("ridge", 0, (2, 3), Ridge(320e-6)),
    ],
)
def test_model_equals_sklearn_on_joined_table(split_table, model, classes, widths, reference):
    table = split_table(widths=widths, classes=classes)
    report = table.train(OPEN, model=model)["report"]
    train = np.isin(table.ids, split_holdout(table.ids.tolist(), BY_TEXT)[0])
    coef = np.atleast_2d(reference.fit(minmax_scale(table.X[train]), table.y[train]).coef_)
    factor = (
        1 / np.ptp(table.y[train]) if model == "ridge" else 2 if model == "ridge-classifier" else 1
    )
    np.testing.assert_allclose(
        read_model(table.simulation).joint.weights.T,
        coef[1:] - coef[0] if classes > 2 else factor * coef,
        1e-4,
    )
    assert (report["matched_rows"], report["train_rows"], report["test_rows"]) == (400, 320, 80)
    assert report["joint"] > report["alone"] + 0.1
    outputs = table.predict().arrays["outputs"]
    if classes:
        assert (np.unique(table.y)[outputs.argmax(axis=1)] == table.y).mean() > 0.85
    else:
        assert np.abs(outputs[:, 0] - table.y).mean() < 1.0


def test_components_equal_sklearn_on_joined_table(split_table):
    table = split_table(widths=(1, 3))
    table.tables[0] = replace(table.write(0, y=np.zeros(400)), target=None)
    report = table.train(OPEN, model="pca")["report"]
    train = np.isin(table.ids, split_holdout(table.ids.tolist(), BY_TEXT)[0])
    reference = PCA(2).fit(scaled := minmax_scale(table.X[train]))
    assert report["joint"] == pytest.approx(reference.explained_variance_ratio_.sum(), 1e-5)
    np.testing.assert_allclose(
        table.predict(train).arrays["outputs"], reference.transform(scaled), atol=0.04
    )


def test_splines_fit_a_curve_in_a_partner_column(split_table):
    table = split_table(classes=0)
    table.write(0, y=np.abs(table.X[:, 4] - 15))
    assert table.train(OPEN, splines=True)["report"]["joint"] > 0.95


def test_overflow_codes_are_clipped_in_training_but_not_in_the_score(split_table):
    table = split_table(classes=0)
    is_held_out = np.isin(table.ids, split_holdout(table.ids.tolist(), BY_TEXT)[1])
    flow = table.X[:, 4].copy()
    flow[np.flatnonzero(~is_held_out)[:3]] = 4294967.29
    table.write(1, x4=flow)
    assert table.train(OPEN)["report"]["joint"] > 0.9
    assert table.simulation.parties[1].task.report["clipped"] == ["x4"]

    table = split_table(classes=0)
    table.write(0, y=np.where(np.arange(400) == is_held_out.argmax(), 7000.0, table.y))
    assert table.train(OPEN)["report"]["joint"] < 0.5


def test_recurring_spikes_that_only_another_party_follows_stay(split_table):
    table = split_table(classes=0)
    table.X[::25, 4] *= 100
    table.write(1)
    table.write(0, y=table.X.sum(axis=1))
    # The partner's scores end at four deviations, which costs these spikes a tenth of R².
    assert table.train(OPEN)["report"]["joint"] > 0.8


# Interruptions


def test_kill_at_every_message_gives_same_model_and_one_ledger_entry(split_table):
    def run(victim=None, after=0):
        table = split_table(widths=(1, 1), rows=250)
        simulation = table.simulation
        simulation.propose(table.tables)
        frames = record_frames(simulation)
        simulation.command(simulation.partners[0], "accept", terms=OPEN)
        if victim is not None:
            simulation.run(
                lambda: len(list_messages(frames, VerticalRequest, VerticalReply)) >= after
            )
            simulation.restart(simulation.parties[victim])
        report = simulation.train()["report"]
        assert count_ledger_entries(simulation) == [1, 1]
        return (report, read_model(simulation).joint.weights.tolist()), len(
            list_messages(frames, VerticalRequest, VerticalReply)
        )

    expected, messages = run()
    assert messages == 22
    for after in range(1, messages + 1):
        assert run(0, after)[0] == run(1, after)[0] == expected


def test_restarted_workers_keep_the_snapshot_although_files_changed(split_table):
    table = split_table()
    simulation, frames = table.simulation, record_frames(table.simulation)
    simulation.propose(table.tables)
    simulation.command(simulation.partners[0], "accept", terms=OPEN)
    simulation.run(
        lambda: "multiply" in [request.step for request in list_messages(frames, VerticalRequest)]
    )
    assert simulation.lead.status["state"] == "training"
    assert 0.5 < simulation.lead.status["progress"] < 1
    for number, party in enumerate(simulation.parties):
        table.write(number, slice(399))
        party.worker = VerticalWorker()
    assert simulation.train()["report"]["matched_rows"] == 400


# Batches


def test_extension_adds_only_unused_identifiers(split_table):
    table = split_table(rows=700)
    simulation = table.simulation
    table.write(1, slice(300))
    table.train(OPEN)
    table.write(1, slice(301))
    simulation.command(simulation.lead, "extend")
    status = simulation.train()
    assert (status["state"], status["report"]["matched_rows"]) == ("ready", 300)
    assert "share 1 of this device's 400 unused identifiers" in status["why"]
    table.write(1)
    simulation.command(simulation.lead, "extend")
    status = simulation.train()
    assert (status["why"], status["report"]["matched_rows"], read_model(simulation).gram[0, 0]) == (
        None,
        700,
        560,
    )
    assert status["report"]["joint"] > 0.95
    assert count_ledger_entries(simulation) == [2, 2]
    assert table.predict(slice(5)).arrays["is_joint"].all()


def test_rerun_without_one_row_reveals_it_only_if_both_owners_waive_the_ledger(split_table):
    table = split_table(rows=401)
    simulation = table.simulation
    table.train(OPEN)
    before = read_model(simulation).gram
    for party in simulation.parties:
        simulation.command(party, "leave", erase=True)
    train = split_holdout(table.ids.tolist(), BY_TEXT)[0]
    table.tables = [table.write(0, table.ids != train[0], "copy-0"), table.write(1, name="copy-1")]
    assert (
        table.train(OPEN, name="again")["next"] == "chinwag task accept again --reuse-identifiers"
    )
    waiver = replace(OPEN, reuse_identifiers=True)
    simulation.command(simulation.lead, "accept", terms=waiver)
    assert (
        simulation.train()["next"] == "on lab, run: chinwag task accept again --reuse-identifiers"
    )
    assert count_ledger_entries(simulation) == [1, 1]
    simulation.train(waiver)
    rows = np.isin(table.ids, train)
    secret = minmax_scale(table.X[rows])[table.ids[rows] == train[0], 2:]
    np.testing.assert_allclose((before - read_model(simulation).gram)[:1, -3:], secret, atol=1e-5)


@pytest.mark.parametrize(
    ("party", "columns", "why", "remedy"),
    [
        (
            1,
            {"id": np.arange(400)},
            "share 0 of this device's 400 identifiers",
            "--id-kind integer",
        ),
        (
            1,
            dict.fromkeys(("x2", "x3", "x4"), np.arange(400) < 20),
            "Some values at lab are too rare",
            "add rows",
        ),
        (
            1,
            {f"z{k}": np.random.default_rng(k).random(400) for k in range(30)},
            "lab needs more shared rows",
            "fewer columns",
        ),
    ],
)
def test_refusal_says_what_to_do_and_uses_no_identifiers(split_table, party, columns, why, remedy):
    table = split_table()
    table.write(party, **columns)
    status = table.train(OPEN)
    assert status["state"] == "failed"
    assert why in status["why"]
    assert remedy in status["next"]
    assert count_ledger_entries(table.simulation) == [0, 0]


# Consent and confidentiality


def test_traffic_is_logged_and_contains_no_private_values(split_table):
    table = split_table(widths=(1, 1, 1))
    simulation, frames = table.simulation, record_frames(table.simulation)
    is_outlier = table.ids == split_holdout(table.ids.tolist(), BY_TEXT)[0][0]
    table.write(
        1,
        ward=np.where(np.arange(400) < 8, "isolation", "general"),
        # Without the offset, the outlier would be a gross error, which is clipped first.
        dose=1000.0 + np.where(is_outlier, 1e4, table.X[:, 0]),
    )
    table.train(OPEN)
    table.predict(slice(5))
    report = simulation.partners[0].status["report"]
    assert (report["dropped"], report["replaced_rows"]) == (["ward: isolation"], 1)
    traffic = b"".join(frame.payload for _, frame in frames)
    secrets = [
        b"patient-",
        b"healthy",
        b"unwell",
        b"isolation",
        *(sha256(text.encode()).digest()[:8] for text in table.ids[:5]),
    ]
    secrets += [
        form
        for value in table.X[:5].ravel().tolist()
        for form in (struct.pack("<d", value), repr(value)[:10].encode())
    ]
    assert [secret for secret in secrets if secret in traffic] == []
    for party in simulation.parties:
        payloads = {}
        for chunk in (
            frame.payload
            for sender, frame in frames
            if sender is party and frame.type == CHUNK_TYPE
        ):
            payloads.setdefault(chunk[:16], sha256()).update(chunk[16:])
        lines = [line for line in party.disk.sent if line.part != "card"]
        assert [line.digest for line in lines] == [
            payload.digest() for payload in payloads.values()
        ]
        assert {line.grant for line in lines} == {party.disk.grants[party.task.id].name}
    assert "statistics" not in {line.part for line in simulation.lead.disk.sent}


def test_only_the_lead_of_an_accepted_task_gets_answers(split_table):
    table = split_table()
    simulation, frames = table.simulation, record_frames(table.simulation)
    simulation.propose(table.tables)
    assert simulation.lead.status["why"] == "The owner of lab has not accepted the task yet."
    for party in simulation.parties:
        for step in STEPS:
            simulation.feed(
                party,
                ev.Received(
                    0, message_frame(VerticalRequest(bytes(16), party.task.id, step, 0, 0, 0))
                ),
            )
    simulation.run()
    assert [reply.status for reply in list_messages(frames, VerticalReply)] == [
        "no-consent"
    ] * 2 * len(STEPS)


def test_partner_error_stays_local_and_acceptance_retries(split_table):
    table = split_table()
    simulation = table.simulation
    simulation.propose(table.tables)
    table.write(1, [0, *range(400)])
    assert simulation.train(OPEN)["why"] == "lab cannot use its table."
    assert "'patient-0000' occurs in lines 401 and 402" in simulation.partners[0].status["why"]
    table.write(1)
    assert simulation.train(OPEN)["state"] == "ready"


@pytest.mark.parametrize("party", [0, 1])
def test_training_resumes_once_a_missing_file_is_back(split_table, party):
    table = split_table()
    simulation = table.simulation
    simulation.propose(table.tables)
    (table.folder / f"{party}.csv").unlink()
    assert simulation.train(OPEN)["state"] == "failed"
    table.write(party)
    simulation.run(lambda: simulation.lead.status["state"] == "ready", limit_s=60)
    assert simulation.lead.status["why"] is None


@pytest.mark.parametrize("terms", [VerticalTerms(disclose_values=True), VerticalTerms("1000/day")])
def test_scores_reveal_a_single_column_only_with_both_grants(split_table, terms):
    table = split_table(widths=(0, 1), classes=0)
    assert "uncalibrated and not evaluated" in table.train(terms)["report"]["note"]
    assert not table.predict().arrays["is_joint"].any()
    assert "scores of single rows" not in {
        line.part for line in table.simulation.partners[0].disk.sent
    }
    assert table.simulation.train(OPEN)["report"]["joint"] > 0.8
    outputs = table.predict().arrays["outputs"][:, 0]
    assert np.corrcoef(outputs, table.X[:, 0])[0, 1] > 0.99
    assert len(set(outputs)) <= 32


@pytest.mark.parametrize("answers", [("no", "yes"), (0, 1)])
def test_scores_that_determine_yes_no_columns_need_the_grant_to_disclose_values(
    split_table, answers
):
    table = split_table(widths=(1, 3), classes=0)
    flags = (table.X[:, 1:] > 16).astype(int)
    table.y = table.X[:, 0] + flags @ [4.0, 9.0, 17.0]
    table.tables = [
        table.write(0),
        table.write(1, **{f"x{k + 1}": np.array(answers)[flags[:, k]] for k in range(3)}),
    ]
    table.train(VerticalTerms("1000/day"))
    partner = table.simulation.partners[0]
    assert not table.predict().arrays["is_joint"].any()
    assert "scores of single rows" not in {line.part for line in partner.disk.sent}
    assert partner.status["report"]["determined_columns"] == ["x1", "x2", "x3"]
    assert partner.status["reveals_values"]
    assert partner.status["next"].endswith("--disclose-values")
    table.simulation.train(OPEN)
    assert table.predict().arrays["is_joint"].all()


def test_gate_withholds_scores_even_if_the_worker_computes_them(split_table, monkeypatch):
    table = split_table()
    table.train(VerticalTerms())
    monkeypatch.setattr(Partner, "_check_prediction_grant", lambda self: None)
    monkeypatch.setattr(
        Partner, "_score", lambda self, batch, identifiers, **_: bytes(16 + len(identifiers))
    )
    assert not table.predict(slice(3)).arrays["is_joint"].any()


def test_second_weights_reveal_a_column_unless_the_first_are_pinned(split_table):
    table = split_table()
    table.train(OPEN)
    device = table.simulation.partners[0]
    partner = Partner(device.home / "vertical", device.task)

    def ask(step, payload=b""):
        with pytest.raises(StopIteration) as end:
            next(
                partner.answer(
                    VerticalRequest(bytes(16), device.task.id, step, 0, 0, len(payload)), payload
                )
            )
        return end.value.value

    with pytest.raises(WireError, match="other weights"):
        ask("weights", np.eye(3)[0].tobytes())
    (partner.files.path / "weights-0").unlink()
    ask("weights", np.eye(3)[0].tobytes())
    assert np.corrcoef(list(ask("evaluate")[16:]), partner.read_holdout(0)[:, 0])[0, 1] > 0.99


def test_quota_and_stored_answers_survive_a_restart(split_table):
    table = split_table()
    simulation = table.simulation
    table.train(VerticalTerms("3/day"))
    first = table.predict(slice(5))
    assert first.arrays["is_joint"].tolist() == [1, 1, 1, 0, 0]
    assert "quota of lab" in first.outcome.notes[0]
    table.write(1, x2=table.X[:, 0])
    simulation.restart(simulation.partners[0])
    simulation.run()
    np.testing.assert_array_equal(
        table.predict(slice(5)).arrays["outputs"], first.arrays["outputs"]
    )
    simulation.now += 86_400
    later = table.predict(slice(7))
    assert later.arrays["is_joint"].tolist() == [1] * 6 + [0]
    assert list_outdated(later) == [0, 1, 2], "rows without any score come first"
    assert "the oldest is 1 day old" in later.outcome.notes[0]


def list_outdated(prediction):
    return np.flatnonzero(prediction.arrays["scored_on"] != CURRENT_DAY).tolist()


def change_row(table, row, value):
    table.X[row, 2:] = value
    table.write(1)


def test_changed_rows_are_scored_again_within_the_quota(split_table):
    table = split_table(classes=0)
    partner = table.simulation.partners[0]
    table.train(VerticalTerms("6/day"))
    first = table.predict(slice(4)).arrays["outputs"][:, 0]
    for value, is_renewed in ((19.0, True), (11.0, True), (15.0, False)):
        change_row(table, 3, value)
        result = table.predict(slice(4))
        outputs = result.arrays["outputs"][:, 0]
        assert outputs[:3].tolist() == first[:3].tolist()
        assert outputs[3] == pytest.approx(table.X[3].sum(), abs=1.5) or not is_renewed
        # The lead cannot tell which of the rows has changed.
        assert list_outdated(result) == ([] if is_renewed else [0, 1, 2, 3])
    assert outputs[3] == pytest.approx(table.X[3, :2].sum() + 3 * 11.0, abs=1.5)
    assert "raise the quota" in partner.status["report"]["note"]
    table.simulation.now += 86_400
    result = table.predict(slice(4))
    assert result.arrays["outputs"][3, 0] == pytest.approx(table.X[3].sum(), abs=1.5)
    assert (result.outcome.notes, partner.status["report"]["note"]) == ([], None)


def test_oldest_scores_are_renewed_first(split_table):
    table = split_table(classes=0)
    table.train(VerticalTerms("2/day"))
    outdated = []
    for value in (19.0, 11.0, 15.0, 19.0):
        change_row(table, slice(4), value)
        outdated.append(list_outdated(table.predict(slice(4))))
        table.simulation.now += 86_400
    assert outdated[1:] == [[0, 1], [2, 3], [0, 1]]


def test_each_renewal_needs_its_own_approval(split_table):
    table = split_table(classes=0)
    partner = table.simulation.partners[0]
    table.train(VerticalTerms("ask"))
    for value in (15.0, 19.0, 11.0):
        change_row(table, 0, value)
        waiting = table.predict(slice(2))
        assert waiting.arrays["outputs"][0, 0] != pytest.approx(table.X[0].sum(), abs=5) or (
            not waiting.arrays["is_joint"].any()
        )
        assert list_outdated(waiting) == ([] if value == 15.0 else [0, 1])
        digest = partner.status["report"]["request"]["digest"]
        table.simulation.command(partner, "approve", digest=digest)
        outputs = table.predict(slice(2)).arrays["outputs"]
        assert outputs[0, 0] == pytest.approx(table.X[0].sum(), abs=1.5)
    change_row(table, 5, 19.0)
    assert not table.predict(slice(2)).outcome.notes, "no answered row has changed"
    assert "request" not in partner.status["report"]


def test_consent_of_an_earlier_release_renews_no_score(split_table):
    table = split_table(classes=0)
    simulation, partner = table.simulation, table.simulation.partners[0]
    table.train(OPEN)
    first = table.predict(slice(2)).arrays["outputs"]
    files = partner.worker._parties[partner.task.id].files
    files.write("answers", {key: row[:2] for key, row in files.read("answers", dict).items()})
    partner.task.renews_scores = False
    assert not table.predict(slice(2)).outcome.notes
    change_row(table, 0, 20.0)
    repeated = table.predict(slice(2))
    np.testing.assert_array_equal(repeated.arrays["outputs"], first)
    assert list_outdated(repeated) == [0, 1]
    assert "chinwag task accept" in partner.status["report"]["note"]
    simulation.train(OPEN)
    outputs = table.predict(slice(2)).arrays["outputs"]
    assert outputs[0, 0] == pytest.approx(table.X[0].sum(), abs=1.5)


def test_approval_covers_exactly_the_requested_rows(split_table):
    table = split_table()
    partner = table.simulation.partners[0]
    table.train(VerticalTerms("ask"))
    assert "chinwag task answer" in table.predict(slice(2)).outcome.next
    request = partner.status["report"]["request"]
    assert request["examples"] == ["patient-0000", "patient-0001"]
    table.simulation.command(partner, "approve", digest=request["digest"])
    assert not table.predict(slice(3)).arrays["is_joint"].any()
    assert table.predict(slice(2)).arrays["is_joint"].all()


def test_prediction_falls_back_on_the_local_model(split_table):
    table = split_table()
    simulation, partner = table.simulation, table.simulation.partners[0]
    table.write(1, slice(1, None))
    table.train(OPEN)
    assert table.predict([0, 1, 1]).arrays["is_joint"].tolist() == [0, 1, 1]
    simulation.feed(partner, ev.PauseSharing())
    assert table.predict([1]).outcome.notes == ["lab has paused sharing or left the task."]
    simulation.feed(partner, ev.ResumeSharing())
    partner.is_asleep, started = True, simulation.now
    result = table.predict()
    assert simulation.now - started < 5
    assert result.outcome.notes == ["lab is offline."]
    assert (np.unique(table.y)[result.arrays["outputs"].argmax(axis=1)] == table.y).mean() > 0.65


def test_withdrawn_proposal_is_forgotten_and_can_be_renewed(split_table):
    table = split_table()
    simulation = table.simulation
    simulation.propose(table.tables)
    simulation.command(simulation.lead, "leave", erase=False)
    simulation.run()
    assert simulation.partners[0].coordinator.tasks == {}
    simulation.command(simulation.lead, "accept", terms=VerticalTerms())
    simulation.run()
    assert simulation.partners[0].status["state"] == "offered"


def test_malformed_payloads_are_refused_and_leave_the_model_usable(split_table):
    table = split_table()
    table.train(OPEN)
    simulation, partner = table.simulation, table.simulation.partners[0]
    session, frames = (
        partner.worker._parties[partner.task.id]._key.session,
        record_frames(simulation),
    )
    for step in (
        "blind",
        "match",
        "prepare",
        "spool",
        "multiply",
        "product",
        "encrypt",
        "decrypt",
        "weights",
        "score",
    ):
        for batch, payload in ((0, b"\xff" * 24), (0, session + b"\xff" * 32), (7, session + b"x")):
            request = VerticalRequest(bytes(16), partner.task.id, step, batch, 1, len(payload))
            simulation.feed(
                partner,
                ev.Received(
                    0, message_frame(request) + encode_frame(CHUNK_TYPE, request.xid + payload)
                ),
            )
            simulation.run()
    assert {reply.status for reply in list_messages(frames, VerticalReply)} == {
        "failed",
        "interrupted",
    }
    assert table.predict(slice(3)).arrays["is_joint"].all()


def test_damaged_dates_of_scores_never_crash_the_lead(split_table, monkeypatch):
    table = split_table(classes=0)
    table.train(OPEN)
    score = Partner._score
    random = np.random.default_rng(0)
    for size in (0, 1, 5, 6, 6, 6, 7, 64):

        def append_noise(self, batch, identifiers, size=size, **_):
            return score(self, batch, identifiers, appends_days=False) + random.bytes(size)

        monkeypatch.setattr(Partner, "_score", append_noise)
        result = table.predict(slice(3))
        assert result.outcome.notes or result.outcome.error
        # Release 0.8.0 sends no dates, and three rows have six bytes of them.
        assert bool(result.arrays) == (size in (0, 6))


def test_small_classes_are_refused_before_the_proposal(split_table):
    table = split_table()
    table.write(0, y=np.repeat(["late", "lost", "paid"], [9, 15, 376]))
    with pytest.raises(DataError, match=r"'late' has \d+, 'lost' has"):
        table.simulation.propose(table.tables)


def test_class_that_is_small_among_the_shared_rows_stops_the_training(split_table):
    table = split_table()
    table.write(0, y=np.where(np.arange(400) < 60, "yes", "no"))
    table.write(1, slice(45, None))
    status = table.train(OPEN)
    assert "The class 'yes' occurs in" in status["why"]
    assert "merge or remove rare classes" in status["next"]
    assert count_ledger_entries(table.simulation) == [0, 0]


def test_each_party_hears_only_of_its_own_unusable_values(split_table):
    table = split_table(classes=0)
    table.train(OPEN)
    [partner] = table.simulation.partners
    table.write(1, x4=[""] * 400)
    new = table.write(0, slice(100), "new", x0=table.X[:, 0] * 1000)
    note, refusal = table.simulation.predict(new.source).outcome.notes
    assert "no prediction" in refusal
    assert note.startswith("x0:")
    assert "x4:" in partner.task.report["note"]
    assert "x0" not in partner.task.report["note"]
    table.write(1)
    assert not table.predict().outcome.notes
    assert partner.task.report["note"] is None

"""Measure the accuracy and the cost of learning from pictures, sounds and text.

    python -m benchmarks.media accuracy SET [--encoder NAME] [--preprocessing VERSION]
    python -m benchmarks.media visits SITE
    python -m benchmarks.media speed SITE --release SOURCE
    python -m benchmarks.media predict SITE --release SOURCE
    python -m benchmarks.media idle SET

SET is a folder with one entry per site. An entry is a folder with one subfolder per class, or a CSV
file with the columns `text` and `class`. SITE is one such entry. For `visits`, it is the only one
in its set, and holds CLASS/VISIT/FILE. SOURCE is the source tree of an earlier release. The vectors
of a set are cached beside it. The encoders must be in the Hugging Face cache.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
import warnings
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray
from sklearn.discriminant_analysis import LinearDiscriminantAnalysis
from sklearn.linear_model import LogisticRegression, RidgeClassifier
from sklearn.svm import LinearSVC

from chinwag.custom_models.local_test_network import start_local_peers
from peer.learning.embeddings import VECTOR_UNITS, Embedding, Medium
from peer.learning.encoded_dataset import Rows
from peer.learning.local_statistics import compute_statistics
from peer.learning.models import fit
from peer.local_api.api_client import Control
from peer.media.encoder_files import DEFAULT_ENCODERS, compute_digest, find_cached
from peer.media.examples import Example, detect_medium, find_subfolder, list_folder, list_texts
from peer.media.groups import Member, assign_groups
from protocol.cards.task_drafts import draft_task
from protocol.cards.tasks import Column, Target

from .processes import list_children, read_rss_mib

ROOT: Final = Path(__file__).parents[1]

N_SPLITS: Final = 3

SETTINGS: Final = ((5, 0.4), (2, 1.0), (5, 1.0))
"""The labelled examples per class and site, and the chance that a site has a given class."""

SETTLING_S: Final = 100.0
"""Seconds after which an idle daemon has ended its trainer and its encoder process."""

Mask = NDArray[np.bool_]


@dataclass(frozen=True)
class Vectors:
    """The encoded examples of all sites."""

    embedding: Embedding
    X: NDArray[np.float64]
    y: NDArray[np.intp]
    sites: NDArray[np.intp]


def list_site(site: Path) -> tuple[Medium, list[Example]]:
    medium = detect_medium(site)
    if medium is None:
        return "text", list_texts(str(site), "text", "class").examples
    return medium, list_folder(site, medium).examples


def locate_encoder(
    name: str | None, medium: Medium, version: int | None = None
) -> tuple[Path, Embedding]:
    name = name or DEFAULT_ENCODERS[medium]
    folder = find_cached(name, medium)
    if folder is None:
        raise SystemExit(f"Download the encoder first: hf download {name}")
    return folder, Embedding(medium, name, compute_digest(folder, medium, version))


def encode_examples(folder: Path, embedding: Embedding, examples: list[Example]) -> NDArray[Any]:
    from peer.media.encoders import load_encoder

    encoder = load_encoder(folder, embedding)
    vectors = np.zeros((len(examples), encoder.width), np.int16)
    for result in encoder.encode([example.content for example in examples]):
        assert result.vector is not None, f"{examples[result.index].name} {result.problem}"
        vectors[result.index] = result.vector
    return vectors


def load_vectors(dataset: Path, encoder: str | None, version: int | None = None) -> Vectors:
    vectors = []
    labels = []
    sites = []
    for index, site in enumerate(sorted(dataset.iterdir())):
        medium, examples = list_site(site)
        folder, embedding = locate_encoder(encoder, medium, version)
        cache = dataset.with_name(f"{dataset.name}-{index}-{embedding.digest}.npy")
        if not cache.exists():
            np.save(cache, encode_examples(folder, embedding, examples))
        vectors.append(np.load(cache) / VECTOR_UNITS)
        labels += [example.label for example in examples]
        sites += [index] * len(examples)
    _, y = np.unique(labels, return_inverse=True)
    return Vectors(embedding, np.vstack(vectors), y, np.array(sites))


def choose_training_rows(vectors: Vectors, n_examples: int, chance: float, seed: int) -> Mask:
    """Give each site some examples of some classes. Every class has at least one site."""
    rng = np.random.default_rng(seed)
    n_sites = vectors.sites.max() + 1
    classes = np.arange(vectors.y.max() + 1)
    has_class = rng.random((n_sites, len(classes))) < chance
    has_class[rng.permutation(classes % n_sites), classes] = True
    is_training = np.zeros(len(vectors.y), dtype=bool)
    for site, label in np.argwhere(has_class):
        rows = np.flatnonzero((vectors.sites == site) & (vectors.y == label))
        is_training[rng.permutation(rows)[: min(n_examples, len(rows) // 2)]] = True
    return is_training


def list_rivals() -> Iterator[Any]:
    """Yield scikit-learn's linear classifiers with a grid of penalties."""
    for alpha in (0.001, 0.01, 0.1, 0.3, 1.0, 3.0):
        yield RidgeClassifier(alpha=alpha)
    for inverse in (10.0, 100.0, 1000.0):
        yield LogisticRegression(alpha=1 / inverse)
    for inverse in (1.0, 10.0):
        yield LinearSVC(C=inverse, random_state=0)
    for shrinkage in (0.1, 0.3, 0.6, 0.9):
        yield LinearDiscriminantAnalysis(solver="lsqr", shrinkage=shrinkage)


def fit_together(vectors: Vectors, is_training: Mask, model: str) -> Callable[[Any], Any]:
    """Fit Chinwag's model from the sum of the sites' statistics."""
    names = vectors.embedding.name_columns(vectors.X.shape[1])
    columns = tuple(Column(name, is_gappy=False) for name in names)
    target = Target("class", tuple(str(label) for label in np.unique(vectors.y)))
    task = draft_task(columns, target, model, alpha=0.0)
    statistics = []
    for site in np.unique(vectors.sites[is_training]):
        is_own = is_training & (vectors.sites == site)
        statistics.append(compute_statistics(task, Rows(vectors.X[is_own], vectors.y[is_own])))
    mean = {name: np.mean([each[name] for each in statistics], axis=0) for name in statistics[0]}
    mean["starter"] = np.array(1 / len(statistics))
    return fit(task, mean).predict


def measure_accuracy(vectors: Vectors, n_examples: int, chance: float, model: str) -> list[float]:
    """Return the sites' mean accuracy alone, together and pooled.

    Pooled is the best of `list_rivals` in hindsight. Alone is a site's own model of the same kind.
    """
    alone = []
    together = []
    pooled = []
    for seed in range(N_SPLITS):
        is_training = choose_training_rows(vectors, n_examples, chance, seed)
        shared = fit_together(vectors, is_training, model)
        X = vectors.X[is_training]
        rivals = [rival.fit(X, vectors.y[is_training]) for rival in list_rivals()]
        for site in np.unique(vectors.sites):
            is_own = vectors.sites == site
            local = fit_together(vectors, is_training & is_own, model)
            X_test = vectors.X[is_own & ~is_training]
            y_test = vectors.y[is_own & ~is_training]
            alone.append(np.mean(local(X_test) == y_test))
            together.append(np.mean(shared(X_test) == y_test))
            pooled.append([rival.score(X_test, y_test) for rival in rivals])
    return [np.mean(alone), np.mean(together), np.mean(pooled, axis=0).max()]


def print_visit_accuracy(site: Path, version: int | None) -> None:
    """Print the cross-validated accuracy on one camera's frames for three ways to split them."""
    from peer.media.decoding import read_picture

    vectors = load_vectors(site.parent, None, version)
    _, examples = list_site(site)
    members = []
    for index, example in enumerate(examples):
        fingerprint = read_picture(Path(example.content), 2).fingerprint
        assert fingerprint is not None
        vector = (vectors.X[index] * VECTOR_UNITS).astype(np.int16)
        members.append(Member(b"%d" % index, example.label, vector, fingerprint, None))
    assign_groups(members)
    groupings = {
        "single frames": [member.key for member in members],
        "bursts": [member.group for member in members],
        "visits": [find_subfolder(example, is_in_class=True) for example in examples],
    }
    counts = np.bincount(vectors.y)
    print(
        f"{counts.sum()} frames, {len(counts)} classes, the largest {counts.max() / counts.sum():.1%}"
    )
    for name, groups in groupings.items():
        units = np.unique(groups, return_inverse=True)[1]
        is_right = np.zeros((N_SPLITS, len(units)))
        for seed in range(N_SPLITS):
            folds = np.random.default_rng(seed).permutation(units.max() + 1)[units] % 5
            for fold in range(5):
                predict = fit_together(vectors, folds != fold, "lda")
                is_test = folds == fold
                is_right[seed, is_test] = predict(vectors.X[is_test]) == vectors.y[is_test]
        recalls = np.bincount(vectors.y, is_right.mean(axis=0)) / counts
        print(
            f"| {name} | {units.max() + 1} | {100 * is_right.mean():.1f} | {100 * recalls.mean():.1f} |"
        )


ENCODING_PROGRAM: Final = """
import json, sys, time
from pathlib import Path
from peer.learning.embeddings import Embedding
from peer.media.encoder_files import compute_digest
from peer.media.encoders import load_encoder

location, medium, contents = json.load(sys.stdin)
folder = Path(location)
encoder = load_encoder(folder, Embedding(medium, "default", compute_digest(folder, medium)))
list(encoder.encode(contents[:1]))
started = time.process_time()
list(encoder.encode(contents))
print(time.process_time() - started)
"""


def print_speed(site: Path, n_examples: int | None, release: Path) -> None:
    """Print the CPU time that a loaded encoder takes here and in a release, the best of two."""
    medium, examples = list_site(site)
    contents = [example.content for example in examples[:n_examples]]
    folder, _ = locate_encoder(None, medium)
    request = json.dumps([folder, medium, contents], default=str).encode()
    command = [sys.executable, "-c", ENCODING_PROGRAM]
    seconds = [
        float(subprocess.check_output(command, input=request, cwd=source))
        for source in 2 * [ROOT, release]
    ]
    own = min(seconds[::2])
    old = min(seconds[1::2])
    print(f"{len(contents)} examples: {own:.1f} s, release {old:.1f} s, {own / old:.2f} times")


def print_prediction_cost(site: Path, release: Path) -> None:
    """Print the CPU time and peak memory of `chinwag predict` for one file, three times each."""
    _, examples = list_site(site)
    with start_local_peers(1) as [peer]:
        program = [sys.executable, "-m", "chinwag", "--home", str(peer.home)]
        # The release creates the task, so that both can read it.
        creation = [*program, "task", "new", "cost", "--data", str(site), "--yes"]
        subprocess.run(creation, cwd=release, check=True, stdout=subprocess.DEVNULL)
        command = [*program, "predict", str(examples[0].content)]
        while subprocess.run(command, cwd=ROOT, capture_output=True).returncode:
            time.sleep(1.0)
        for source in 3 * [ROOT, release]:
            with subprocess.Popen(command, cwd=source, stdout=subprocess.DEVNULL) as process:
                _, status, usage = os.wait4(process.pid, 0)
            assert status == 0
            seconds = usage.ru_utime + usage.ru_stime
            print(f"{source}: {seconds:.2f} s, {usage.ru_maxrss * 1024 / 1e6:.0f} MB", flush=True)


def wait_for_task(home: Path, n_peers: int) -> None:
    """Wait until a daemon knows the task, and its model has `n_peers` contributors."""
    deadline = time.monotonic() + 300.0
    while time.monotonic() < deadline:
        tasks = Control.of(home).get("/status")["tasks"]
        if tasks and (tasks[0]["peers"] or 0) >= n_peers:
            return
        time.sleep(1.0)
    raise SystemExit(f"The task does not advance on {home.name}.")


def measure_idle_memory(sources: list[Path], options: list[str], copies: Path) -> str:
    """Train a task with one daemon per source, and return their memory once they are idle.

    The tables of vectors are written to `copies`, with ordinary column names.
    """
    with start_local_peers(len(sources)) as peers:
        for peer, source in zip(peers, sources, strict=True):
            command = ["new", "idle", "--target", "class", "--model", "lda", *options]
            if peer is not peers[0]:
                wait_for_task(peer.home, 0)
                command = ["accept", "idle"]
            program = [sys.executable, "-m", "chinwag", "--home", str(peer.home), "task"]
            arguments = [*program, *command, "--data", str(source), "--yes"]
            subprocess.run(arguments, check=True, stdout=subprocess.DEVNULL)
        for peer in peers:
            wait_for_task(peer.home, len(peers))
            for table in peer.home.glob("feeds/*/*.csv"):
                header, rows = table.read_text().split("\n", 1)
                width = header.split(",").index("class")
                names = [*(f"x{index}" for index in range(width)), "class"]
                lines = [names, *(row.split(",")[: width + 1] for row in rows.splitlines())]
                (copies / f"{peer.name}.csv").write_text("\n".join(map(",".join, lines)))
        time.sleep(SETTLING_S)
        sizes = []
        for peer in peers:
            pids = [peer.process.pid, *list_children(peer.process.pid)]
            sizes.append(f"{sum(map(read_rss_mib, pids)):.1f}")
    return ", ".join(sizes)


def print_idle_memory(dataset: Path) -> None:
    """Print the idle memory of daemons with a media task, and with the same vectors as CSV."""
    sites = sorted(dataset.iterdir())[:3]
    options = [] if sites[0].is_dir() else ["--text", "text"]
    with tempfile.TemporaryDirectory() as folder:
        copies = Path(folder)
        print(f"media: {measure_idle_memory(sites, options, copies)} MiB", flush=True)
        print(f"CSV: {measure_idle_memory(sorted(copies.iterdir()), [], copies)} MiB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("measure", choices=["accuracy", "visits", "speed", "predict", "idle"])
    parser.add_argument("path", type=Path)
    parser.add_argument("--encoder", help="Name of the encoder (default: that of the medium).")
    parser.add_argument("--preprocessing", type=int, help="Its version (default: the latest).")
    parser.add_argument("--model", default="lda", help="Chinwag's model (default: lda).")
    parser.add_argument("--examples", type=int, help="Number of examples to time (default: all).")
    parser.add_argument("--release", type=Path, help="Source tree to compare with.")
    arguments = parser.parse_args()
    if arguments.measure in ("speed", "predict") and arguments.release is None:
        parser.error(f"{arguments.measure} needs --release")
    warnings.simplefilter("ignore")  # Some of the rivals do not converge.
    if arguments.measure == "speed":
        print_speed(arguments.path.resolve(), arguments.examples, arguments.release)
        return
    if arguments.measure == "predict":
        print_prediction_cost(arguments.path.resolve(), arguments.release)
        return
    if arguments.measure == "visits":
        print_visit_accuracy(arguments.path, arguments.preprocessing)
        return
    if arguments.measure == "idle":
        print_idle_memory(arguments.path)
        return
    vectors = load_vectors(arguments.path, arguments.encoder, arguments.preprocessing)
    print("| Set | Examples per class and site | Classes per site | Alone | Together | Pooled |")
    for n_examples, chance in SETTINGS:
        scores = measure_accuracy(vectors, n_examples, chance, arguments.model)
        cells = [arguments.path.name, str(n_examples), "all" if chance == 1.0 else "about half"]
        cells += [f"{100 * score:.1f}" for score in scores]
        print(f"| {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()

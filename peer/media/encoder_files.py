"""The files of an encoder: finding them on this device, identifying them and downloading them.

Only `plan_download` and `download_encoder` use the network. Commands call them, and the daemon
does so only when its owner prepares a dataset in the web page. Weights are safetensors, and no code
is ever fetched.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterable
from functools import lru_cache
from importlib.util import find_spec
from itertools import chain
from pathlib import Path
from typing import Final

from ..learning.embeddings import DIGEST_DIGITS, NOUNS, Embedding, Medium
from ..learning.errors import DataError, describe_os_error
from ..text.formatting import format_bytes
from ..text.install_advice import format_install_command
from .limits import stamp_file

DEFAULT_ENCODERS: Final[dict[Medium, str]] = {
    "image": "facebook/dinov2-small",
    "sound": "openai/whisper-tiny",
    "text": "sentence-transformers/all-MiniLM-L6-v2",
}

MULTILINGUAL_ENCODER: Final = "sentence-transformers/paraphrase-multilingual-MiniLM-L12-v2"

REVISIONS: Final = {
    DEFAULT_ENCODERS["image"]: "ed25f3a31f01632728cabb09d1542f84ab7b0056",
    DEFAULT_ENCODERS["sound"]: "169d4a4341b33bc18d8881c4b69c2e104e1cc0af",
    DEFAULT_ENCODERS["text"]: "1110a243fdf4706b3f48f1d95db1a4f5529b4d41",
}
"""The commits that are downloaded, so that an edit upstream cannot lock out a later member."""

PREPROCESSING_VERSIONS: Final[dict[Medium, int]] = {"image": 2, "sound": 2, "text": 1}
"""The latest version of Chinwag's own decoding and pooling, which is part of every digest.

A task keeps its version. Version 2 encodes the whole of a picture, scales deep pictures by their
range, and keeps sound that is in opposite phase or above the encoder's frequencies.
"""

PACKAGES: Final = {
    "huggingface_hub": "huggingface-hub",
    "PIL": "pillow",
    "soundfile": "soundfile",
    "tokenizers": "tokenizers",
}
"""The modules of the extra `media-light`, and the packages that provide them."""

WEIGHTS_FILE: Final = "model.safetensors"

MAX_WEIGHTS_BYTES: Final = 2 * 10**9
"""The size of the largest encoder. A task's author chooses it, but every device must load it."""

HUB_NAME: Final = re.compile(r"(\w[\w.-]*/)?\w[\w.-]*", re.ASCII)

HUB_TIMEOUT_S: Final = 15.0

MAX_HUB_TIMEOUT_S: Final = 86_400
"""The bound on `HF_HUB_ETAG_TIMEOUT`. Some mirrors advise years, which the client cannot wait."""

COPY_ADVICE: Final = (
    "copy the encoder's folder from another device with `cp -rL`, and add --encoder FOLDER; "
    "`chinwag data list` there gives its location"
)


def require_media_extra() -> None:
    """Raise DataError, with the command that installs them, if libraries are missing."""
    missing = [package for module, package in PACKAGES.items() if find_spec(module) is None]
    if missing:
        raise DataError(
            "Pictures, sounds and text need Chinwag's extra `media-light`, which is not installed.",
            format_install_command(*missing),
        )


def require_torch(encoder: str) -> None:
    """Raise DataError unless the libraries for an encoder of any architecture are installed."""
    missing = [module for module in ("torch", "transformers") if find_spec(module) is None]
    if missing:
        raise DataError(
            f"The encoder {encoder} needs PyTorch and Transformers, from Chinwag's extra `media`. "
            "On Linux, they download about 3 GB unless PyTorch's CPU build is installed first.",
            format_install_command(*missing),
        )


def list_required_files(medium: Medium) -> tuple[str, ...]:
    """Return the names of the files that determine an encoder's vectors."""
    preprocessor = "tokenizer.json" if medium == "text" else "preprocessor_config.json"
    return ("config.json", preprocessor, WEIGHTS_FILE)


def compute_digest(folder: Path, medium: Medium, version: int | None = None) -> str:
    """Return the digest of an encoder's weights and of a version of the preprocessing, by default
    the latest. Raises DataError.
    """
    version = version or PREPROCESSING_VERSIONS[medium]
    digest = hashlib.sha256(f"chinwag {medium} encoder {version}".encode())
    for name in list_required_files(medium):
        path = folder / name
        try:
            digest.update(_hash_file(path, stamp_file(path)))
        except FileNotFoundError:
            if path.is_symlink():
                raise DataError(f"{path} is a link to a missing file.", COPY_ADVICE) from None
            raise _refuse_missing_file(str(folder), name, medium) from None
        except OSError as error:
            raise DataError(f"{path} cannot be read: {describe_os_error(error)}.") from None
    return digest.hexdigest()[:DIGEST_DIGITS]


@lru_cache(maxsize=32)
def _hash_file(path: Path, stamp: str) -> bytes:
    """Hash a file once for each `stamp`. A command checks the same weights several times."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").digest()


def check_digest(folder: Path, embedding: Embedding) -> int:
    """Return the version of an embedding's preprocessing. Raises DataError unless the folder holds
    its encoder.
    """
    for version in range(1, PREPROCESSING_VERSIONS[embedding.medium] + 1):
        if compute_digest(folder, embedding.medium, version) == embedding.digest:
            return version
    raise DataError(
        f"The encoder in {folder} differs from the task's, {embedding.encoder}, in its weights "
        "or its preprocessing, so their vectors cannot be combined.",
        COPY_ADVICE,
    )


def check_self_contained(folder: Path) -> None:
    """Raise ValueError if `transformers` would load code or weights that the digest does not cover.

    Even without remote code, a configuration can name other weights or a kernel on the Hub.
    """

    def check_entries(entries: list[tuple[str, object]]) -> object:
        for key, value in entries:
            names_kernel = "implementation" in key and "/" in str(value)
            if names_kernel or key in ("quantization_config", "transformers_weights"):
                raise ValueError(f"its setting {key} could load other code or weights")
        return entries

    json.loads((folder / "config.json").read_bytes(), object_pairs_hook=check_entries)
    if (folder / "adapter_config.json").exists():
        raise ValueError("it has an adapter, which must be merged into its weights")


def name_folder(folder: Path) -> str:
    """Return the name under which a task lists an encoder from a folder. It omits the path."""
    return "./" + re.sub(r"[^\w.-]", "-", folder.name, flags=re.ASCII)[:40]


def find_cached(name: str, medium: Medium) -> Path | None:
    """Return the folder of an encoder in the Hugging Face cache, if it is complete.

    A default encoder's revision in REVISIONS is preferred to the latest one.
    """
    from huggingface_hub import try_to_load_from_cache

    if not HUB_NAME.fullmatch(name):
        return None
    files = list_required_files(medium)
    for revision in (REVISIONS.get(name), None):
        paths = [try_to_load_from_cache(name, file, revision=revision) for file in files]
        if all(isinstance(path, str) for path in paths):
            return Path(str(paths[0])).parent
    return None


def find_encoder(embedding: Embedding, folders: Iterable[Path] = ()) -> Path | None:
    """Return the folder of an embedding's encoder among `folders` and in the cache, or None."""
    names = (embedding.encoder, DEFAULT_ENCODERS[embedding.medium])
    # The Hub's library is slow to import, so the cache is searched last and only if needed.
    cached = (find_cached(name, embedding.medium) for name in names)
    for folder in chain(folders, filter(None, cached)):
        try:
            check_digest(folder, embedding)
        except DataError:
            continue
        return folder
    return None


def plan_download(name: str, medium: Medium) -> int:
    """Ask the Hub for an encoder's size in bytes, without downloading it. Raises DataError."""
    from huggingface_hub import errors, get_hf_file_metadata, hf_hub_url

    if not HUB_NAME.fullmatch(name):
        raise DataError(f"The encoder {name} is not on this device or on the Hub.", COPY_ADVICE)
    size_bytes = 0
    for file in list_required_files(medium):
        url = hf_hub_url(name, file, revision=REVISIONS.get(name))
        try:
            metadata = get_hf_file_metadata(url, timeout=HUB_TIMEOUT_S)
        except errors.EntryNotFoundError:
            raise _refuse_missing_file(name, file, medium) from None
        except errors.HfHubHTTPError as error:
            status = error.response.status_code
            if status == 404 and file != "config.json":
                raise _refuse_missing_file(name, file, medium) from None
            raise DataError(
                f"{name} is not a folder, and the Hugging Face Hub does not offer it ({status}).",
                f"check the name, or {COPY_ADVICE}",
            ) from None
        except Exception as error:  # Each version of the client raises those of its HTTP library.
            raise _refuse_download(name, error) from None
        size_bytes += metadata.size or 0
    if size_bytes > MAX_WEIGHTS_BYTES:
        raise DataError(
            f"{name} has {format_bytes(size_bytes)}, and the limit for an encoder is "
            f"{format_bytes(MAX_WEIGHTS_BYTES)}."
        )
    return size_bytes


def download_encoder(name: str, medium: Medium) -> Path:
    """Download an encoder into the Hugging Face cache, and return its folder. Raises DataError."""
    from huggingface_hub import constants, snapshot_download

    constants.HF_HUB_ETAG_TIMEOUT = min(constants.HF_HUB_ETAG_TIMEOUT, MAX_HUB_TIMEOUT_S)
    files = list(list_required_files(medium))
    try:
        return Path(snapshot_download(name, revision=REVISIONS.get(name), allow_patterns=files))
    except Exception as error:  # As in `plan_download`.
        raise _refuse_download(name, error) from None


def _refuse_missing_file(encoder: str, file: str, medium: Medium) -> DataError:
    if file == WEIGHTS_FILE:
        problem = (
            f"{encoder} has no {file}. Other formats of weights can run code, and are refused."
        )
    else:
        problem = f"{encoder} has no {file}, so it cannot encode {NOUNS[medium]}s."
    return DataError(problem, f"choose another --encoder, such as {DEFAULT_ENCODERS[medium]}")


def _refuse_download(name: str, error: Exception) -> DataError:
    reason = str(error).partition("\n")[0].rstrip(".") or type(error).__name__
    return DataError(
        f"The encoder {name} is not on this device, and cannot be downloaded: {reason}.",
        f"try again with a connection, or {COPY_ADVICE}",
    )

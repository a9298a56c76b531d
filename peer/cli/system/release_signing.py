"""The `chinwag release` commands, with which a publisher creates keys and signed bundles."""

from __future__ import annotations

import time
from itertools import product
from pathlib import Path
from typing import Final

import click

from ...software_updates.platforms import EXTRAS, PYTHON, WHEEL_TAGS
from ...terminal.output import format_time, get_output
from ...text.errors import ControlError, Exit
from ...text.formatting import format_bytes
from ..output_option import OUTPUT_FILE
from ..root_command import Group, is_given
from .software_update import parse_fingerprint

DAY_S: Final = 86_400

INPUT: Final = click.Path(exists=True, dir_okay=False, path_type=Path)


@click.group(cls=Group, short_help="Publish signed releases.")
def release() -> None:
    """Publish signed releases. An offline root key certifies signing keys, and a signing key signs
    each bundle.
    """


@release.command()
@click.argument("file", type=OUTPUT_FILE)
def keygen(file: Path) -> None:
    """Create a root key or a signing key in FILE, and print its fingerprint."""
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    from protocol.membership.keys import peer_id

    from ...client.output_files import OutputWriter
    from ...software_updates.publishing import encode_key

    key = Ed25519PrivateKey.generate()
    writer = OutputWriter(get_output().home)
    writer.check_unnamed(file, is_own=False)
    writer.write({file: encode_key(key)}, is_private=True)
    fingerprint = peer_id(key).hex()
    get_output().print_result({"file": str(file), "fingerprint": fingerprint}, fingerprint)


@release.command()
@click.argument("fingerprints", nargs=-1, required=True)
@click.option(
    "--root", type=INPUT, required=True, help="The root key, whose fingerprint the owners pin."
)
@click.option(
    "--generation",
    type=click.IntRange(1, 2**40),
    help="A number above that of all earlier lists (default: the Unix time).",
)
@click.option(
    "--days",
    type=click.IntRange(1, 3650),
    default=730,
    show_default=True,
    help="Period of validity.",
)
@click.option(
    "--output",
    "-o",
    type=OUTPUT_FILE,
    default="release-keys.card",
    show_default=True,
    help="The file to write.",
)
def certify(
    fingerprints: tuple[str, ...], root: Path, generation: int | None, days: int, output: Path
) -> None:
    """Allow the keys with these FINGERPRINTS to sign releases. The next release revokes all other
    keys.
    """
    from protocol.membership.keys import peer_id
    from protocol.signed_envelopes import sign_card
    from protocol.software_releases import RELEASE_KEYS, ReleaseKeys

    from ...client.output_files import OutputWriter, has_signature
    from ...software_updates.publishing import load_key

    if len(fingerprints) > 16:
        raise click.UsageError("At most 16 signing keys can be certified.")
    writer = OutputWriter(get_output().home, [root])
    if not is_given("output"):
        writer.check_unnamed(output, is_own=has_signature(output, "(?s)generation.*signers"))
    key, now = load_key(root), int(time.time())
    keys = ReleaseKeys(
        generation or now,
        tuple(bytes.fromhex(parse_fingerprint(text)) for text in fingerprints),
        now + days * DAY_S,
    )
    writer.write({output: sign_card(RELEASE_KEYS, keys.encode(), key)})
    result = {
        "file": str(output),
        "root": peer_id(key).hex(),
        "generation": keys.generation,
        "expires": keys.expires,
    }
    get_output().print_result(
        result,
        f"Wrote {output}. Keep {root} offline. Each owner runs: chinwag update trust {result['root']}",
    )


@release.command()
@click.argument("wheel", type=INPUT)
@click.option("--key", type=INPUT, required=True, help="The signing key.")
@click.option(
    "--keys",
    type=INPUT,
    default="release-keys.card",
    show_default=True,
    help="The output of chinwag release certify.",
)
@click.option(
    "--platform",
    "platforms",
    type=click.Choice(list(WHEEL_TAGS)),
    multiple=True,
    required=True,
    help="A target; repeatable.",
)
@click.option(
    "--python",
    "pythons",
    metavar="X.Y",
    multiple=True,
    help="A Python version (default: this one); repeatable.",
)
@click.option(
    "--extra",
    "extras",
    type=click.Choice(list(EXTRAS)),
    multiple=True,
    help="An extra to include; repeatable.",
)
@click.option(
    "--days",
    type=click.IntRange(1, 180),
    default=180,
    show_default=True,
    help="Period of validity.",
)
@click.option(
    "--output", "-o", type=OUTPUT_FILE, help="The file to write (default: chinwag-VERSION.bundle)."
)
def build(
    wheel: Path,
    key: Path,
    keys: Path,
    platforms: tuple[str, ...],
    pythons: tuple[str, ...],
    extras: tuple[str, ...],
    days: int,
    output: Path | None,
) -> None:
    """Download the dependencies of a Chinwag WHEEL with pip, and sign them together as one
    bundle.
    """
    from tempfile import TemporaryDirectory

    from protocol.signed_envelopes import sign_card
    from protocol.software_releases import PRODUCT, RELEASE, Release, ReleaseCards
    from protocol.wire import WireError

    from ...client.output_files import OutputWriter, has_signature
    from ...software_updates.bundles import SIGNATURE, write_bundle
    from ...software_updates.publishing import collect_target, inspect_wheel, load_key

    out = get_output()
    (version, store_format) = inspect_wheel(wheel)
    (generation, keys_expire) = _check_certified(key, keys)
    writer = OutputWriter(out.home, [wheel, key, keys])
    if output is None:
        output = Path(f"{PRODUCT}-{version}.bundle")
        writer.check_unnamed(output, is_own=has_signature(output, SIGNATURE))
    writer.check(output)
    expires, targets, files = min(keys_expire, int(time.time()) + days * DAY_S), [], {}
    with TemporaryDirectory(prefix="chinwag-") as folder:
        minor_versions = {".".join(python.split(".")[:2]) for python in pythons or [PYTHON]}
        for number, (platform, python) in enumerate(
            sorted(product(set(platforms), minor_versions))
        ):
            with out.busy(f"collecting wheels for {platform}, Python {python} …"):
                target, found = collect_target(
                    wheel, platform, python, extras, Path(folder, str(number))
                )
            targets.append(target)
            files.update(found)
        try:
            manifest = Release(
                PRODUCT,
                generation,
                time.time_ns() // 10**6,
                version,
                expires,
                store_format,
                extras,
                tuple(targets),
            )
            signed = sign_card(RELEASE, manifest.encode(), load_key(key))
            with writer.open(output) as file:
                write_bundle(file, ReleaseCards(keys.read_bytes(), signed), files)
        except WireError as error:
            raise ControlError(
                f"The release is too large: {error}.", "choose fewer targets or extras", Exit.USAGE
            ) from None
    result = {"file": str(output), "version": version, "wheels": len(files), "expires": expires}
    out.print_result(
        result,
        f"Wrote {output} ({format_bytes(output.stat().st_size)}), valid until {format_time(expires)}.",
    )
    out.next("chinwag update import BUNDLE", "try it on one device of each platform first")


def _check_certified(key: Path, keys: Path) -> tuple[int, int]:
    """Check that the release signing key in the file `key` appears in the signed list of authorized
    keys in the file `keys`.

    Return the list's generation number and Unix expiry time. Raise ControlError if the list is
    invalid, has expired or omits the key.
    """
    from protocol.membership.keys import peer_id
    from protocol.software_releases import open_release_keys
    from protocol.wire import WireError

    from ...software_updates.publishing import load_key

    signer = peer_id(load_key(key))
    remedy = f"chinwag release certify --root FILE {signer.hex()}"
    try:
        _, certified = open_release_keys(keys.read_bytes())
    except WireError:
        raise ControlError(f"{keys} is not a list of signing keys.", remedy, Exit.USAGE) from None
    if signer not in certified.signers or certified.expires <= time.time():
        raise ControlError(f"{keys} has expired or does not certify {key}.", remedy, Exit.REFUSED)
    return certified.generation, certified.expires

"""The rule on who may name a file by its path, create a login link or control the daemon.

The daemon reads files with its owner's rights. The bearer token and the link of `chinwag open` come
from a file that only the owner can read, so their holders could read those files anyway. The
password for other devices and a phone's session prove no such thing. Their holders can upload
files, and use the datasets that the owner has added.
"""

from __future__ import annotations

from typing import Final

from starlette.requests import Request

from ..home.config import Home, load_config
from ..home.datasets import DatasetRegistry
from ..tabular.io.source_spec import Source
from ..text.errors import Exit
from .auth import PASSWORD_SESSION, PHONE_SESSION, RequestRefused

PATH_FIELDS: Final = ("source", "test")
"""The fields of request bodies that can hold the path of a table."""

CERTIFICATE_FIELDS: Final = ("authority", "certificate", "key")
"""The fields that hold the path of a broker's certificate or key. The daemon would otherwise log in
to any server with any key of its owner.
"""

PROGRAM_PATHS: Final = (
    "/stop",
    "/reload",
    "/custom-tasks",
    "/tasks/{id}/app-rounds",
    "/tasks/{id}/checkpoint",
    "/tasks/{id}/initial-weights",
    "/tasks/{id}/script",
    "/tasks/{id}/step",
    "/tasks/{id}/turn",
    "/tasks/{id}/update",
)
"""The routes that control the daemon or serve a training script. The page uses none of them."""


def check_phone_rights(request: Request, path: str) -> None:
    """Raise RequestRefused if a phone calls a route that is meant for programs."""
    if request.scope.get(PHONE_SESSION) and path in PROGRAM_PATHS:
        message = "A phone can do only what the page can. Do this on the device itself."
        raise RequestRefused(403, message, None, Exit.REFUSED)


def require_owner(request: Request) -> None:
    """Raise RequestRefused unless a request comes from the device itself or has the bearer token.

    A session that could create logins would outlive its own end.
    """
    if request.scope.get(PASSWORD_SESSION):
        message = "A login link can be created only on the device itself."
        raise RequestRefused(403, message, None, Exit.REFUSED)


def require_known_files(home: Home, body: object) -> None:
    """Raise RequestRefused if a request body names a file that the owner has not added."""
    if any(getattr(body, field, None) for field in CERTIFICATE_FIELDS):
        message = "A certificate or key can be named by its path only on the device itself."
        raise RequestRefused(403, message, None, Exit.REFUSED)
    for field in PATH_FIELDS:
        reference = getattr(body, field, None)
        if isinstance(reference, str) and reference and not _is_known(home, reference):
            # The answer is the same whether or not the file exists.
            raise RequestRefused(
                403,
                "A file can be named by its path only on the device itself. Upload it instead.",
                None,
                Exit.REFUSED,
            )


def _is_known(home: Home, reference: str) -> bool:
    registry = DatasetRegistry(home.path)
    source = Source.parse(registry.resolve(reference))
    config = load_config(home)
    known = [config.rows.source, *(dataset.source for dataset in registry.list_current())]
    for table in config.tasks.values():
        known += [table.source, table.test]
    # Adding one sheet or table grants no access to the others in its file.
    tables = [Source.parse(each) for each in known if each]
    return source.is_bundled or any(
        each.location == source.location and each.part == source.part for each in tables
    )

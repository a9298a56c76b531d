"""The reception of a data file in a request body, which the upload endpoints share."""

from __future__ import annotations

from collections.abc import AsyncIterable, Awaitable, Callable

from starlette.requests import ClientDisconnect, Request

from ...home.uploads import MAX_BYTES, TooLarge
from ...schemas.requests import RequestModel
from ...tabular.io.source_spec import format_selector
from ...text.errors import ControlError, Exit
from ..auth import RequestRefused
from ..routing import parse_query

type StoreUpload[Stored] = Callable[[str, AsyncIterable[bytes], str], Awaitable[Stored]]
"""A function that stores a file, given its name, its content and its sheet and layout options."""


class TableLayout(RequestModel, frozen=True):
    """A request to change how a data file's header is read and how its rows are reshaped.

    The fields take the values of the CLI options --header, --pivot and --carry, and of a source's
    `#encoding=`. An empty string turns an option off. `sheet` selects a sheet, database table or
    archive member. If it is null, a stored file keeps its sheet.
    """

    sheet: str | None = None
    header: str = ""
    pivot: str = ""
    carry: str = ""
    encoding: str = ""

    @property
    def options(self) -> dict[str, str]:
        return {
            "header": self.header,
            "pivot": self.pivot,
            "carry": self.carry,
            "encoding": self.encoding,
        }

    @property
    def selector(self) -> str:
        """The text that follows a file's path to select this sheet and layout."""
        return format_selector(self.sheet or None, self.options)


class UploadQuery(TableLayout, frozen=True):
    """Query parameters of a data upload. `name` is the file name.

    Set `is_newer` if the layout is the stored one of the default data file, which the upload
    replaces. The upload is then refused if that header no longer fits the file.
    """

    name: str = "rows"
    is_newer: bool = False


async def receive_upload[Stored](request: Request, store: StoreUpload[Stored]) -> Stored:
    """Pass the file in the request body to `store`, and return its result. Raises ControlError if
    the upload fails or is too large.
    """
    query = parse_query(request, UploadQuery)
    length = request.headers.get("content-length", "")
    try:
        if length.isascii() and length.isdigit() and int(length) > MAX_BYTES:
            raise TooLarge(query.name)
        return await store(query.name, request.stream(), query.selector)
    except TooLarge as error:
        raise RequestRefused(413, error.sentence, error.next, error.exit) from None
    except ClientDisconnect:
        raise ControlError(
            "The upload was interrupted.", "upload the file again", Exit.FAILED
        ) from None

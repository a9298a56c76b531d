"""The capability by which the author of a task chooses the preprocessing of pictures and sounds."""

from typing import Final

MEDIA_2: Final = "media-2"
"""The HELLO capability of peers that can encode examples with version 2 of the preprocessing."""

"""The trainer's executor of vertical jobs, which reads each file as its dataset does."""

from functools import partial
from typing import Final

from ..vertical.jobs import VerticalWorker
from .remembered_headers import restore_header

WORKER: Final = VerticalWorker(partial(restore_header, is_used=True))

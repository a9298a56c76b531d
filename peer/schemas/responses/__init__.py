"""Response schemas of the REST API.

The OpenAPI document is generated from these classes and tests validate real responses against them,
so every new response field must be declared. Modules in `routes/` declare their own schemas. Class
names are public, as OpenAPI schema names.
"""

from ...learning.score_fields import (
    Assessment,
    Calibration,
    Detail,
    Estimate,
    Evaluation,
    RareClass,
    Submodels,
    TargetScore,
    Tenth,
    TypicalError,
)
from ...local_api.response_model import Number, ResponseModel
from ...status.membership_records import Copy
from ...status.status_fields import BlockedCause
from ...status.task_records import CustomProgress, PendingApproval, RoundSummary, SnapshotStatus
from .base import Fault
from .consent import Allowed, Grants, GrantSigned, GrantTold, Partner, SentLine, SentSum, SentTold
from .device_status import (
    Entered,
    Exchange,
    Link,
    Member,
    Outlet,
    Paused,
    Published,
    Relay,
    Reloaded,
    Status,
    Stopping,
    UpdateStatus,
)
from .task_status import Serving, TaskStatus
from .tasks import (
    Accepted,
    Column,
    CustomModel,
    Leaving,
    PlainGrant,
    RowsReport,
    Settings,
    Task,
    TaskNamed,
    Tasks,
    Thresholds,
)
from .vertical import (
    DeviceColumns,
    ScoreRequest,
    VerticalReport,
    VerticalStatus,
    VerticalTaskStatus,
)

__all__ = [
    "Accepted",
    "Allowed",
    "Assessment",
    "BlockedCause",
    "Calibration",
    "Column",
    "Copy",
    "CustomModel",
    "CustomProgress",
    "Detail",
    "DeviceColumns",
    "Entered",
    "Estimate",
    "Evaluation",
    "Exchange",
    "Fault",
    "GrantSigned",
    "GrantTold",
    "Grants",
    "Leaving",
    "Link",
    "Member",
    "Number",
    "Outlet",
    "Partner",
    "Paused",
    "PendingApproval",
    "PlainGrant",
    "Published",
    "RareClass",
    "Relay",
    "Reloaded",
    "ResponseModel",
    "RoundSummary",
    "RowsReport",
    "ScoreRequest",
    "SentLine",
    "SentSum",
    "SentTold",
    "Serving",
    "Settings",
    "SnapshotStatus",
    "Status",
    "Stopping",
    "Submodels",
    "TargetScore",
    "Task",
    "TaskNamed",
    "TaskStatus",
    "Tasks",
    "Tenth",
    "Thresholds",
    "TypicalError",
    "UpdateStatus",
    "VerticalReport",
    "VerticalStatus",
    "VerticalTaskStatus",
]

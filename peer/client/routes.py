"""The routes of the daemon's REST API that commands call, each with the schema of its response.

The schemas are imported only for the type checker, because their modules load the web server. A
test compares this table with the server's routes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal

from ..local_api.api_client import (
    CALL_TIMEOUT_S,
    JOIN_TIMEOUT_S,
    READ_TIMEOUT_S,
    Control,
    quote_segment,
)
from .responses import view_response

if TYPE_CHECKING:
    from ..schemas.responses import (
        Accepted,
        Link,
        Paused,
        Reloaded,
        Status,
        Stopping,
        TaskNamed,
        Tasks,
        VerticalTaskStatus,
    )
    from ..schemas.responses.model_report import ModelReport
    from ..schemas.responses.standing_grants import StandingGrants, StandingGrantSummary
    from ..schemas.responses.tasks import TaskLeft
    from ..schemas.study_schemas import (
        StudyAccepted,
        StudyList,
        StudyPlans,
        StudyProposal,
        StudyQuestion,
        StudyQuestions,
        StudySummary,
    )
    from ..web.routes.activities import Activities, AllGrants
    from ..web.routes.dataset_registry import DatasetAdded, DatasetList
    from ..web.routes.datasets import ColumnMapping
    from ..web.routes.device_name import DeviceName
    from ..web.routes.devices import Joined, PeerNamed, Peers, Pending, RevocationPreview
    from ..web.routes.disclosure_approvals import OpenApproval, OpenApprovals
    from ..web.routes.doubts import DoubtsChanged
    from ..web.routes.forecasts import Forecast
    from ..web.routes.invites import Invited, OpenLinks, Recovered, SetupInvite
    from ..web.routes.model_history import ChosenVersion
    from ..web.routes.models import StoredState
    from ..web.routes.phones import PhoneLink, Phones
    from ..web.routes.predict import Answers
    from ..web.routes.privacy_budgets import Budgets
    from ..web.routes.sharing import AllDeclined, AskedAgain, Declined
    from ..web.routes.standing_grants import StandingSuggestion
    from ..web.routes.studies import StudyCheck
    from ..web.routes.task_lifecycle import Revised
    from ..web.routes.task_preview import InheritedTerms
    from ..web.routes.taught_classes import ClassList
    from ..web.routes.withheld_columns import WithheldList
    from ..web.teaching import Taught


class Route[Response]:
    """A route of the REST API, whose type argument is the schema of its response.

    Each `{}` in `path` stands for a name or an id. `timeout_s` is the default timeout.
    """

    def __init__(
        self, method: Literal["GET", "POST"], path: str, timeout_s: float = CALL_TIMEOUT_S
    ) -> None:
        self.method = method
        self.path = path
        self.timeout_s = timeout_s

    def call(
        self,
        control: Control,
        *references: str | int,
        body: dict[str, Any] | None = None,
        timeout_s: float | None = None,
    ) -> Response:
        """Send a request, and return its response as a view (see `view_response`).

        `references` fill the path. Raise ControlError if the request fails.
        """
        assert len(references) == self.path.count("{}"), self.path
        segments = [quote_segment(str(reference)) for reference in references]
        path = self.path.format(*segments)
        if timeout_s is None:
            timeout_s = self.timeout_s
        if self.method == "GET":
            assert body is None, path
            fields = control.get(path, timeout_s)
        else:
            fields = control.post(path, body, timeout_s)
        response: Response = view_response(fields)
        return response


# This device

STATUS: Route[Status] = Route("GET", "/status")
ACTIVITIES: Route[Activities] = Route("GET", "/activities")
RENAME_DEVICE: Route[DeviceName] = Route("POST", "/name")
NEW_PAGE_LINK: Route[Link] = Route("POST", "/links")
NEW_PHONE_LINK: Route[PhoneLink] = Route("POST", "/phones/link")
PHONES: Route[Phones] = Route("GET", "/phones")
END_PHONE_SESSION: Route[Phones] = Route("POST", "/phones/{}/end")
END_PHONE_ACCESS: Route[Phones] = Route("POST", "/phones/off")
RELOAD: Route[Reloaded] = Route("POST", "/reload")
STOP: Route[Stopping] = Route("POST", "/stop")

# Membership

PEERS: Route[Peers] = Route("GET", "/peers")
NAME_PEER: Route[PeerNamed] = Route("POST", "/peers/{}/name")
PROMOTE_PEER: Route[PeerNamed] = Route("POST", "/peers/{}/promote", JOIN_TIMEOUT_S)
RENEW_PEER: Route[PeerNamed] = Route("POST", "/peers/{}/renew", JOIN_TIMEOUT_S)
KEEP_PEER: Route[PeerNamed] = Route("POST", "/peers/{}/keep")
REVOCATION_PREVIEW: Route[RevocationPreview] = Route("GET", "/peers/{}/revocation")
REVOKE_PEER: Route[PeerNamed] = Route("POST", "/revocations")
PENDING_PEERS: Route[Pending] = Route("GET", "/pending")
ADMIT_PEER: Route[PeerNamed] = Route("POST", "/pending/{}")
INVITES: Route[OpenLinks] = Route("GET", "/invites")
NEW_INVITE: Route[Invited] = Route("POST", "/invites")
SETUP_INVITE: Route[SetupInvite] = Route("POST", "/invites/setup")
WITHDRAW_INVITE: Route[OpenLinks] = Route("POST", "/invites/{}/withdraw")
JOIN: Route[Joined] = Route("POST", "/join", JOIN_TIMEOUT_S)
START_RECOVERY: Route[Invited] = Route("POST", "/recovery", JOIN_TIMEOUT_S)
JOIN_RECOVERY: Route[Recovered] = Route("POST", "/recovery/join", JOIN_TIMEOUT_S)

# Datasets

DATASETS: Route[DatasetList] = Route("GET", "/datasets")
ADD_DATASET: Route[DatasetAdded] = Route("POST", "/datasets", READ_TIMEOUT_S)
REMOVE_DATASET: Route[DatasetList] = Route("POST", "/datasets/{}/remove", READ_TIMEOUT_S)
WITHHELD: Route[WithheldList] = Route("GET", "/withheld-columns")
CHANGE_WITHHELD: Route[WithheldList] = Route("POST", "/withheld-columns")
BUDGETS: Route[Budgets] = Route("GET", "/budgets")
CAP_BUDGET: Route[Budgets] = Route("POST", "/budgets")

# Tasks

TASKS: Route[Tasks] = Route("GET", "/tasks")
NEW_TASK: Route[TaskNamed] = Route("POST", "/tasks")
INHERITED_TERMS: Route[InheritedTerms] = Route("POST", "/tasks/inherited")
TASK_MAPPING: Route[ColumnMapping] = Route("POST", "/tasks/{}/mapping")
ACCEPT_TASK: Route[Accepted] = Route("POST", "/tasks/{}/accept")
PERMIT_TASK: Route[TaskNamed] = Route("POST", "/tasks/{}/permit")
DECLINE_TASK: Route[Declined] = Route("POST", "/tasks/{}/decline")
DECLINED: Route[AllDeclined] = Route("GET", "/declined")
UNDO_DECLINE: Route[AskedAgain] = Route("POST", "/declined/{}/undo")
DISMISS_DOUBTS: Route[DoubtsChanged] = Route("POST", "/tasks/{}/dismiss")
START_TASK: Route[TaskNamed] = Route("POST", "/tasks/{}/start")
REVISE_TASK: Route[Revised] = Route("POST", "/tasks/{}/revise")
TAKE_OVER_TASK: Route[TaskNamed] = Route("POST", "/tasks/{}/take-over")
LEAVE_TASK: Route[TaskLeft] = Route("POST", "/tasks/{}/leave")
CLOSE_TASK: Route[TaskNamed] = Route("POST", "/tasks/{}/close")
LEAVE_VERTICAL_TASK: Route[VerticalTaskStatus] = Route("POST", "/vertical/tasks/{}/leave")
DELETE_COPY: Route[TaskNamed] = Route("POST", "/tasks/{}/delete-copy")
CLASSES: Route[ClassList] = Route("GET", "/media/{}/classes")
RENAME_CLASS: Route[Taught] = Route("POST", "/media/{}/classes/rename", READ_TIMEOUT_S)
DELETE_CLASS: Route[ClassList] = Route("POST", "/media/{}/classes/delete", READ_TIMEOUT_S)
MODEL_REPORT: Route[ModelReport] = Route("GET", "/models/{}/report")
READ_SOURCE: Route[TaskNamed] = Route("POST", "/tasks/{}/read")
CHOOSE_VERSION: Route[ChosenVersion] = Route("POST", "/models/{}/version")
RENEW_MODEL: Route[StoredState] = Route("POST", "/models/{}/renew", READ_TIMEOUT_S)
PREDICT: Route[Answers] = Route("POST", "/predict/{}")
FORECAST: Route[Forecast] = Route("GET", "/forecast/{}")

# Consent

GRANTS: Route[AllGrants] = Route("GET", "/grants")
SET_GRANT: Route[TaskNamed] = Route("POST", "/tasks/{}/grant")
PAUSE: Route[Paused] = Route("POST", "/pause")
RESUME: Route[Paused] = Route("POST", "/resume")
APPROVALS: Route[OpenApprovals] = Route("GET", "/approvals")
REFRESH_APPROVALS: Route[OpenApprovals] = Route("POST", "/approvals", READ_TIMEOUT_S)
APPROVE: Route[OpenApproval] = Route("POST", "/approvals/{}")
STANDING_GRANTS: Route[StandingGrants] = Route("GET", "/standing-grants")
NEW_STANDING_GRANT: Route[StandingGrantSummary] = Route("POST", "/standing-grants", READ_TIMEOUT_S)
SUGGEST_STANDING_GRANT: Route[StandingSuggestion] = Route(
    "POST", "/standing-grants/suggest", READ_TIMEOUT_S
)
MOVE_STANDING_GRANT: Route[StandingGrantSummary] = Route(
    "POST", "/standing-grants/{}/move", READ_TIMEOUT_S
)
REVOKE_STANDING_GRANT: Route[StandingGrantSummary] = Route("POST", "/standing-grants/{}/revoke")

# Studies

STUDIES: Route[StudyList] = Route("GET", "/studies")
NEW_STUDY: Route[StudyProposal] = Route("POST", "/studies", READ_TIMEOUT_S)
STUDY: Route[StudySummary] = Route("GET", "/studies/{}")
STUDY_PLANS: Route[StudyPlans] = Route("GET", "/studies/{}/plan")
CHECK_STUDY: Route[StudyCheck] = Route("POST", "/studies/{}/check", READ_TIMEOUT_S)
ACCEPT_STUDY: Route[StudyAccepted] = Route("POST", "/studies/{}/accept", READ_TIMEOUT_S)
START_STUDY: Route[StudyQuestion] = Route("POST", "/studies/{}/start", READ_TIMEOUT_S)
LEAVE_STUDY: Route[StudySummary] = Route("POST", "/studies/{}/leave", READ_TIMEOUT_S)
CLOSE_STUDY: Route[StudySummary] = Route("POST", "/studies/{}/close", READ_TIMEOUT_S)
QUESTIONS: Route[StudyQuestions] = Route("GET", "/studies/{}/questions")
QUESTION: Route[StudyQuestion] = Route("GET", "/studies/{}/questions/{}")
REVIEW_QUESTION: Route[StudyQuestion] = Route(
    "POST", "/studies/{}/questions/{}/review", READ_TIMEOUT_S
)
CANCEL_QUESTION: Route[StudyQuestion] = Route(
    "POST", "/studies/{}/questions/{}/cancel", READ_TIMEOUT_S
)

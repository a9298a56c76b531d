"""Tests of the encoding of response records."""

import json

from peer.local_api.response_model import ResponseModel
from peer.schemas.responses.device_status import Member
from peer.text.user_messages import UserMessage
from peer.web.auth import JsonResponse


class Members(ResponseModel, frozen=True):
    members: list[Member]
    note: str


MEMBER = Member("ab", "pi", True, True, may_invite=False, is_current=True, capabilities=[])


def test_nested_records_follow_their_key_order_and_omit_unset_fields():
    [member] = json.loads(JsonResponse(Members([MEMBER], "")).body)["members"]
    assert " ".join(member) == "id name is_online is_capable is_current capabilities may_invite"


def test_conversion_to_a_dictionary_keeps_the_page_wording():
    fields = Members([], UserMessage("Run: chinwag resume", "Choose Resume.")).to_dict()
    assert fields["note"].plain == "Choose Resume."

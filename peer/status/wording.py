"""The sentences for each cause of a wait and each action, for the terminal and the page.

A cause is worded as a template whose placeholders name fields of `Wait`. A clause in square
brackets is left out unless all its fields are set. No sentence about a cause names a command, so
that the page can show it as it is.
"""

from __future__ import annotations

import math
import re
import shlex
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from msgspec import UNSET

from ..text.formatting import format_duration, join_names
from ..text.user_messages import get_plain_text
from .controls import describe_step
from .endings import describe_ending
from .references import format_reference
from .status_fields import (
    BlockedCause,
    OtherWait,
    TaskWaitExplanation,
    WaitAction,
    WaitExplanation,
    WaitProgress,
    WaitStatus,
)
from .waits import BLOCKED_CAUSES, Remedy, RemedyKind, Wait, WaitCause

NEEDS_UPDATE: Final = "made with a newer Chinwag; update to take part"

_BOUNDED: Final = "[, so it waits for up to {remaining} more]"

_DELETED_ROWS: Final = (
    "[{if_kept}, but rows that were deleted or edited here stay in it for good]"
    "[{if_final}; rows that an owner has withdrawn may remain in it]"
)

_BATCH_CLAUSES: Final = (
    "[ {cluster}][ (still lacking: {lacking})][ after a repair of the data file on {unreadable}]"
)
"""The clauses that follow the placeholder `batch` in any cause."""

_EARLY_APPROVAL: Final = (
    "[{if_detail}. You can approve the update now instead][, but it then also needs approval on {others}]"
    "[, but it then still waits for {offline}][. {detail}]"
)

_FURTHER_CLAUSES: Final = (
    "[ (the same rows were used in {tasks})]"
    "[{if_approval_follows}; the rows that were deleted or edited here will then need your approval, unless new rows hide the change]"
)
"""The clauses that can follow any cause."""

_PARTIAL_ADVICE: Final = {
    "always": " With --partial, it goes on without waiting.",
    "if-safe": " With --partial, it goes on without waiting, if that exposes nobody.",
}

CAUSES: Final[Mapping[WaitCause, str]] = {
    WaitCause.BUDGET: "{detail}",
    WaitCause.NOISY_RUN_FAILED: "training failed: {detail}[{if_kept}; the model of the last completed step stays in use, and the stated epsilon holds for it]. Training again needs a revision, which spends epsilon again",
    WaitCause.STORAGE: "the rows cannot be compared with earlier releases: {detail}",
    WaitCause.OWN_CORRECTION: "{detail}, so this device [{if_kept}contributes its earlier rows][{unless_kept}sits out] until you approve",
    WaitCause.NO_LINK: (
        "there is no connection between {devices}, although {others} can reach both"
        "[; forwarding is turned off, or paused on a metered network, on {paused}]"
        "[; forwarding needs a newer Chinwag on {offline}]"
    ),
    WaitCause.NO_FORWARDER: "this device can reach {devices} only through {others}, which {detail}",
    WaitCause.APPROVAL: (
        "comparing the next total with earlier ones could reveal data, so it needs approval on {devices}[, or {batch}]"
    ),
    WaitCause.CORRECTIONS: "too few devices can contribute while {devices} must approve a small difference from rows released earlier",
    WaitCause.DISAGREEMENT: "the session cannot start, because the plan for it differs on {devices}[; no answer has come from {others}]",
    WaitCause.NO_ENTRY: "the session cannot start, because it is waiting for {devices} to enter it[, for up to {remaining} more]",
    WaitCause.START: "the first shared model is waiting {steps}[, for up to {remaining} more]",
    WaitCause.QUORUM: (
        "{done} of the {total} devices that the task needs can contribute[ {cluster}][ (each needs {n_rows} training rows)]"
        "[{if_kept}; until there are more, the model stays as it is]"
    ),
    WaitCause.GROUP_QUORUM: "fewer than {n_devices} devices are in groups that can train now",
    WaitCause.REVOKED: (
        "a total without {devices} (revoked) could expose its data and needs {batch}; "
        "after 30 days of absence, the other owners can agree to go on without a device"
    ),
    WaitCause.REVOKED_AFTER_WAIVER: (
        "a total without {devices} (revoked) could expose its data, and new rows on the present devices cannot hide that"
        "[, because the totals of {others} are no longer protected]; "
        "after 30 days of absence, the other owners can agree to go on without a device"
    ),
    WaitCause.OUTDATED: "{offline} must approve the next update",
    WaitCause.UNREADABLE: "the next update is waiting for {devices} (unable to read its rows)",
    WaitCause.PEER_PAUSED: "the next update is waiting for {devices} (may not share now, or unable to read its rows)",
    WaitCause.INTERRUPTED: (
        "training was interrupted and continues when {devices} (offline) is back. Sums without it could expose its data, "
        "so until then no task can use these rows, unless {n_devices} devices each add {n_rows} new ones"
    ),
    WaitCause.OFFLINE: (
        "the next update is waiting for {offline} (offline)[, or for {batch}]"
        "[{if_kept}; after 30 days of absence, the other owners can agree to go on without a device]"
    ),
    WaitCause.RESTORED: (
        "adding the new rows of {others} (restored from a backup) would lose the rows of {devices} (offline)"
        "[, so they wait for up to {remaining} more]"
    ),
    WaitCause.ABSENT: "the next update would lose the rows of {devices} (offline)" + _BOUNDED,
    WaitCause.ABSENT_AND_PAUSED: "an update without {paused} (paused) would also lose the rows of {devices} (offline)"
    + _BOUNDED,
    WaitCause.ABSENT_TOTAL: "the next update needs the latest total, which is on {devices} (offline)"
    + _BOUNDED,
    WaitCause.LOADING: "the rows are still being read on {devices}",
    WaitCause.WAIVING: "the waiver of {devices} is not yet confirmed by the other members of the earlier totals",
    WaitCause.FAILED: "the last attempt to add up the sums[ with {devices}] failed and will be repeated: {detail}",
    WaitCause.FORMING: "a total with {devices} is planned, but its session has not started yet",
    WaitCause.TURN: "the new rows go to {detail} first, which reads the same rows and has missed their last update",
    WaitCause.NEW_ROWS: "the next update waits for {batch}, so that it reveals no device's rows"
    + _EARLY_APPROVAL,
    WaitCause.AFTER_RESTORE: (
        "this device was restored from a backup. The model holds its rows as of the last update, so nothing needs doing. "
        "Any rows that were added, edited or deleted while it was off change the model with the next update[, which needs {batch}]"
    ),
    WaitCause.OWN_APPROVAL: "the devices in this task are waiting for your approval",
    WaitCause.UNHEARD: "this device has left the task, but no other participant has heard; keep it on until one has",
    WaitCause.LEFT: "this device has left the task",
    WaitCause.FORGOTTEN: "this device has left the task, and the others' model is free of its rows",
    WaitCause.CLOSED: "its author has closed the task; a model that this device has stays usable"
    + _DELETED_ROWS,
    WaitCause.EXPIRED: "the task's end date has passed; the model stays usable" + _DELETED_ROWS,
    WaitCause.NO_POLICY: (
        "the task has ended, because it has no update policy. Its model stays usable. The rows that it holds stay in it, "
        "even if they are deleted, until a revision that the owners accept replaces it"
    ),
    WaitCause.UNSUPPORTED: NEEDS_UPDATE,
    WaitCause.DECLINED: "you declined this task; this device does not take part",
    WaitCause.CONSENT: "waiting for your consent; this device shares nothing",
    WaitCause.PAUSED: "{detail}: this device contributes nothing[{if_kept}, but its model still predicts]",
    WaitCause.ERROR: "{detail}[{if_kept} This device keeps its earlier rows in the model until the file can be used.]",
    WaitCause.READING: "reading the rows",
    WaitCause.FEW_ROWS: "{done} training rows here, but the task needs {total}: this device only predicts[{if_kept}; its earlier rows are still in the model]",
    WaitCause.OPEN_REVISION: (
        "gossip would let members work out the statistics of {devices} from an earlier total, so this device shares nothing "
        "until that is agreed there[; after 30 days of absence, the other owners can agree to go on without {offline} (offline)]"
        "[. Gossip was refused or cannot run on {others}; the author can return to secure aggregation]"
    ),
    WaitCause.FEW_PEERS: "{done} of {total} peers are here: this device contributes nothing until there are enough",
    WaitCause.REMOVAL: (
        "rows that were deleted or edited here are still in the model: fitting it afresh would lose the rows of "
        "{devices} (away)[, so it waits for up to {remaining} more][{if_suspended}, and so do any new rows here]; keep this device on"
    ),
    WaitCause.NEW_DEVICE: (
        "the model has to be fitted afresh for a device that has joined. That would lose the rows of "
        "{devices} (away)[, so it waits for up to {remaining} more]"
    ),
    WaitCause.EARLIER_MODEL: (
        "the shared model is still the one from before the task was revised, without newer classes or rows: the new one "
        "lacks the rows of {devices}[, so it waits for up to {remaining} more]"
    ),
    WaitCause.EARLIER_ROWS: (
        "rows that were deleted or edited here are still in the model from before the task was revised: it is the only "
        "joint model until another device joins[, so this device keeps it for up to {remaining} more]"
    ),
    WaitCause.ROLLING_LOG: (
        "rows that were deleted or edited here are still in the model: a log that drops its oldest rows has it fitted afresh "
        "once a day[, next in {remaining}]"
    ),
    WaitCause.RESTORED_RUN: (
        "this device was restored from a backup, so the model has to be trained afresh. That would lose the rows of "
        "{devices} (away)[, so it waits for up to {remaining} more]; keep this device on"
    ),
    WaitCause.STALLED: (
        "training cannot advance, because the devices refuse each other's weights as too large. That follows a large change of a "
        "column's range, so check the units on all devices, and then train afresh[. The new model lacks the rows of {devices} (away) for as long as the absence lasts]"
    ),
    WaitCause.ALONE: "no neighbour takes part yet",
    WaitCause.REPLACED: (
        "the same rows may count twice, because {others} has joined under the name of the offline device {detail}. "
        "If that one is gone for good, revoke it before you approve anything. "
        "If they only share a name, switch it on or give it a nickname"
    ),
    WaitCause.GONE: (
        "the device {devices} is offline, and the task still counts on it[; if {others} has its data now, those rows count twice]. "
        "If it is gone for good, revoke it"
    ),
    WaitCause.FOUNDER_GONE: "if {devices} was the network's founder and is gone for good, only a recovery can revoke it",
    WaitCause.NO_MAINTAINER: "its author was revoked, so new devices do not receive this task, and nobody can revise it",
    WaitCause.FEWER_DEVICES: (
        "[if {offline} will not return, ]the {n_devices} present devices can go on by themselves"
        "[{unless_kept} by gossip, in which they see each other's statistics; each owner is asked]"
        "[. That exposes the earlier statistics of {others}, so it begins only with agreement there, or after 30 days of absence]"
    ),
    WaitCause.NO_GOSSIP: "the present devices cannot go on by gossip instead, because {detail}",
    WaitCause.STAYING_OUT: (
        "gossip waits for agreement on {devices}. An owner who does not want to take part can approve it instead, "
        "which exposes that device's totals for good. No owner has to: the last secure model, with all its rows, stays in use"
    ),
    WaitCause.NOT_JOINED: "not taking part: {devices}[ (offline now: {offline})]",
    WaitCause.MANY_TASKS: (
        "32 other tasks run on {devices}, and no device can announce more; close or leave some there, so that this one is announced"
    ),
    WaitCause.UNKNOWN_LABELS: "{detail}",
    WaitCause.FILE_CHANGED: "the data file is being read again, so this status may be about to change",
    WaitCause.KEPT_ROWS: (
        "an empty, short or missing file withdraws nothing: the rows that it has contributed are still in the shared model, and in the models and "
        "copies on this device. If you want them gone, leave the task and erase it here"
    ),
    WaitCause.KEPT_MODEL: (
        "this device still stores models that can reveal the file's earlier rows[{if_kept}, and the others' model keeps them for good]. "
        "If you want them gone from here, erase the task, which then no longer predicts"
    ),
    WaitCause.TRAINING: "training with {n_devices} devices: [round {done} of at most {total}][{unless_total}step {done}]",
    WaitCause.TRAINED_ONCE: "the private model was trained once, without this device: this device only uses it",
    WaitCause.GROUPS_FORMING: "the groups of devices are getting ready to train",
    WaitCause.GROUPS_TRAINING: "its rows go in after the other groups of devices have finished training",
    WaitCause.FEW_NEW_ROWS: (
        "new rows wait, so that no update reveals single rows: {done} so far[; the next update needs {batch}]"
        "[{if_refresh_needed}. They enter only when the analyst refreshes the study]"
        + _EARLY_APPROVAL
    ),
    WaitCause.COHORT_FULL: "the task has reached its limit of {n_devices} contributing devices: this device only uses their model",
    WaitCause.OTHER_SUMS: "its rows go in as soon as the other groups of devices have also updated their sums",
    WaitCause.LEFT_OUT: "the task goes on without {devices}, which did not enter the planned session; the next attempt is in {remaining}",
    WaitCause.FINISHED: "{detail}",
    WaitCause.NO_SCRIPT: "no training script is running on this device; start yours to take part",
    WaitCause.FEW_EXAMPLES: "the task needs {n_rows} examples on a device, so this one only receives the model",
    WaitCause.DOWNLOADING: "downloading the model from {devices}",
    WaitCause.CATCHING_UP: "downloading earlier steps from {devices}",
    WaitCause.STEP_LOST: "no device supplies {detail}; if the run has outgrown its store, this device cannot catch up",
    WaitCause.WEIGHTS_LOST: "the initial weights are missing; if no other device has them, close the task and start again",
    WaitCause.INITIAL_WEIGHTS: "waiting for the initial weights from {devices}",
    WaitCause.LOCAL_TRAINING: "training {detail}",
    WaitCause.APP_RUNNING: "running the app",
    WaitCause.NOT_SAMPLED: "this device is not in the sample of {detail}",
    WaitCause.GRANT_INTERVAL: "waiting for the minimum interval that your grant sets",
    WaitCause.ROUND: (
        "[{detail} has {done} of the {total} devices it needs][{unless_total}{detail} is under way][ {cluster}][; waiting for {devices}]"
        "[; no script is running or allowed to send on {paused}][; offline, paused or yet to accept: {offline}]"
        "[; your terms exclude {excluded}][; the app sends other messages on {others}]"
    ),
    WaitCause.AGGREGATING: "aggregating {detail} among {n_devices} devices[; the app sends other messages on {others}]",
    WaitCause.PARTY_LEFT: "The task lacks the columns of {devices}, which left it.",
    WaitCause.PARTY_CONSENT: "The owner of {devices} has not accepted the task yet.",
    WaitCause.PARTY_PAUSED: "Sharing is paused on {devices}.",
    WaitCause.PARTY_OFFLINE: "Waiting for {devices} (offline).",
    WaitCause.ANALYST_REVOKED: "Its analyst, {devices}, was revoked, so it gets no further questions.",
    WaitCause.OWN_REVIEW: "A question is waiting for your review.",
    WaitCause.BROKER: (
        "This device cannot reach the broker {detail}. The question waits for {devices}, and runs once they can be reached."
    ),
    WaitCause.SITE_SLOW: "Waiting for {devices} (busy, asleep or unable to reach another member).",
    WaitCause.SITE_LOADING: "Waiting for {devices} (asleep, disconnected or still reading data).",
    WaitCause.SITE_OFFLINE: "Waiting for {devices} (offline). The question runs as soon as all are back.",
    WaitCause.SITE_PAUSED: "Waiting for {devices}, where sharing is paused.",
    WaitCause.SITE_REVIEW: "Waiting for the owner of {devices} to review the question.",
    WaitCause.SITE_UNREADABLE: (
        "The data file on {devices} is short or cannot be read, so no new rows come from there. The study goes on once it can be read."
    ),
    WaitCause.SITE_LEFT: "{devices} left the study, so its cohort must be formed again.",
    WaitCause.SITE_APPROVAL: (
        "The study needs at least {n_devices} devices with data, and the owner of {devices} has yet to approve a few new or changed rows."
    ),
    WaitCause.SITE_PERMIT: "Waiting for {devices} to check that the new rows expose nobody.",
    WaitCause.COHORT_CHECK: "The devices are checking that the cohort exposes none of them.",
    WaitCause.FEW_SITES: "The study needs at least {n_devices} devices with data.",
    WaitCause.ATTEMPT_FAILED: "The last attempt was interrupted: {detail}.",
    WaitCause.OWN_CHANGE: "A change to this device's rows is waiting for your approval.",
    WaitCause.ANALYST: "Waiting for the analyst to start or refresh the study.",
    WaitCause.MANY_SITES: "{done} devices have accepted, but the study takes only {total} of them.",
    WaitCause.ENROLLING: "Start once every site has accepted. Adding one later may need its owner's approval.",
    WaitCause.ENROLLING_PER_SITE: "Start once enough sites have accepted. A refresh adds later ones.",
    WaitCause.HELD_BACK: (
        "A change on {devices} is still waiting for its owner's approval or for more rows, so answers use the earlier rows."
    ),
    WaitCause.SITE_OMITTED: (
        "The study went on without {devices}, where a few rows needed the owner's approval. Refresh once they are approved."
    ),
    WaitCause.COHORT_CHANGED: "Devices have joined or left since the cohort was formed.",
}


class Instruction(NamedTuple):
    """The way to take an action in a terminal, and on the page if it has a control for it."""

    command: str
    control: str | None = None
    place: str | None = None
    """The place to take the action, if no device can be named."""


REMEDIES: Final[Mapping[RemedyKind, Instruction]] = {
    RemedyKind.REVIEW: Instruction(
        "chinwag task accept {reference}", "answer the request under Sharing"
    ),
    RemedyKind.ACCEPT: Instruction(
        "chinwag {noun} accept {reference}", "answer the request under Sharing"
    ),
    RemedyKind.ACCEPT_IN_CLUSTER: Instruction(
        "chinwag task accept {reference} --cluster {cluster}", "answer the request under Sharing"
    ),
    RemedyKind.APPROVE: Instruction(
        "chinwag approve {reference}", "answer the request under Sharing"
    ),
    RemedyKind.START_WITHOUT: Instruction(
        "chinwag {noun} start {reference}", "choose “Start without them” on Home"
    ),
    RemedyKind.START_DAEMON: Instruction("chinwag start", "switch the device on"),
    RemedyKind.RESUME: Instruction("chinwag resume", "choose “Resume sharing” under Sharing"),
    RemedyKind.CLOSE: Instruction(
        "chinwag task close {reference}", "choose “Close for everyone” under Sharing"
    ),
    RemedyKind.ERASE: Instruction(
        "chinwag leave {reference} --erase", "choose “Stop and delete it here” under Sharing"
    ),
    RemedyKind.INVITE: Instruction("chinwag invite", "choose “Add a device” under Devices"),
    RemedyKind.REVOKE: Instruction("chinwag revoke {values}", "remove the device under Devices"),
    RemedyKind.REVOKE_ON_FOUNDER: Instruction(
        "chinwag revoke {values}", "remove the device under Devices", "on the network's founder"
    ),
    RemedyKind.RECOVER: Instruction(
        "chinwag recover --revoke {values}",
        "choose “Recover the network” under Devices, and then remove the device",
        "on one device, which becomes the founder",
    ),
    RemedyKind.TAKE_OVER: Instruction(
        "chinwag task take-over {reference}", "choose “Take over” under Sharing"
    ),
    RemedyKind.REVISE_TO_OPEN: Instruction(
        "chinwag task revise {reference} --privacy open",
        "choose “Go on with fewer devices” on Home",
    ),
    RemedyKind.REVISE_TO_SECURE: Instruction(
        "chinwag task revise {reference} --privacy sums",
        "choose “Return to secure aggregation” on Home",
    ),
    RemedyKind.TRAIN_AGAIN: Instruction(
        "chinwag task revise {reference}", "choose “Revise” under Sharing"
    ),
    RemedyKind.RENEW: Instruction("chinwag task revise {reference} --updates batched"),
    RemedyKind.TRAIN_AFRESH: Instruction(
        "chinwag task start {reference}", "choose “Train afresh” on Home"
    ),
    RemedyKind.LOWER_MINIMUM: Instruction(
        "chinwag task revise {reference} --min-peers {values}", "choose “Revise” under Sharing"
    ),
    RemedyKind.PROPOSE_CLASSES: Instruction(
        "chinwag task accept {reference} {values}", "choose “Add the classes” on Home"
    ),
    RemedyKind.REVISE_CLASSES: Instruction(
        "chinwag task revise {reference} {values}", "choose “Revise” under Sharing"
    ),
    RemedyKind.MAP_LABELS: Instruction(
        "chinwag data map {reference} {values}", "choose “Correct the spelling” on Home"
    ),
    RemedyKind.RESET_GRANT: Instruction(
        "chinwag grant {reference} --no-terms", "check the limits under Sharing"
    ),
    RemedyKind.RAISE_BUDGET: Instruction("{advice}", "change the privacy budget under Studies"),
    RemedyKind.UPDATE: Instruction("update Chinwag", "update Chinwag"),
    RemedyKind.CHECK_GRANTS: Instruction("chinwag grants", "check the limits under Sharing"),
    RemedyKind.CHECK_PEERS: Instruction("chinwag peers", "see who is online under Devices"),
    RemedyKind.CHECK_STATUS: Instruction("chinwag status", "see the task on Home"),
    RemedyKind.DIAGNOSE: Instruction("chinwag doctor"),
    RemedyKind.FORWARD: Instruction(
        "set forward = true in config.toml and run chinwag reload, or leave the metered network"
    ),
    RemedyKind.CONNECT: Instruction(
        "put the device on a network with another member, or connect both to a broker with chinwag relay"
    ),
    RemedyKind.EXPORT: Instruction("chinwag model export {reference} -o model.safetensors"),
    RemedyKind.ACCEPT_STUDY: Instruction(
        "chinwag study accept {reference} --data FILE", "answer the request under Studies"
    ),
    RemedyKind.REVIEW_QUESTIONS: Instruction(
        "chinwag study review {reference}", "answer the request under Studies"
    ),
    RemedyKind.START_STUDY: Instruction(
        "chinwag study start {reference}", "choose “Start the study” under Studies"
    ),
    RemedyKind.REFRESH: Instruction(
        "chinwag study refresh {reference}", "choose “Include new rows and devices” under Studies"
    ),
    RemedyKind.APPROVE_AND_REFRESH: Instruction(
        "chinwag approve {reference}; then here: chinwag study refresh {reference}",
        "answer the request under Sharing",
    ),
    RemedyKind.NEW_STUDY: Instruction("{advice}", "fill in “New study” under Studies"),
    RemedyKind.CHECK_STUDY: Instruction(
        "chinwag study status {reference}", "open the study under Studies"
    ),
    RemedyKind.CHECK_RELAY: Instruction("chinwag relay"),
}


class Subject(NamedTuple):
    """The task or study that waits, and the name of the device whose owner reads about it."""

    name: str
    id: bytes
    device: str | None = None
    noun: str = "task"
    reference: str | None = None
    """The argument that identifies it in a command, if its name does not."""


def describe_wait(
    wait: Wait | None, subject: Subject, now: float | None = None, *, as_sentence: bool = False
) -> WaitExplanation:
    """Return the fields `wait`, `why` and `next` of a status, as `explain_wait` words them."""
    if wait is None:
        return {"wait": None, "why": None, "next": None}
    explained = explain_wait(wait, subject, now, as_sentence=as_sentence)
    return {"wait": explained.wait, "why": explained.why, "next": explained.next}


def explain_wait(
    wait: Wait, subject: Subject, now: float | None = None, *, as_sentence: bool = False
) -> OtherWait:
    """Return a wait with its cause and its next step as text. With `now`, the cause says how long
    the wait can last.
    """
    progress = None
    if wait.progress is not None:
        progress = WaitProgress(wait.progress.done, wait.progress.total)
    action = None
    next_step = None
    if wait.action is not None:
        action = _describe_remedy(wait.action, subject)
        next_step = action.command
        if action.place is not None:
            next_step = f"{action.place}: {next_step}"
    why = _format_cause(wait, subject, now)
    if as_sentence:
        why = _complete_sentence(why)
    if wait.detail is not None:
        wait = wait._replace(detail=get_plain_text(wait.detail))
    status = WaitStatus(
        cause=wait.cause.value,
        devices=list(wait.devices),
        deadline=wait.deadline,
        progress=progress,
        action=action,
        text=_complete_sentence(_format_cause(wait, subject, now)),
        until=describe_ending(wait.cause),
        precedes_approval=wait.precedes_approval or UNSET,
    )
    if wait.can_skip is not None:
        why += _PARTIAL_ADVICE[wait.can_skip]
    return OtherWait(status, why, next_step)


def describe_block(wait: Wait | None, subject: Subject, now: float) -> BlockedCause | None:
    """Return the field `blocked` of a status, which is None unless the wait holds up an
    aggregate.
    """
    if wait is None or wait.cause not in BLOCKED_CAUSES:
        return None
    return BlockedCause(
        cause=BLOCKED_CAUSES[wait.cause],
        devices=list(wait.devices),
        tasks=list(wait.tasks),
        why=_format_cause(wait, subject, now),
        next=explain_wait(wait, subject, now).next,
    )


def describe_task_wait(
    wait: Wait | None, subject: Subject, now: float, *, is_contributing: bool
) -> TaskWaitExplanation:
    """Return the fields `wait`, `why`, `next` and `blocked` of a task's status."""
    fields = describe_wait(wait, subject, now)
    blocked = describe_block(wait, subject, now)
    why = fields["why"]
    if blocked is not None and not is_contributing:
        why = f"this device no longer contributes, but its rows are still in the model: {why}"
    return {"wait": fields["wait"], "why": why, "next": fields["next"], "blocked": blocked}


def _complete_sentence(text: str) -> str:
    if text.endswith("."):
        return text
    return f"{text[:1].upper()}{text[1:]}."


def _describe_remedy(remedy: Remedy, subject: Subject) -> WaitAction:
    if remedy.kind is RemedyKind.REPAIR:
        assert remedy.argument is not None
        return describe_step(remedy.argument)
    instruction = REMEDIES[remedy.kind]
    command = instruction.command.format(
        noun=subject.noun,
        reference=subject.reference or format_reference(subject.name, subject.id),
        cluster=shlex.quote(remedy.argument or "NAME"),
        advice=remedy.argument,
        values=shlex.join(remedy.values),
    )
    place = instruction.place
    if remedy.devices is None:
        place = "on another device"
    elif remedy.devices:
        place = f"on {_name_devices(remedy.devices, subject)}"
    devices = list(remedy.devices or ())
    return WaitAction(
        kind=remedy.kind.value,
        devices=devices,
        place=place,
        command=command,
        control=instruction.control,
        operands=list(remedy.values) or UNSET,
    )


def _format_cause(wait: Wait, subject: Subject, now: float | None) -> str:
    values = _format_fields(wait, subject, now)
    if "batch" in values:
        values["batch"] += _fill_template(_BATCH_CLAUSES, values)
    return _fill_template(CAUSES[wait.cause] + _FURTHER_CLAUSES, values)


def _fill_template(template: str, values: Mapping[str, str]) -> str:
    text = ""
    clauses = re.split(r"[\[\]]", template)
    for index, clause in enumerate(clauses):
        is_optional = index % 2 == 1
        if not is_optional:
            text += clause.format_map({"devices": "other devices", **values})
        elif all(name in values for name in re.findall(r"{(\w+)}", clause)):
            text += clause.format_map(values)
    return text


def _format_fields(wait: Wait, subject: Subject, now: float | None) -> dict[str, str]:
    """Return the text of each placeholder whose field is set. The conditions `if_…` and `unless_…`
    have no text.
    """
    values = {"steps": _format_steps(wait, subject)}
    groups = {
        "devices": wait.devices,
        "offline": wait.offline,
        "paused": wait.paused,
        "others": wait.others,
        "excluded": wait.excluded,
        "lacking": wait.lacking,
        "unreadable": wait.unreadable,
    }
    for name, devices in groups.items():
        if devices:
            values[name] = _name_devices(devices, subject)
    counts = {"n_rows": wait.n_rows, "n_devices": wait.n_devices}
    if wait.progress is not None:
        counts.update(wait.progress._asdict())
    for name, count in counts.items():
        if count is not None:
            values[name] = f"{count:,}"

    if wait.tasks:
        values["tasks"] = join_names(wait.tasks)
    if wait.detail is not None:
        values["detail"] = wait.detail
        values["if_detail"] = ""
    if wait.needs_refresh:
        values["if_refresh_needed"] = ""
    if wait.deadline is not None and now is not None:
        minutes = max(math.ceil((wait.deadline - now) / 60), 1)
        values["remaining"] = format_duration(60 * minutes)
    if wait.n_rows is not None and wait.n_devices == 1:
        values["batch"] = f"{wait.n_rows} new rows here"
    elif wait.n_rows is not None and wait.n_devices is not None:
        values["batch"] = f"{wait.n_rows} new rows on each of {wait.n_devices} devices"
    elif wait.n_rows is not None:
        values["batch"] = f"{wait.n_rows} new rows on every device"
    if wait.cluster:
        values["cluster"] = f"in cluster {wait.cluster}"
    elif wait.cluster is not None:
        values["cluster"] = "outside the declared clusters"
    if "total" not in values:
        values["unless_total"] = ""
    values["if_kept" if wait.is_kept else "unless_kept"] = ""
    if wait.is_suspended:
        values["if_suspended"] = ""
    if wait.is_final:
        values["if_final"] = ""
    if wait.precedes_approval:
        values["if_approval_follows"] = ""
    return values


def _format_steps(wait: Wait, subject: Subject) -> str:
    """Say what each awaited device must do before a task can begin."""
    steps = {
        "accept and be online": wait.others,
        "come back online": wait.offline,
        "resume": wait.paused,
    }
    return " and ".join(
        f"for {_name_devices(devices, subject)} to {step}"
        for step, devices in steps.items()
        if devices
    )


def _name_devices(devices: Sequence[str], subject: Subject) -> str:
    names = list(devices)
    if subject.device in names:
        names.remove(subject.device)
        names.append("this device")
    return join_names(names)

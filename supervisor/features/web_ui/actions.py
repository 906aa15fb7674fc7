"""Translate the forms behind the web interface's buttons into commands.

A form names the affected hosts in both its confirmation prompt and its result. Each form has an ID,
so submitting it twice runs the command only once.

A confirmation can stay open while the ring changes. If a command's effect depends on the state that
the prompt has described, the form names that state, and the supervisor refuses any other.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from msgspec import Struct, field

from steadlib.errors import UsageError
from steadlib.messages import from_plain
from supervisor.base.control.messages import Request
from supervisor.features.incidents.messages import AddSilence, RemoveSilence
from supervisor.features.restore.messages import StartRestore
from supervisor.fleet.project_messages import RollBackProject
from supervisor.model.messages.config import RevertConfig
from supervisor.model.messages.deploy import (
    AbortRollout,
    FreezeRollouts,
    PauseRollout,
    ResumeRollout,
    RetryRollout,
    RollBack,
    SkipHost,
    StartRollout,
    UnfreezeRollouts,
)
from supervisor.model.messages.service import RestartService, RunOnce, StartService, StopService


class PageAction(Struct, frozen=True):
    """The command that a button runs.

    `fields` lists the form fields that are copied into the request. `success_message` is the
    template for the success message. `fixed_fields` holds values that the form cannot change.
    """

    request_type: type[Request[Any]]
    fields: tuple[str, ...]
    success_message: str
    fixed_fields: Mapping[str, object] = field(default_factory=dict)


SERVICE_FIELDS: Final = ("name",)
GROUP_FIELDS: Final = ("group",)
ROLLOUT_FIELDS: Final = ("group", "expected_rollout")
ACTIONS: Final[Mapping[str, PageAction]] = {
    "start": PageAction(StartService, SERVICE_FIELDS, "{name} is starting"),
    "stop": PageAction(StopService, SERVICE_FIELDS, "{name} is stopping"),
    "restart": PageAction(RestartService, SERVICE_FIELDS, "{name} is restarting"),
    "run": PageAction(RunOnce, ("ident", "id"), "a run of {ident} was started"),
    "update": PageAction(
        StartRollout, (*ROLLOUT_FIELDS, "release"), "the rollout of {group} has started"
    ),
    "pause": PageAction(PauseRollout, ROLLOUT_FIELDS, "the rollout of {group} is paused"),
    "resume": PageAction(ResumeRollout, ROLLOUT_FIELDS, "the rollout of {group} has resumed"),
    "abort": PageAction(
        AbortRollout,
        ROLLOUT_FIELDS,
        "the rollout of {group} is cancelled, and updated hosts are rolling back",
    ),
    "retry": PageAction(RetryRollout, ROLLOUT_FIELDS, "the rollout of {group} is being retried"),
    "rollback": PageAction(RollBack, ROLLOUT_FIELDS, "{group} is rolling back"),
    # A project's rollout may have updated all hosts at once, which is not safe to repeat.
    "project rollback": PageAction(
        RollBack,
        ROLLOUT_FIELDS,
        "{group} is rolling back",
        {"policy": {"max_unavailable": "1", "traffic_check": "off"}},
    ),
    "roll back project": PageAction(
        RollBackProject, ("owner", "expected_revision"), "{owner} is rolling back"
    ),
    "skip": PageAction(
        SkipHost, (*ROLLOUT_FIELDS, "host"), "the rollout of {group} continues without {host}"
    ),
    "freeze": PageAction(FreezeRollouts, GROUP_FIELDS, "{group} is frozen"),
    "unfreeze": PageAction(
        UnfreezeRollouts, (*GROUP_FIELDS, "expected_freeze"), "{group} is no longer frozen"
    ),
    "silence": PageAction(
        AddSilence, ("matchers", "for_s"), "notifications for the incident are silenced"
    ),
    "unsilence": PageAction(RemoveSilence, ("silence",), "the silence was removed"),
    "revert": PageAction(
        RevertConfig,
        (*GROUP_FIELDS, "version", "expect"),
        "the configuration of {group} is reverted to version {version}",
    ),
    "restore": PageAction(
        StartRestore,
        ("at", "digest", "groups", "without", "now", "despite", "undo"),
        "the restore has started",
    ),
}
# `for_s` is a duration in seconds, and `expect` is the current version of a configuration. The
# flags, `at`, `digest` and `without` are the options of a rollout restore (see `StartRestore`).
NUMBER_FIELDS: Final = frozenset({"version", "expect", "expected_revision", "for_s"})
FLAG_FIELDS: Final = frozenset({"now", "despite", "undo"})
OPTIONAL_FIELDS: Final = frozenset({"groups", "without", *FLAG_FIELDS})


def parse_action_form(form: Mapping[str, str]) -> tuple[Request[Any], str]:
    """Return a form's request and success message, or raise UsageError if it is invalid."""
    action = ACTIONS.get(form.get("action", ""))
    if action is None:
        raise UsageError("form", "has an unknown action", next="reload the page")
    # The command does not wait, because the next page shows its progress.
    fields: dict[str, object] = {"wait_s": 0, **action.fixed_fields}
    for name in action.fields:
        value = form.get(name, "")
        if name == "expected_rollout" and name in form:  # It is empty before the first rollout.
            fields[name] = value
            continue
        if not value and name not in OPTIONAL_FIELDS:
            raise UsageError("form", f"is missing the field {name}", next="reload the page")
        if name in NUMBER_FIELDS:
            if not (value.isascii() and value.isdecimal()):
                raise UsageError("form", f"{name} must be a number", next="reload the page")
            fields[name] = int(value)
        elif not value:
            continue
        elif name in FLAG_FIELDS:
            fields[name] = True
        elif name == "matchers":
            fields[name] = value.split(",")
        else:
            fields[name] = value
    return from_plain(
        fields, action.request_type, thing="request"
    ), action.success_message.format_map(fields)

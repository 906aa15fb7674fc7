"""The `stead rollout` commands."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

import click
from msgspec.structs import replace

from steadlib.cli import declare
from steadlib.cli.console import say, show_fields, show_json, show_outcome, show_rows
from steadlib.cli.options import json_option, root_option
from steadlib.cli.sections import seconds_option
from steadlib.errors import UsageError
from steadlib.messages import to_plain
from supervisor.base import clock
from supervisor.base.duration import parse_time
from supervisor.cli.configuration.config import read_body
from supervisor.cli.rollouts.rollout_watch import SERVING_LABELS, follow
from supervisor.cli.setting_options import build_request_fields, policy_options
from supervisor.client.sending import send
from supervisor.model.messages.deploy import (
    AbortRollout,
    FreezeRollouts,
    FreezeStatus,
    GetRollout,
    GetRolloutHistory,
    ListRollouts,
    PauseRollout,
    ResumeRollout,
    RetryRollout,
    RollBack,
    RolloutCommand,
    RolloutStatus,
    RolloutSummary,
    SkipHost,
    StartRollout,
    UnfreezeRollouts,
)

# The columns and labels use the JSON keys. "turn" is a member's position in the rollout, "has" is
# what it runs, and "heard" says whether its host is reachable. "because" explains a state, while
# "why" is the message that the operator gave.
MEMBER_COLUMNS = ("turn", "host", "step", "has", "serves", "heard", "because")
GROUP_COLUMNS = ("group", "members", "serving", "result", "to", "blocked_by", "because")
HISTORY_COLUMNS = ("at", "result", "to", "from", "by", "why", "members", "because")
# Display names for results. JSON output keeps the values that earlier releases used.
RESULT_LABELS = {"never changed": "no rollout yet", "turning back": "rolling back"}
FIELD_LABELS = {"here": "this host", "said": "last command"}
HIDDEN_FIELDS = (
    "rows",
    "failure",
    "can_skip",
    "from_release",
    "desired_release",
    "is_manual_rollback",
)
message_option = click.option(
    "-m",
    "--message",
    "why",
    default="",
    metavar="TEXT",
    help="Reason to record in the rollout history.",
)
wait_option = seconds_option(
    "--wait", "wait_s", "Wait up to SECONDS for the rollout to finish [default: 0]."
)


def send_rollout_command(
    root: str | None, request: RolloutCommand[RolloutStatus], *, as_json: bool
) -> None:
    """Send a rollout command and print the resulting state of the rollout."""
    try:
        rollout_status = send(root, request)
    except KeyboardInterrupt:
        if request.wait_s:
            say(f"the rollout continues; to cancel it: stead rollout abort {request.group}")
        raise
    show_rollout(rollout_status, as_json=as_json)
    if rollout_status.is_unfinished and not as_json:
        say(
            "the rollout is still running; to follow it: stead rollout status "
            f"{rollout_status.group} --watch"
        )


@declare.command(
    "rollout status",
    "Show the progress of a group's rollout, and what blocks it",
    scope="ring",
    synonyms="list ls show ps info get describe state",
)
@click.argument("group", required=False)
@root_option
@click.option(
    "--watch",
    is_flag=True,
    help="Follow the rollout until it finishes, as a live view on a terminal.",
)
@json_option
def status(group: str | None, root: str | None, watch: bool, as_json: bool) -> None:
    """Show the progress of a group's rollout, including which host blocks it and why.

    Without GROUP, show a one-line summary of each group.

    \b
    Examples:
      stead rollout status web.default
      stead rollout status web.default --watch
    """
    if watch:
        if group is None or as_json:
            raise UsageError(
                "rollout status --watch",
                "requires a GROUP and does not support --json",
                next="stead rollout status lists the groups",
            )
        follow(lambda: with_result_label(send(root, GetRollout(group=group))))
        return
    if group is not None:
        show_rollout(send(root, GetRollout(group=group)), as_json=as_json)
        return
    reply = send(root, ListRollouts())
    if reply.frozen and not as_json:
        say(reply.frozen)
    groups = reply.groups if as_json else [with_result_label(row) for row in reply.groups]
    show_rows(
        groups,
        GROUP_COLUMNS,
        as_json=as_json,
        empty_message="no services are running in this ring; next: stead svc load ORIGIN/NAME",
    )


def with_result_label[Status: (RolloutStatus, RolloutSummary)](rollout: Status) -> Status:
    return replace(rollout, result=RESULT_LABELS.get(rollout.result, rollout.result))


def show_rollout(rollout: RolloutStatus, *, as_json: bool) -> None:
    """Show a rollout and its members."""
    if as_json:
        show_json(rollout)
        return
    fields = {
        key: value
        for key, value in to_plain(with_result_label(rollout)).items()
        if key not in HIDDEN_FIELDS
    }
    quarantine_lines = []
    for quarantined in rollout.quarantine:
        since = f" since {quarantined.at}" if quarantined.at else ""
        quarantine_lines.append(f"{quarantined.release}{since}: {quarantined.reason}")
    fields["quarantine"] = quarantine_lines
    if rollout.traffic:
        fields["traffic"] = rollout.traffic.describe()
    show_fields(
        {FIELD_LABELS.get(key, key): value for key, value in fields.items() if value}, as_json=False
    )
    if rows := [
        {**to_plain(row), "serves": SERVING_LABELS[row.is_serving]} for row in rollout.rows
    ]:
        show_rows(rows, MEMBER_COLUMNS, as_json=False, empty_message="")


@declare.command(
    "rollout history", "Show the recent rollouts of a group", scope="ring", synonyms="log logs past"
)
@click.argument("group")
@root_option
@json_option
def history(group: str, root: str | None, as_json: bool) -> None:
    """Show a group's recent rollouts with their target, author, time and per-host results."""
    reply = send(root, GetRolloutHistory(group=group))
    if as_json:
        show_json(reply)
    else:
        show_rows(reply.rows, HISTORY_COLUMNS, as_json=False, empty_message="")


release_option = click.option(
    "--release",
    "--to",
    metavar="IDENT",
    help=(
        "Release to roll out, or the number of a configuration version. "
        "An incomplete ident is looked up in the channel."
    ),
)
config_option = click.option(
    "--config",
    type=click.IntRange(min=0),
    metavar="VERSION",
    help="Configuration version to roll out, alone or together with a release.",
)


def parse_target(release: str | None, config: int | None) -> tuple[str, int | None]:
    """Return the release and the configuration version. --release also accepts such a version."""
    if release is not None and release.isascii() and release.isdecimal() and config is None:
        return "", int(release)
    return release or "", config


@declare.command(
    "rollout start",
    "Roll out a release or configuration to a group, in batches",
    scope="ring",
    affects_others=True,
    synonyms="run create new begin",
)
@click.argument("group")
@root_option
@release_option
@config_option
@click.option(
    "--apply",
    "file",
    metavar="FILE|-",
    help="TOML file to merge into the current configuration as part of the rollout.",
)
@click.option(
    "--channel",
    metavar="CHANNEL",
    help="Channel in which to look up the release [default: the service's channel].",
)
@click.option("--now", is_flag=True, help="Ignore update windows and freezes.")
@click.option(
    "--despite-quarantine",
    "despite",
    is_flag=True,
    help="Roll out the release even if it is quarantined after a failure in this group.",
)
@policy_options
@message_option
@wait_option
@json_option
def start(
    group: str,
    root: str | None,
    release: str | None,
    config: int | None,
    file: str | None,
    as_json: bool,
    **options: Any,
) -> None:
    """Roll out a release, a configuration, or both to a group in health-checked batches.

    By default, the newest release in the channel is rolled out.

    With --wait, the command exits with 11 if the rollout is rolled back, which returns the group to
    its previous state. If the group has never been healthy, a failed change is left in place, and
    the exit code is also 11.

    \b
    Examples:
      stead rollout start web.default --wait 600
      stead rollout start web.default --release me/web/1.2.0 --max-unavailable 25% --canary 1
      stead rollout start web.default --release me/web/2.0.0 --apply new.toml
    """
    release, config = parse_target(release, config)
    if file is not None and config is not None:
        raise UsageError(
            "rollout start",
            "accepts --apply with a new configuration, or --config with an earlier version, not "
            "both",
        )
    body = read_body(file) if file is not None else None
    send_rollout_command(
        root,
        StartRollout(
            group=group, body=body, release=release, config=config, **build_request_fields(options)
        ),
        as_json=as_json,
    )


def rollout_options[F: Callable[..., Any]](function: F) -> F:
    """Add the parameters of a command that controls the rollout of one group."""
    return json_option(message_option(root_option(click.argument("group")(function))))


@declare.command(
    "rollout pause",
    "Pause a rollout after the current batch",
    scope="ring",
    affects_others=True,
    synonyms="suspend stop",
)
@rollout_options
def pause(group: str, root: str | None, why: str, as_json: bool) -> None:
    """Pause a rollout. Members that are already being updated finish their update."""
    send_rollout_command(root, PauseRollout(group=group, why=why), as_json=as_json)


@declare.command(
    "rollout resume",
    "Resume a paused rollout",
    scope="ring",
    affects_others=True,
    synonyms="continue proceed unpause",
)
@rollout_options
def resume(group: str, root: str | None, why: str, as_json: bool) -> None:
    """Resume a paused rollout."""
    send_rollout_command(root, ResumeRollout(group=group, why=why), as_json=as_json)


@declare.command(
    "rollout abort",
    "Cancel a rollout, and roll back the updated hosts",
    scope="ring",
    affects_others=True,
    synonyms="cancel kill",
)
@wait_option
@rollout_options
def abort(group: str, root: str | None, why: str, as_json: bool, wait_s: float | None) -> None:
    """Cancel a rollout, and roll back the members that it has updated."""
    send_rollout_command(
        root,
        AbortRollout(group=group, why=why, awaits_trial=True, wait_s=wait_s or 0),
        as_json=as_json,
    )


@declare.command(
    "rollout rollback",
    "Roll back the last rollout, even if it has completed",
    scope="ring",
    affects_others=True,
    synonyms="undo revert back",
)
@wait_option
@rollout_options
@click.option(
    "--max-unavailable",
    metavar="N|N%",
    help=(
        "Members that may be unavailable at once when a completed rollout is rolled back [default: "
        "that rollout's value]."
    ),
)
def rollback(group: str, root: str | None, why: str, as_json: bool, **more: Any) -> None:
    """Roll back the most recent rollout, even if it has completed."""
    send_rollout_command(
        root,
        RollBack(group=group, why=why, awaits_trial=True, **build_request_fields(more)),
        as_json=as_json,
    )


@declare.command(
    "rollout retry",
    "Retry a rollout that failed or was rolled back",
    scope="ring",
    affects_others=True,
    synonyms="again rerun",
)
@wait_option
@rollout_options
def retry(group: str, root: str | None, why: str, as_json: bool, wait_s: float | None) -> None:
    """Retry a rollout that halted, failed or was rolled back.

    This also removes the release from quarantine.
    """
    send_rollout_command(
        root, RetryRollout(group=group, why=why, wait_s=wait_s or 0), as_json=as_json
    )


@declare.command(
    "rollout skip",
    "Continue a rollout without a host",
    scope="ring",
    affects_others=True,
    synonyms="ignore",
)
@click.argument("group")
@click.argument("host")
@root_option
@message_option
@json_option
def skip(group: str, host: str, root: str | None, why: str, as_json: bool) -> None:
    """Continue a rollout without a host.

    When the host becomes reachable again, it is updated before it receives any requests.
    """
    send_rollout_command(root, SkipHost(group=group, why=why, host=host), as_json=as_json)


@declare.command(
    "rollout freeze",
    "Block rollouts in one group or in all groups",
    scope="ring",
    affects_others=True,
    synonyms="lock",
)
@click.argument("group", required=False)
@root_option
@click.option(
    "--until",
    metavar="SPAN|TIME",
    help=(
        "End the freeze after a duration such as 2h, or at a UTC time such as 2026-01-31T03:00 "
        "[default: never]."
    ),
)
@message_option
@json_option
def freeze(group: str | None, root: str | None, until: str | None, why: str, as_json: bool) -> None:
    """Prevent further rollout steps in GROUP, or in all groups if GROUP is omitted.

    A freeze does not apply to rollbacks or to rollouts started with --now.

    \b
    Examples:
      stead rollout freeze web.default --until 2h -m "release party"
      stead rollout freeze
    """
    deadline = parse_deadline(until) if until else 0
    reply = send(root, FreezeRollouts(group=group, operator_reason=why, until=deadline))
    show_freeze(reply, as_json=as_json)


@declare.command(
    "rollout unfreeze",
    "Lift a rollout freeze",
    scope="ring",
    affects_others=True,
    synonyms="thaw unlock",
)
@click.argument("group", required=False)
@root_option
@message_option
@json_option
def unfreeze(group: str | None, root: str | None, why: str, as_json: bool) -> None:
    """Lift the rollout freeze on GROUP, or the ring-wide freeze if GROUP is omitted.

    Example:  stead rollout unfreeze web.default
    """
    reply = send(root, UnfreezeRollouts(group=group, operator_reason=why))
    if reply.frozen and not as_json:
        say(f"lifted the freeze of {group or 'the ring'}, but another freeze still applies")
    show_freeze(reply, as_json=as_json)


def show_freeze(reply: FreezeStatus, *, as_json: bool) -> None:
    show_outcome(
        reply,
        reply.frozen or f"rollouts of {reply.group or 'the ring'} are no longer frozen",
        as_json=as_json,
    )


def parse_deadline(text: str) -> float:
    """Convert a time, or a duration from now, to a Unix time."""
    now = datetime.fromtimestamp(clock.wall(), UTC)
    return parse_time(text, now, option="--until", forward=True).timestamp()

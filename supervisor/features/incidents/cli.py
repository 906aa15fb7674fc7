"""The `stead incident` commands, which manage incidents, silences and notification rules.

An incident is an ongoing problem, such as an unhealthy service. A silence temporarily suppresses
the notifications for matching incidents.
"""

from __future__ import annotations

from typing import Any

import click

from steadlib.cli import declare
from steadlib.cli.console import (
    format_value,
    show_fields,
    show_json,
    show_lines,
    show_outcome,
    show_rows,
)
from steadlib.cli.declare import Seconds
from steadlib.cli.duration import format_duration
from steadlib.cli.options import json_option, root_option
from steadlib.cli.sections import RequestSeconds
from steadlib.listing import summarize_names
from steadlib.messages import to_plain
from supervisor.client.sending import send
from supervisor.features.incidents.messages import (
    AddSilence,
    GetIncidentRules,
    IncidentRow,
    ListIncidents,
    RemoveSilence,
    SetIncidentRules,
    SilenceRow,
)

COLUMNS = ("since", "event", "group", "hosts", "because", "next")


@declare.command(
    "incident list",
    "List open incidents and active silences",
    scope="ring",
    top_level_synonyms="incidents alerts alert",
)
@root_option
@json_option
def list_(root: str | None, as_json: bool) -> None:
    """List the ring's open incidents, followed by the active silences.

    Each incident is shown with its start time, its cause and a suggested command.

    Example:  stead incident list
    """
    reply = send(root, ListIncidents())
    if as_json:
        show_json({"incidents": reply.incidents, "silences": reply.silences})
        return
    rows = [
        {
            **to_plain(row),
            "hosts": summarize_names([reply.short_names.get(name, name) for name in row.hosts]),
            "because": describe_incident(row),
            "event": f"{row.event}, silenced" if row.silence else row.event,
        }
        for row in reply.incidents
    ]
    show_rows(rows, COLUMNS, as_json=False, empty_message="no incidents")
    show_lines(format_value(describe_silence(silence_row)) for silence_row in reply.silences)


def describe_incident(row: IncidentRow) -> str:
    if not row.changed:
        return row.because
    return f"{row.because}; last change, at {row.changed_at}: {row.changed}"


def describe_silence(silence: SilenceRow) -> str:
    reason_suffix = f": {silence.reason}" if silence.reason else ""
    return (
        f"silence {silence.id} for {' and '.join(silence.matchers)} until {silence.until}, by "
        f"{silence.by}{reason_suffix}"
    )


@declare.command(
    "incident silence",
    "Temporarily suppress notifications for a group, host or event",
    scope="ring",
    top_level_synonyms="silence mute",
)
@click.argument("matchers", nargs=-1, required=True, metavar="MATCHER...")
@root_option
@click.option(
    "--for",
    "for_s",
    type=Seconds(min=1, max=90 * 86_400),
    default=7200,
    metavar="SPAN",
    help="Duration of the silence, such as 30m or 3d [default: 2h].",
)
@click.option(
    "-m", "--message", metavar="TEXT", help="Reason for the silence, shown to other operators."
)
@json_option
def silence(
    matchers: tuple[str, ...], root: str | None, for_s: float, message: str | None, as_json: bool
) -> None:
    """Temporarily suppress notifications for incidents that match every MATCHER.

    A matcher has the form FIELD=PATTERN or FIELD!=PATTERN, where FIELD is group, host or event.
    PATTERN may contain the wildcards * and ?. A pattern on its own matches the group. When the
    silence expires, notifications are sent for any incidents that are still open.

    \b
    Examples:
      stead incident silence web.default --for 30m -m "moving the database"
      stead incident silence 'host=batch-*' 'event=disk full' --for 1d
    """
    new_silence = send(
        root, AddSilence(matchers=[*matchers], duration_s=for_s, reason=message or "")
    )
    show_outcome(
        new_silence,
        f"{describe_silence(new_silence)}\n"
        f"to remove the silence: stead incident unsilence {new_silence.id}",
        as_json=as_json,
    )


@declare.command("incident unsilence", "Remove a silence", scope="ring")
@click.argument("name", metavar="ID")
@root_option
@json_option
def unsilence(name: str, root: str | None, as_json: bool) -> None:
    """Remove a silence. Use `stead incident list` to find its ID.

    Example:  stead incident unsilence 5f3a09c1
    """
    show_outcome(
        send(root, RemoveSilence(silence=name)), f"removed silence {name}", as_json=as_json
    )


@declare.command(
    "incident rules", "Show or change how notifications are grouped and repeated", scope="ring"
)
@root_option
@click.option(
    "--group-by",
    type=click.Choice(["event", "group", "host"]),
    help=(
        "Send one notification per event, per event and group, or per event, group and host "
        "[default: group]."
    ),
)
@click.option(
    "--group-wait",
    "group_wait_s",
    type=RequestSeconds(min=0),
    metavar="SPAN",
    help="How long to wait for more affected hosts before the first notification [default: 10s].",
)
@click.option(
    "--group-interval",
    "group_interval_s",
    type=RequestSeconds(min=0),
    metavar="SPAN",
    help="Minimum time between notifications about newly affected hosts [default: 5m].",
)
@click.option(
    "--repeat-interval",
    "repeat_interval_s",
    type=RequestSeconds(min=0),
    metavar="SPAN",
    help="How often to repeat notifications for open incidents; 0 disables repeats [default: 4h].",
)
@click.option(
    "--inhibit/--no-inhibit",
    default=None,
    help="Suppress incidents that are caused by another incident [default: inhibit].",
)
@click.option(
    "--pages",
    metavar="URL",
    help="Gateway URL for links in notifications [default: the sending host's gateway].",
)
@json_option
def rules(root: str | None, as_json: bool, **given: Any) -> None:
    """Show or change how notifications are grouped and repeated, on all hosts.

    \b
    Examples:
      stead incident rules
      stead incident rules --repeat-interval 1h --pages https://ops.example.org:9631
    """
    has_changes = any(value is not None for value in given.values())
    reply = send(root, SetIncidentRules(**given) if has_changes else GetIncidentRules())
    display_values: dict[str, Any] = {}
    for key, value in to_plain(reply).items():
        if key.endswith("_s"):  # The value is a duration in seconds.
            display_values[key.removesuffix("_s")] = format_duration(value) if value else "0"
        else:
            display_values[key] = value
    show_fields(reply if as_json else display_values, as_json=as_json)

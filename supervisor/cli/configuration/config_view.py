"""The `stead config show`, `history` and `diff` commands."""

from __future__ import annotations

import click
import tomli_w

from hart.config.redacted import REDACTED
from steadlib.cli import declare
from steadlib.cli.console import (
    format_config_value,
    say,
    show_json,
    show_lines,
    show_rows,
    show_toml,
    warn,
)
from steadlib.cli.options import json_option, root_option
from steadlib.errors import UsageError
from steadlib.messages import to_plain
from supervisor.base.control.names import normalize_group_name
from supervisor.base.text import flatten_table
from supervisor.client.sending import send
from supervisor.model.messages.config_view import DiffConfig, GetConfigHistory, ShowConfig


@declare.command(
    "config show",
    "Show a service's configuration and where each value comes from",
    scope="ring",
    synonyms="get view cat print status list ls",
    top_level_synonyms="get show",
)
@click.argument("target", metavar="GROUP|NAME|IDENT")
@root_option
@click.option(
    "--effective",
    is_flag=True,
    expose_value=False,
    help="Show the merged configuration (the default).",
)
@click.option(
    "--applied",
    is_flag=True,
    help="Show only the settings applied to the group, as TOML for `stead config apply`.",
)
@click.option(
    "--why",
    metavar="KEY",
    help="Show the value of this key in each layer, and which one is effective.",
)
@click.option("--origins", is_flag=True, help="Show the layer that each value comes from.")
@click.option("--reveal", is_flag=True, help="Show secret values.")
@json_option
def config_show(
    target: str,
    root: str | None,
    applied: bool,
    why: str | None,
    origins: bool,
    reveal: bool,
    as_json: bool,
) -> None:
    """Show a service's effective configuration and the source of each value.

    These are the values that the service's templates receive. If no service of the group runs on
    this host, the command shows the configuration applied to the group.

    Example:  stead config show web.default --why http.port
    """
    result = send(
        root,
        ShowConfig(
            normalize_group_name(target), reveal=reveal, explain_key=why, applied_only=applied
        ),
    )
    if as_json:
        show_json(result)
        return
    if result.rejection_reason:
        warn(result.rejection_reason)
    if notice := result.notice:
        warn(f"{result.group}: {notice}")
    if result.key_layers:
        rows = [
            {
                "layer": row.layer,
                "value": format_config_value(row.value),
                "wins": "wins" if row.wins else "",
            }
            for row in result.key_layers
        ]
        show_rows(rows, ("layer", "value", "wins"), as_json=False, empty_message="")
    elif origins:
        layers = result.origins
        rows = [
            {"key": key, "value": value, "from": layers.get(key, "package")}
            for key, value in sorted(flatten_table(result.config).items())
        ]
        show_rows(rows, ("key", "value", "from"), as_json=False, empty_message="no configuration")
    else:
        version = (
            f"version {result.version}" if result.version is not None else "no version is applied"
        )
        say(f"{result.group}, {result.release or 'not loaded on this host'}, {version}")
        show_toml(tomli_w.dumps(result.config))
        if REDACTED in flatten_table(result.config).values() and not result.notice:
            say("use --reveal to show hidden values")


@declare.command(
    "config history",
    "Show the versions of a group's configuration",
    scope="ring",
    synonyms="log versions",
)
@click.argument("group")
@root_option
@json_option
def config_history(group: str, root: str | None, as_json: bool) -> None:
    """List the stored versions of a group's configuration.

    Each version is shown with its author, time and reason, and the number of members that use it.
    """
    result = send(root, GetConfigHistory(group=group))
    if as_json:
        show_json(result)
        return
    rows = [
        {**to_plain(row), "changed": row.read_error or ", ".join(row.changed)}
        for row in result.rows
    ]
    show_rows(
        rows, ("version", "at", "by", "members", "changed", "why"), as_json=False, empty_message=""
    )


@declare.command(
    "config diff",
    "Show the differences between two versions",
    scope="ring",
    synonyms="compare",
    top_level_synonyms="diff",
)
@click.argument("group")
@click.argument("versions", metavar="[VERSION] [VERSION]", nargs=-1, type=click.IntRange(min=0))
@root_option
@click.option("--reveal", is_flag=True, help="Show secret values.")
@json_option
def config_diff(
    group: str, versions: tuple[int, ...], root: str | None, reveal: bool, as_json: bool
) -> None:
    """Show the differences between two versions of a group's configuration.

    By default, the last two versions are compared. If you give one VERSION, it is compared with the
    current version.
    """
    if len(versions) > 2:
        raise UsageError("config diff", "compares at most two versions")
    result = send(root, DiffConfig(group=group, versions=list(versions), reveal=reveal))
    if as_json:
        show_json(result)
        return
    if notice := result.notice:
        warn(f"{result.group}: {notice}")
    heading = f"{result.group}, version {result.from_} → {result.to}"
    if not result.rows:
        heading += ": no difference"
    say(heading)
    show_lines(
        [
            f"{row.key}: {format_config_value(row.before)} → {format_config_value(row.after)}"
            for row in result.rows
        ]
    )

"""The `stead config apply` and `revert` commands, which change a group's configuration."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import Any

import click
from msgspec import structs

from hart.config.declared_types import parse_word
from hart.config.layers import key_path, merge
from hart.config.secret_generation import generate_secret
from hart.toml import dumps
from steadlib.cli import declare
from steadlib.cli.console import (
    format_config_value,
    say,
    show_json,
    show_lines,
    standard_input,
    warn,
)
from steadlib.cli.file_arguments import read_argument_bytes
from steadlib.cli.options import json_option, root_option
from steadlib.cli.sections import seconds_option
from steadlib.errors import FormatError, UsageError
from steadlib.limits import COMMAND_WAIT_S, GROUP_CONFIG_MAX
from steadlib.text import decode_text
from supervisor.cli.configuration.config_secret import read_secret
from supervisor.client.sealing import build_secret_request
from supervisor.client.sending import send
from supervisor.model.messages.config import (
    ApplyConfig,
    ApplySecret,
    ConfigChange,
    ConfigResult,
    RevertConfig,
)
from supervisor.model.secrets.stored_form import encode_secret


def add_change_options(command: Any) -> Any:
    """Add the options shared by the commands that change the configuration."""
    for option in (
        json_option,
        click.option(
            "--no-wait",
            is_flag=True,
            help="Return once the configuration is stored, without waiting for it to be applied.",
        ),
        seconds_option(
            "--wait",
            "wait_s",
            "Wait up to SECONDS for all hosts to apply the configuration [default: 120].",
        ),
        click.option(
            "--dry-run",
            is_flag=True,
            help="Validate the configuration and show the changes without applying them.",
        ),
        click.option(
            "-m",
            "--message",
            metavar="TEXT",
            help="Reason for the change, recorded in the history.",
        ),
        click.option(
            "--expect",
            type=click.IntRange(min=0),
            metavar="VERSION",
            help="Fail unless VERSION is the current version.",
        ),
    ):
        command = option(command)
    return command


def choose_wait(wait_s: float | None, *, no_wait: bool) -> float:
    if no_wait:
        return 0
    return COMMAND_WAIT_S if wait_s is None else wait_s


def submit_config_change(
    request: ConfigChange,
    root: str | None,
    *,
    message: str | None,
    dry_run: bool,
    wait_s: float | None,
    no_wait: bool,
    as_json: bool,
) -> None:
    """Send a configuration change to the supervisor and print the result."""
    request = structs.replace(
        request,
        operator_reason=message or "",
        awaits_trial=True,
        dry_run=dry_run,
        wait_s=choose_wait(wait_s, no_wait=no_wait),
    )
    result = send(root, request)
    if as_json:
        show_json(result)
        return
    show_applied(result, dry_run=dry_run)
    if dry_run:
        warn("nothing was changed: --dry-run")


@declare.command(
    "config apply",
    "Change the configuration of a service group",
    scope="ring",
    affects_others=True,
    synonyms="set edit update change put patch",
)
@click.argument("group")
@click.argument("version", metavar="[VERSION]", required=False)
@click.argument("file", metavar="[FILE|-]", required=False)
@click.argument("more", metavar="[KEY=VALUE]...", nargs=-1)
@root_option
@click.option("--replace", is_flag=True, help="Replace the whole configuration instead of merging.")
@click.option(
    "--unset",
    multiple=True,
    metavar="KEY",
    help="Remove this key from the group's configuration; may be repeated.",
)
@click.option(
    "--secret",
    is_flag=True,
    help=(
        "Encrypt one value for specific hosts. Takes GROUP KEY [FILE|-], and prompts if FILE is "
        "omitted."
    ),
)
@click.option("--generate", is_flag=True, help="With --secret, generate a random value.")
@click.option(
    "--revoke-old",
    is_flag=True,
    help="With --secret, never roll back to the previous value, because it is no longer valid.",
)
@click.option(
    "--for",
    "hosts",
    multiple=True,
    metavar="HOST,HOST",
    help="With --secret, the hosts that can read the value [default: unchanged].",
)
@click.option(
    "--max-unavailable",
    metavar="N|N%",
    help=(
        "Maximum number of unavailable members during this rollout [default: the group's setting]."
    ),
)
@click.option(
    "--min-healthy-time",
    metavar="DURATION",
    help=(
        "How long each member must stay healthy during this rollout [default: the group's setting]."
    ),
)
@click.option(
    "--count-warm-up/--no-count-warm-up",
    default=None,
    help=(
        "Count the warm-up toward --min-healthy-time in this rollout [default: "
        "the group's setting]."
    ),
)
@add_change_options
def config_apply(
    group: str,
    version: str | None,
    file: str | None,
    more: tuple[str, ...],
    root: str | None,
    replace: bool,
    unset: tuple[str, ...],
    secret: bool,
    generate: bool,
    revoke_old: bool,
    hosts: tuple[str, ...],
    expect: int | None,
    **options: Any,
) -> None:
    """Change the configuration of a service group on all of its hosts.

    Pass the settings as KEY=VALUE arguments, or as TOML in FILE or on standard input. They are
    merged into the current configuration to create the next version.

    The new version is first validated against the package's schema and templates, and nothing
    changes if validation fails. It is then applied on every host. The command exits with 11 if a
    service fails with the new version or secret, and with 7 if a host does not confirm it in time.

    VERSION is needed only by scripts that assign their own version numbers. It must be greater than
    the current version.

    \b
    Examples:
      stead config apply web port=8081
      stead config apply web.default web.toml
      stead config apply web.default --unset http.proxy
      stead config apply --secret web.default db.password --for web-1,web-2 < password.txt
      stead config apply --secret web.default env.SECRET_KEY --generate
    """
    policy = {
        key: value
        for key in ("max_unavailable", "min_healthy_time", "count_warm_up")
        if (value := options.pop(key)) is not None
    } or None
    if secret:
        if more:
            raise UsageError(
                "config apply --secret", "needs GROUP KEY [FILE|-], one value at a time"
            )
        if version is None or replace or unset or expect is not None:
            raise UsageError(
                "config apply --secret",
                "needs GROUP KEY, and does not accept --replace, --unset or --expect",
            )
        key = version  # With --secret, the second argument is the secret's key.
        host_names = [name for host_list in hosts for name in host_list.split(",") if name]
        sealed_secret = build_secret_request(
            partial(send, root),
            group,
            key,
            lambda: (
                generate_secret(key) if generate else encode_secret(read_secret(file), "secret")
            ),
            host_names,
        )
        secret_request = ApplySecret(
            group=sealed_secret.group,
            key=key,
            body=sealed_secret.body,
            revision=sealed_secret.revision,
            has_default_readers=sealed_secret.has_default_readers,
            allows_rollback=not revoke_old,
            policy=policy,
        )
        submit_config_change(secret_request, root, **options)
        return
    secret_options = {"--for": hosts, "--generate": generate, "--revoke-old": revoke_old}
    if misplaced := [option for option, value in secret_options.items() if value]:
        raise UsageError(
            misplaced[0],
            "requires --secret; all other values are readable by every host in the ring",
        )
    if replace and unset:
        raise UsageError("config apply", "accepts --replace or --unset, not both")
    # Click fills `version`, `file` and `more` from left to right, so any of them may be KEY=VALUE.
    arguments = [argument for argument in (version, file, *more) if argument is not None]
    has_assignments = any(map(is_assignment, arguments))
    mixes_forms = has_assignments and not all(map(is_assignment, arguments))
    has_extra_arguments = more and not has_assignments
    if has_extra_arguments or mixes_forms:
        raise UsageError("config apply", "needs GROUP KEY=VALUE…, or GROUP [VERSION] [FILE|-]")
    if has_assignments:
        version_number = None
        body = assignments_to_toml(arguments)
    else:
        version_number, source = parse_version_and_file(version, file)
        only_unsets_keys = source is None and unset
        body = b"" if only_unsets_keys else read_body(source or "-")
    request = ApplyConfig(
        body,
        group=group,
        version=version_number,
        is_from_command_line=has_assignments,
        replace=replace,
        unset=list(unset),
        expected_version=expect,
        policy=policy,
    )
    submit_config_change(request, root, **options)


def is_assignment(word: str) -> bool:
    """Return whether an argument has the form KEY=VALUE.

    The argument is treated as a file name instead if the file exists or is written as ./NAME.
    """
    key, equals, _ = word.partition("=")
    return bool(equals and key) and "/" not in key and not Path(word).exists()


def assignments_to_toml(assignments: Iterable[str]) -> bytes:
    """Convert KEY=VALUE arguments to a TOML document.

    The supervisor later converts the values to the types in the package's schema or defaults.
    """
    table: dict[str, object] = {}
    for key, _, raw_value in (assignment.partition("=") for assignment in assignments):
        # Also accept "KEY = VALUE" with spaces.
        value: Any = parse_word(raw_value.strip() if key.endswith(" ") else raw_value)
        for part in reversed(key_path(key.strip())):
            value = {part: value}
        table = merge(table, value)
    try:
        return dumps(table).encode()
    except UnicodeEncodeError:
        raise FormatError(
            "KEY=VALUE", "contains a byte that is not UTF-8", next="convert the argument to UTF-8"
        ) from None


def parse_version_and_file(version: str | None, file: str | None) -> tuple[int | None, str | None]:
    """Resolve the optional VERSION and FILE arguments into a (version, file) tuple.

    As in Habitat, a numeric argument is a version. A file with a numeric name must be written as
    ./NAME.
    """
    if version is not None and version.isascii() and version.isdecimal():
        # Limit the number of digits, because int() rejects very long strings.
        return int(version[:20]), file
    if file is not None:
        raise UsageError("VERSION", f"{version!r} is not a number")
    return None, version


def read_body(source: str) -> bytes:
    """Read TOML from a file or standard input, as UTF-8 without a byte order mark."""
    if source == "-" and standard_input().isatty():
        say("type the configuration as TOML, then press Enter and Ctrl-D")
    data = read_argument_bytes(source, limit=GROUP_CONFIG_MAX)
    if len(data) > GROUP_CONFIG_MAX:
        # Skip decoding, because the last character may be truncated. The supervisor rejects the
        # oversized data.
        return data
    return decode_text(data, subject="standard input" if source == "-" else source).encode()


def show_applied(result: ConfigResult, *, dry_run: bool) -> None:
    """Print the changed values and the result of a configuration change."""
    for effect in result.effects:
        if dry_run:
            say(f"{effect.service}: {effect.effect}: {effect.reason}")
        for change in effect.changed:
            before = format_config_value(change.before)
            after = format_config_value(change.after)
            show_lines([f"{effect.service}  {change.key}: {before} → {after}"])
    if dry_run:
        return
    if result.secret and isinstance(result.hosts, list):
        progress = describe_secret_progress(result)
        say(f"updated {result.secret} for {result.group}{progress}")
        return
    rollout = result.rollout
    if not result.changed:
        say(f"nothing to change: {result.group} remains at version {result.version}")
    elif rollout and rollout.is_unfinished:
        say(f"version {result.version} of {result.group} is being rolled out")
    else:
        say(f"version {result.version} of {result.group} is applied")
    if rollout:
        line = f"{rollout.result}: {rollout.reason or rollout.to}"
        if rollout.is_unfinished:
            line += f"; stead rollout status {result.group} --watch"
        say(line)
    elif result.accepted or result.superseded:
        line = f"applied on {result.rendered} of {result.accepted} hosts"
        if result.superseded:
            line += f"; a newer version is already on {', '.join(result.superseded)}"
        say(line)


def describe_secret_progress(result: ConfigResult) -> str:
    """Describe which services already use a secret's new value and which hosts will follow."""
    text = ""
    if result.services:
        text += f"; in use by {', '.join(result.services)}"
    if result.accepted:
        text += f"; applied on {result.rendered} of {result.accepted} hosts"
    elif result.hosts and isinstance(result.hosts, list):
        text += f"; rolling out to {', '.join(result.hosts)}, one host at a time"
    return text


@declare.command(
    "config revert",
    "Restore an earlier configuration version",
    scope="ring",
    affects_others=True,
    synonyms="rollback undo restore",
)
@click.argument("group")
@click.argument("version", type=click.IntRange(min=1))
@root_option
@add_change_options
def config_revert(
    group: str, version: int, root: str | None, expect: int | None, **options: Any
) -> None:
    """Restore an earlier version of a group's configuration on all hosts.

    The restored configuration is saved as a new version.
    """
    submit_config_change(
        RevertConfig(group=group, version=version, expected_version=expect), root, **options
    )

"""The `stead pkg promote`, `pkg demote` and `pkg channels` commands.

Without a TARGET, they cover all targets of a release. The depot changes them in one step, which
`stead channel revert` undoes as a whole. A request is still sent for each target, because
Habitat's Builder changes only the target that a request names.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from typing import Any

import click

from depot.channels import UNSTABLE
from depot.client.advice import apply_or_approve, suggest_approval_steps
from depot.client.api import Depot
from depot.client.command_options import (
    create_depot_client,
    depot_options,
    resolve_target,
    run_with_depot,
)
from depot.client.signed_channels.signer import sign_channel_change
from depot.client.targets import find_targets
from hart.cli.keys import key_cache
from hart.ident import Ident
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_rows, warn
from steadlib.cli.options import json_option
from steadlib.errors import (
    ConflictError,
    DeniedError,
    FormatError,
    InputError,
    NotFoundError,
    SteadError,
)


@declare.command("pkg promote", "Promote a published package to a channel", affects_others=True)
@click.argument("ident", metavar="IDENT")
@click.argument("channel")
@click.argument("target", required=False)
@click.option("--create-channel", is_flag=True, help="Create the channel if it is missing.")
@depot_options
@json_option
def promote(
    ident: str,
    channel: str,
    target: str | None,
    url: str | None,
    auth: str | None,
    *,
    create_channel: bool,
    as_json: bool,
) -> None:
    """Add the published release IDENT (ORIGIN/NAME/VERSION/RELEASE) to CHANNEL.

    Without TARGET, the release is promoted for all of its targets.

    If the channel requires approval from several accounts, this command counts as one approval.
    `stead channel approvals ORIGIN` lists the releases that still need more.
    """
    release = Ident.parse(ident)

    async def promote_release(depot: Depot) -> tuple[list[str], str]:
        """Return the selected targets and a description of any outstanding approvals."""
        targets, others = await _select_targets(
            depot, release, target, f"stead pkg promote {{}} {channel}"
        )
        if create_channel:
            await depot.create_channel(release.origin, channel)
        promoted: list[str] = []
        pending = ""
        refusal = None
        for name in targets:
            try:
                if reason := await _promote(depot, release, channel, name, all_targets=not target):
                    pending = reason
                else:
                    promoted.append(name)
            except ConflictError as error:
                refusal = error
        if promoted:  # Each target is a request of its own, so others may have been refused.
            others += [name for name in targets if name not in promoted]
            await _finish_change(depot, release, channel, promoted, others, is_in_channel=True)
        # A depot that has just approved all targets at once refuses the repeated approval.
        if refusal is not None and not pending:
            raise refusal
        for name in promoted:
            await warn_if_not_newest(depot, release, channel, name, {release})
        return targets, pending

    targets, pending_reason = run_with_depot(create_depot_client(url, auth), promote_release)
    _report_channel_change(
        release, channel, targets, pending_reason, promoted=True, as_json=as_json
    )


async def _promote(
    depot: Depot, release: Ident, channel: str, target: str, *, all_targets: bool
) -> str:
    """Return a description of the outstanding approvals, or "" if the release was promoted."""
    command = f"stead pkg promote {release} {channel}"
    if not all_targets:
        command += f" {target}"
    try:
        with suggest_approval_steps(command):
            pending = await apply_or_approve(
                depot.promote(release, channel, target, all_targets=all_targets)
            )
    except NotFoundError as error:
        raise NotFoundError(
            f"channel {channel} of {release.origin}",
            "does not exist",
            next=f"check its name, or create it: {command} --create-channel",
        ) from error
    return f"{pending} ({command})" if pending else ""


async def warn_if_not_newest(
    depot: Depot, release: Ident, channel: str, target: str, expected: Collection[Ident]
) -> None:
    """Warn if hosts that follow a channel select a release other than the `expected` ones."""
    with suppress(SteadError):  # The promotion has succeeded, even if this lookup fails.
        newest = await depot.latest(release.family, channel=channel, target=target)
        if newest is not None and newest.ident not in expected:
            warn(
                f"{newest.ident} remains the newest release in {channel} for {target}, so hosts "
                f"will not select {release}; to see the order: stead pkg releases {release.family}"
            )


@declare.command(
    "pkg demote",
    "Remove a package from a channel",
    affects_others=True,
    synonyms="unpromote withdraw",
)
@click.argument("ident", metavar="IDENT")
@click.argument("channel")
@click.argument("target", required=False)
@depot_options
@json_option
def demote(
    ident: str,
    channel: str,
    target: str | None,
    url: str | None,
    auth: str | None,
    *,
    as_json: bool,
) -> None:
    """Remove the release IDENT (ORIGIN/NAME/VERSION/RELEASE) from CHANNEL.

    Without TARGET, the release is removed for all of its targets.

    If the release is still waiting to enter the channel, its approvals are discarded. The release
    remains published.
    """
    release = Ident.parse(ident)
    if channel == UNSTABLE:
        raise DeniedError(
            f"channel {UNSTABLE}",
            "releases cannot be removed from this channel, because it contains every published "
            "release",
            next=f"stead pkg channels {release}",
        )

    async def demote_release(depot: Depot) -> list[str]:
        targets, others = await _select_targets(
            depot, release, target, f"stead pkg demote {{}} {channel}", channel=channel
        )
        has_changed = False
        for name in targets:
            try:
                await depot.demote(release, channel, name, all_targets=not target)
                has_changed = True
            except (NotFoundError, InputError) as error:
                # The depot responds with 400 if the channel does not contain the release.
                if isinstance(error, InputError) and error.data.get("status") != 400:
                    raise
        if not has_changed:
            names = ", ".join(row["name"] for row in await _list_channels(depot, release, targets))
            raise NotFoundError(
                f"package {release}",
                f"is not in channel {channel}; it is in {names}",
                next=f"stead pkg channels {release}",
            )
        await _finish_change(depot, release, channel, targets, others, is_in_channel=False)
        return targets

    targets = run_with_depot(create_depot_client(url, auth), demote_release)
    _report_channel_change(release, channel, targets, promoted=False, as_json=as_json)


async def _finish_change(
    depot: Depot,
    release: Ident,
    channel: str,
    targets: list[str],
    other_targets: list[str],
    *,
    is_in_channel: bool,
) -> None:
    """Sign a promotion or demotion, and name the targets that it left out."""
    keys = key_cache(root=None, cache_key_path=None)
    await sign_channel_change(
        depot, keys, release, channel, *targets, is_in_channel=is_in_channel, warn=warn
    )
    for target in other_targets:
        is_member = await depot.is_in_channel(release, channel, target)
        say(f"unchanged: {release} is {'in' if is_member else 'not in'} {channel} for {target}")


def _report_channel_change(
    release: Ident,
    channel: str,
    targets: list[str],
    pending_reason: str = "",
    *,
    promoted: bool,
    as_json: bool,
) -> None:
    """Report a promotion or demotion. `pending_reason` describes any outstanding approvals."""
    if as_json:
        is_in_channel = promoted and not pending_reason
        show_json(
            {
                "package": str(release),
                "target": targets[0],
                "targets": targets,
                "channel": channel,
                "promoted": is_in_channel,
                "in_channel": is_in_channel,
            }
        )
    elif pending_reason:
        say(f"{release}: {pending_reason}")
    elif promoted:
        say(f"{release} is in channel {channel} for {', '.join(targets)}")
    else:
        say(f"{release} is no longer in channel {channel} for {', '.join(targets)}")


async def _require_full_ident(
    depot: Depot, release: Ident, target: str, command_template: str, *, channel: str
) -> None:
    """Raise FormatError unless the ident includes a version and a release.

    The error suggests `command_template`, with `{}` replaced by the newest release in `channel` if
    one can be found.
    """
    if release.is_full:
        return
    missing = "version and release are" if release.version is None else "release is"
    error = FormatError(
        f"package {release}",
        f"{missing} missing",
        next=command_template.format("ORIGIN/NAME/VERSION/RELEASE"),
    )
    try:
        newest = await depot.latest(release, channel=channel, target=target)
    except SteadError:
        raise error from None
    if newest is not None:
        error = FormatError(
            error.thing,
            f"{error.cause}; the newest in {channel} is {newest.ident}",
            next=command_template.format(newest.ident),
        )
    raise error


async def _select_targets(
    depot: Depot,
    release: Ident,
    target: str | None,
    command_template: str,
    *,
    channel: str = UNSTABLE,
) -> tuple[list[str], list[str]]:
    """Return the targets of a release that the TARGET argument selects, and the other ones."""
    target_name = resolve_target(target)
    await _require_full_ident(depot, release, target_name, command_template, channel=channel)
    published = await find_targets(depot, release)
    selected = [name for name in published if not target or name == target_name]
    if not selected:
        raise NotFoundError(
            f"package {release}",
            f"not found at {depot.url} for {target or 'any target'}",
            next=f"stead pkg releases {release.family}, or publish it: stead pkg upload FILE",
        )
    return selected, [name for name in published if name not in selected]


async def _list_channels(depot: Depot, release: Ident, targets: list[str]) -> list[dict[str, Any]]:
    """Return a row for each channel that contains the release for one of the targets."""
    rows: dict[str, dict[str, Any]] = {}
    for target in targets:
        for channel in await depot.channels(release, target):
            row = rows.setdefault(
                channel.name,
                {"name": channel.name, "promoted_at": channel.promoted_at, "targets": []},
            )
            row["targets"].append(target)
    return list(rows.values())


@declare.command("pkg channels", "Show the channels of a published package", synonyms="channel")
@click.argument("ident", metavar="IDENT")
@click.argument("target", required=False)
@depot_options
@json_option
def channels(
    ident: str, target: str | None, url: str | None, auth: str | None, *, as_json: bool
) -> None:
    """List the channels of the release IDENT (ORIGIN/NAME/VERSION/RELEASE)."""
    release = Ident.parse(ident)

    async def fetch_channels(depot: Depot) -> list[dict[str, Any]]:
        targets, _ = await _select_targets(depot, release, target, "stead pkg channels {}")
        return await _list_channels(depot, release, targets)

    rows = run_with_depot(create_depot_client(url, auth), fetch_channels)
    show_rows(
        rows,
        ("name", "promoted_at", "targets"),
        as_json=as_json,
        empty_message=f"{release} is not in any channel",
    )

"""The page that previews a rollout restore and shows the last restore.

A restore returns service groups to the releases and configurations that they ran at an earlier
time. The query parameters are the fields of `PreviewRestore`.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final
from urllib.parse import urlencode

from msgspec.structs import replace

from steadlib.errors import InputError, NotFoundError, SteadError, UsageError
from supervisor.features.restore.messages import (
    GetRestore,
    GroupDifference,
    PreviewRestore,
    RestoreDifference,
)

if TYPE_CHECKING:
    from supervisor.features.web_base.context import PageContext

# The timeout for fetching values from members. It is short because the page is needed most when
# hosts hang.
MEMBER_TIMEOUT_S: Final = 2.0
QUERIED_MEMBERS_MAX: Final = 16


async def show(context: PageContext) -> tuple[str, dict[str, object]]:
    # Of the flags, `now` ignores freezes, `despite` accepts quarantined releases, and `undo`
    # reverses the last restore. `without` lists the groups to exclude.
    params = {
        name: text
        for name in ("at", "groups", "without", "now", "despite", "undo")
        if (text := context.query(name))
    }
    request = PreviewRestore(
        at=context.query("at"),
        groups=context.query("groups"),
        excluded_groups=context.query("without"),
        ignore_windows="now" in params,
        allow_quarantined="despite" in params,
        undo="undo" in params,
    )
    last_restore = None
    preview = None
    error = None
    with suppress(NotFoundError):
        last_restore = await context.send(GetRestore())
    if "at" in params or "undo" in params:
        try:
            preview = await context.send(request)
        except (UsageError, InputError, NotFoundError) as caught_error:
            error = caught_error
    if preview is not None:
        preview = await _add_missing_diffs(context, request, preview)
    excluded = [name for name in params.get("without", "").split(",") if name]

    def build_url_without(group: str) -> str:
        return "/restore?" + urlencode({**params, "without": ",".join([*excluded, group])})

    return "restore.html", {
        "asked": params,
        "last": last_restore,
        "found": preview,
        "error": error,
        "invalid_time": request.at[:60] if isinstance(error, UsageError) else "",
        "without": excluded,
        "leaving_out": build_url_without,
    }


async def _add_missing_diffs(
    context: PageContext, request: PreviewRestore, preview: RestoreDifference
) -> RestoreDifference:
    """Complete the rows of groups whose schema, and hence whose secret keys, are unknown here."""
    rows_without_schema = [row for row in preview.groups if row.schema_missing]
    rows = await asyncio.gather(
        *(
            _fetch_config_diff(
                context, row, replace(request, at=preview.at, groups=row.group, excluded_groups="")
            )
            for row in rows_without_schema[:QUERIED_MEMBERS_MAX]
        )
    )
    completed = {row.group: row for row in rows}
    return replace(preview, groups=[completed.get(row.group, row) for row in preview.groups])


async def _fetch_config_diff(
    context: PageContext, row: GroupDifference, request: PreviewRestore
) -> GroupDifference:
    """Fetch a group's values from one of its members, which knows which are secret."""
    remote_members = [
        peer
        for peer in context.host.census.reachable_members(row.group)
        if peer.sys.member_id != context.host.sys.member_id
    ]
    for member in remote_members[:1]:
        with suppress(SteadError, TimeoutError):
            async with asyncio.timeout(MEMBER_TIMEOUT_S):
                reply = await context.send(request, on=member.sys.member_id)
            for remote_row in reply.groups:
                if (remote_row.release, remote_row.version) == (row.release, row.version):
                    return replace(row, config=remote_row.config, notes=remote_row.notes)
    return row

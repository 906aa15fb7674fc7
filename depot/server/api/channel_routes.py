"""HTTP handlers that list channels and their releases, and promote or demote releases.

As in Habitat Builder, a token without permission for a channel gets 401 instead of 403, and
demoting from `unstable` gets 403. If an origin has no `base` channel, reads from it fall back to
`stable`. The general rules for channels are in depot/channels.py.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from aiohttp import web

from depot import channels
from depot.server import responses
from depot.server.access import Scope, StoredToken, Verb
from depot.server.api.packages import respond_with_listing, respond_with_package
from depot.server.database import permissions
from depot.server.database.catalog import Channel, ChannelPackage, Package, PackageQuery
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.lifecycle import approval
from depot.server.lifecycle.approval import UnmetRequirements
from depot.server.request import RequestContext
from depot.server.responses import empty_response, json_response
from hart.ident import Ident
from steadlib.errors import UsageError


async def list_channels(context: RequestContext) -> web.Response:
    """List an origin's channels."""
    # Channels that Habitat Builder uses for its build jobs are listed only with `sandbox`.
    origin, sandbox = context.path_parameter("origin"), context.query_flag("sandbox")
    names = await context.read(lambda reader: reader.list_channel_names(origin))
    return json_response(
        [{"name": name} for name in channels.list_visible_names(names, sandbox=sandbox)]
    )


async def create_channel(context: RequestContext) -> web.Response:
    """Create a channel."""
    origin, name, token = await _authorize(context)
    channels.check_name(name)
    channel = await context.write(
        lambda writer: approval.add_channel(writer, origin, name, token.account_id), token
    )
    return json_response(responses.serialize_channel(channel), status=201)


async def delete_channel(context: RequestContext) -> web.Response:
    """Delete a channel, but not the releases in it."""
    origin, name, token = await _authorize(context)
    channels.check_delete(name)

    def delete(writer: SqliteWriter) -> None:
        # Deleting a channel also deletes its rules, which requires an administrator.
        if approval.get_rules(writer.reader, origin, name) != approval.ChannelRules():
            permissions.authorize(writer.reader, token, Scope(Verb.ADMIN, origin))
        writer.delete_channel(writer.require_channel(origin, name))

    await context.write(delete, token)
    return empty_response()


async def _resolve_channel(context: RequestContext) -> str:
    """Return the channel to read from, falling back to `stable` if `base` is missing."""
    origin, name = context.path_parameter("origin"), context.path_parameter("channel")
    if name != channels.BASE:
        return name
    base_channel = await context.read_inline(lambda reader: reader.get_channel(origin, name))
    return channels.STABLE if base_channel is None else name


async def list_packages(context: RequestContext) -> web.Response:
    """List the releases in a channel, optionally only those of one package or version."""
    match_info = context.request.match_info
    distinct = context.query_flag("distinct")
    query = PackageQuery(
        origin=match_info["origin"],
        channel=await _resolve_channel(context),
        name=match_info.get("name"),
        version=match_info.get("version"),
        distinct=distinct,
    )
    return await respond_with_listing(context, query)


async def list_latest_releases(context: RequestContext) -> web.Response:
    """List the newest release of each package in a channel."""
    target = context.explicit_target()
    if target is None:
        raise UsageError("query parameter `target`", "is missing")
    origin = context.path_parameter("origin")
    channel = await _resolve_channel(context)
    envelope = {"channel": context.path_parameter("channel"), "target": str(target)}

    def build_response(reader: SqliteReader) -> web.Response:
        idents = reader.list_latest_idents(origin, channel, target)
        data = [responses.serialize_ident(ident) for ident in idents]
        return json_response(envelope | {"data": data})

    return await context.read(build_response)


async def get_latest_release(context: RequestContext) -> web.Response:
    """Return the newest release of a package in a channel.

    With the `wait` parameter, the response is delayed until the newest release differs from `known`
    or the timeout expires. Omitting `known` means that the client believes the channel has no such
    package. The response is the same as without `wait` and is not streamed, so proxies need no
    special configuration.
    """
    ident, target = context.ident(), context.target()
    channel = await _resolve_channel(context)

    def find(reader: SqliteReader) -> Package | None:
        return reader.get_latest_release(ident, target, channel=channel)

    if wait_s := context.wait_s():
        known_ident = context.request.query.get("known", "")

        async def has_changed() -> bool:
            newest = await context.read(find)
            newest_ident = "" if newest is None else str(newest.ident)
            return newest_ident != known_ident

        watched = ChannelPackage(ident.origin, channel, ident.name)
        await context.depot.store.channel_watch.wait_until(
            has_changed, watched, wait_s, context.request.protocol
        )
    return await respond_with_package(context, find, brief=False)


async def get_release(context: RequestContext) -> web.Response:
    """Return the metadata of a release in a channel."""
    ident, target = context.ident(), context.target()
    channel = await _resolve_channel(context)
    return await respond_with_package(
        context, lambda reader: reader.get_package(ident, target, channel=channel), brief=False
    )


def _select_target(context: RequestContext) -> str | None:
    """Return the target to change, or None if the request asks for all targets."""
    return None if context.query_flag("all_targets") else context.target()


async def promote(context: RequestContext) -> web.Response:
    """Promote a release to a channel, or record an approval if the channel requires more."""
    _, name, token = await _authorize(context)
    unmet_requirements = await promote_release(
        context, context.ident(), _select_target(context), name, token
    )
    approval.raise_if_unapproved(f"is not in channel {name} yet", unmet_requirements)
    return empty_response()


async def promote_release(
    context: RequestContext, ident: Ident, target: str | None, channel_name: str, token: StoredToken
) -> Mapping[Ident, UnmetRequirements]:
    """Approve a release for a channel, and promote it if the channel's rules are met.

    Return the unmet requirements, or an empty mapping if the release was promoted. If `target` is
    None, the release is promoted for all targets or for none.
    """

    approve = approval.make_approver(context)

    def change(writer: SqliteWriter) -> Mapping[Ident, UnmetRequirements]:
        packages = writer.reader.list_release_packages(ident, target)
        context.require_published(next(iter(packages), None))
        channel = writer.require_channel(ident.origin, channel_name)
        unmet_requirements = approve(writer, channel, packages)
        if not unmet_requirements:
            for package in packages:
                writer.promote(channel, package)
        return unmet_requirements

    return await context.write(change, token)


async def demote(context: RequestContext) -> web.Response:
    """Remove a release from a channel, or discard its pending approvals."""
    channels.check_demote(context.path_parameter("channel"))
    origin, name, token = await _authorize(context)
    ident, target = context.ident(), context.target()

    def change(writer: SqliteWriter) -> None:
        packages = writer.reader.list_release_packages(ident, _select_target(context))
        if not packages or not demote_or_reject(
            writer, writer.require_channel(origin, name), packages
        ):
            raise UsageError(f"{ident} for {target}", f"is not in channel {name}")

    await context.write(change, token)
    return empty_response()


def demote_or_reject(writer: SqliteWriter, channel: Channel, packages: list[Package]) -> bool:
    """Demote the packages of a release or reject their pending promotion.

    Return False if the release was neither in the channel nor awaiting approval.
    """
    changes = [
        writer.demote(channel, package) or approval.discard_approvals(writer, channel, package)
        for package in packages
    ]
    return any(changes)


async def promote_all(context: RequestContext) -> web.Response:
    """Promote all releases in this channel to the channel named by `channel`."""
    approve = approval.make_approver(context)

    def promote(
        writer: SqliteWriter, source: Channel, target: Channel
    ) -> Mapping[Ident, UnmetRequirements]:
        is_protected = (
            approval.get_rules(writer.reader, target.origin, target.name) != approval.ChannelRules()
        )
        unmet_requirements = (
            approve(writer, target, writer.reader.list_channel_packages(source))
            if is_protected
            else {}
        )
        if not unmet_requirements:
            writer.promote_all(source, target)
        return unmet_requirements

    return await _apply_bulk_change(context, channels.check_promote_all, promote)


async def demote_all(context: RequestContext) -> web.Response:
    """Remove all releases in this channel from the channel named by `channel`."""

    def demote(
        writer: SqliteWriter, source: Channel, target: Channel
    ) -> Mapping[Ident, UnmetRequirements]:
        writer.demote_all(source, target)
        return {}

    return await _apply_bulk_change(context, channels.check_demote_all, demote)


async def _apply_bulk_change(
    context: RequestContext,
    check: Callable[[str, str], None],
    change: Callable[[SqliteWriter, Channel, Channel], Mapping[Ident, UnmetRequirements]],
) -> web.Response:
    """Promote or demote all packages of a source channel in a target channel.

    The URL path names the source, and the `channel` query parameter names the target. The target is
    created if it does not exist.
    """
    target = context.request.query.get("channel")
    origin, source, token = await _authorize(context, target)
    if target is None:
        raise UsageError("query parameter `channel`", "is missing")
    check(source, channels.check_name(target))

    def change_all(writer: SqliteWriter) -> Mapping[Ident, UnmetRequirements]:
        existing = writer.reader.get_channel(origin, target)
        return change(
            writer,
            writer.require_channel(origin, source),
            existing or approval.add_channel(writer, origin, target, token.account_id),
        )

    unmet_requirements = await context.write(change_all, token)
    approval.raise_if_unapproved(f"is not in channel {target} yet", unmet_requirements)
    return empty_response()


async def _authorize(
    context: RequestContext, target_channel: str | None = None
) -> tuple[str, str, StoredToken]:
    """Check permission to change a channel, and return `(origin, channel, token)`.

    The origin and channel come from the URL path. If `target_channel` is given, the permission is
    checked for that channel instead.
    """
    origin, name = context.path_parameter("origin"), context.path_parameter("channel")
    token = await context.authorize(
        Scope(Verb.PROMOTE, origin, target_channel or name), deny_with_401=True
    )
    return origin, name, token

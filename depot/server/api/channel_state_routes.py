"""HTTP handlers for signed channel states.

A channel state is a document, signed with an origin's key, that lists the releases in a channel and
the origin's revoked keys.
An uploaded state is stored only if all of the following hold:

- It is signed with an origin key that has not been revoked.
- It revokes every key that the stored state revokes.
- It is newer than the stored state. Otherwise the response is 409, so that concurrent promotions
  cannot overwrite each other.
- If the channel has approval rules, it adds no release that is not yet in the channel. Otherwise
  the response is 409, because hosts install whatever the state lists.

Besides the full list, a state can contain a separately signed "public part" that omits the private
releases. Clients that may not see private releases receive only that part. See
depot/channel_state.py for the format and lifecycle/approval.py for approval rules.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Final

from aiohttp import web

from depot import channel_state, routes
from depot.channel_state import ChannelState
from depot.server.access import Scope, Verb
from depot.server.database.catalog import PUBLIC
from depot.server.database.sqlite_reader import IS_YANKED, SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.database.trust_records import (
    get_revoked_keys,
    get_stored_state,
    load_origin_keys,
    store_state,
)
from depot.server.request import RequestContext
from depot.server.responses import empty_response
from hart.evidence.envelope import Trust
from hart.ident import Ident
from steadlib import limits
from steadlib.errors import ConflictError, FormatError, NotFoundError, TrustError

# Revocations are permanent. Without this limit per origin, a stolen key could fill the state with
# invented key names, and leave no room for its own revocation.
UNPUBLISHED_REVOCATIONS_MAX: Final = 100


async def get_state(context: RequestContext) -> web.Response:
    """Return a channel's signed state, which lists its releases and the revoked keys."""
    origin, channel = context.path_parameter("origin"), context.path_parameter("channel")
    document = await context.read(lambda reader: get_visible_state(reader, origin, channel))
    if document is None:
        raise NotFoundError(f"state of channel {channel} of {origin}", "has not been signed")
    return web.Response(
        text=document, content_type="application/json", headers={"Cache-Control": routes.NO_CACHE}
    )


def get_visible_state(reader: SqliteReader, origin: str, channel: str) -> str | None:
    """Return the part of a channel's signed state that the reader may see, or None."""
    record = get_stored_state(reader, origin, channel)
    if record is None:
        return None
    _version, full_document = record
    if reader.can_see_private(origin):
        return full_document
    return _choose_document_for_non_member(reader, origin, channel, full_document)


def _choose_document_for_non_member(
    reader: SqliteReader, origin: str, channel: str, full_document: str
) -> str | None:
    """Return the full state, its public part or None, for a client that sees only public releases.

    This depot's catalog decides which releases are private. The state has its own list of private
    releases, `state.private`, which records only what the signer omitted from the public part.
    """
    private_in_catalog = get_private_releases(reader, origin)
    body = full_document.encode()
    public_document = channel_state.public_part(body)
    if public_document is None and not private_in_catalog:
        return full_document  # The origin has nothing to hide.
    state = channel_state.read(body, origin, channel, load_origin_keys(reader, origin))

    if public_document is None:
        # Older versions of Stead signed no separate public part, but hosts still need the state to
        # follow the public releases.
        lists_public_release = bool(state.idents - private_in_catalog)
        return full_document if lists_public_release else None

    # If the state was copied from another depot, its public part can omit releases that are public
    # here. The client then needs the full state, provided that it reveals no private release.
    omits_visible_release = any(
        reader.get_package(ident, target=None) is not None for ident in state.private
    )
    if omits_visible_release and state.idents.isdisjoint(private_in_catalog):
        return full_document
    return public_document.decode()


def get_private_releases(reader: SqliteReader, origin: str) -> set[Ident]:
    """Return the releases that are visible only to members of the origin."""
    return {
        Ident.parse(row["ident"])
        for row in reader.fetch_all(
            "SELECT ident FROM packages WHERE origin = ? AND visibility <> ?", origin, PUBLIC
        )
    }


async def upload_state(context: RequestContext) -> web.Response:
    """Upload a new channel state that is signed with one of the origin's keys."""
    origin, channel = context.path_parameter("origin"), context.path_parameter("channel")
    token = await context.authorize(Scope(Verb.PROMOTE, origin, channel), deny_with_401=True)
    async with context.read_large_body(limits.CHANNEL_STATE_MAX) as data:
        keys = await context.read(lambda reader: load_origin_keys(reader, origin))
        state, public_state = await asyncio.to_thread(_read_state, data, origin, channel, keys)

    def store(writer: SqliteWriter) -> None:
        channel_record = writer.require_channel(origin, channel)
        previous = get_stored_state(writer.reader, origin, channel)
        previous_document = None
        if previous is not None:
            previous_version, previous_document = previous
            if state.version <= previous_version:
                raise ConflictError(
                    f"state of channel {channel} of {origin}",
                    f"is not newer than the stored state (version {previous_version})",
                )
        _check_version(state, writer.at_us)
        _check_revocations(writer.reader, state)
        _check_unpublished_revocations(writer.reader, state)
        _check_approvals(writer.reader, state, previous_document)
        _check_public_part(writer.reader, public_state)
        store_state(writer, state, data)
        writer.mark_channel_changed(channel_record)
        writer.record_audit(
            "channel.sign",
            f"{origin}/{channel}",
            version=state.version,
            key=str(state.key),
            revoked=sorted(map(str, state.revoked)),
        )

    await context.write(store, token)
    return empty_response(201)


def _check_version(state: ChannelState, now_us: int) -> None:
    """Raise FormatError for a version that might leave no room for a successor.

    The limit grows with the clock. A stolen key could sign any fixed limit, and thereby prevent its
    own revocation.
    """
    if state.version > now_us:
        raise FormatError(
            f"state of channel {state.channel} of {state.origin}", "has a version that is too high"
        )


def _check_revocations(reader: SqliteReader, state: ChannelState) -> None:
    """Raise TrustError if the state is signed with a revoked key or omits a revocation."""
    subject = f"state of channel {state.channel} of {state.origin}"
    advice = f"stead origin sign {state.origin} {state.channel}"
    if state.key in get_revoked_keys(reader, state.origin):
        raise TrustError(
            subject,
            f"is signed with key {state.key}, which was revoked",
            next=f"stead origin key generate {state.origin}",
        )
    if missing_keys := get_revoked_keys(reader, state.origin, state.channel) - state.revoked:
        raise TrustError(
            subject,
            "does not list all the keys that the channel has already revoked; missing: "
            f"{', '.join(map(str, sorted(missing_keys)))}",
            next=advice,
        )


def _check_unpublished_revocations(reader: SqliteReader, state: ChannelState) -> None:
    """Raise FormatError if the state revokes too many keys that this depot does not have."""
    revisions = set(reader.list_key_revisions(state.origin))
    already_revoked = get_revoked_keys(reader, state.origin)
    unpublished = {key for key in state.revoked | already_revoked if key.revision not in revisions}
    if unpublished - already_revoked and len(unpublished) > UNPUBLISHED_REVOCATIONS_MAX:
        raise FormatError(
            f"state of channel {state.channel} of {state.origin}",
            f"revokes more than {UNPUBLISHED_REVOCATIONS_MAX} keys that this depot does not have",
            next="upload the public keys first: stead origin key upload --pubfile FILE",
        )


def _check_approvals(
    reader: SqliteReader, state: ChannelState, previous_document: str | None
) -> None:
    """Raise ConflictError if the state adds a release that bypasses the channel's rules.

    `previous_document` is the currently stored signed state, if any.
    """
    origin, channel = state.origin, state.channel
    unavailable = _find_unavailable_releases(reader, origin, channel)
    if not unavailable:
        return
    previous_releases: Mapping[str, frozenset[Ident]] = {}
    if previous_document:
        previous_releases = channel_state.read(
            previous_document.encode(), origin, channel, load_origin_keys(reader, origin)
        ).releases
    added = {
        (str(ident), target)
        for target, idents in state.releases.items()
        for ident in idents - previous_releases.get(target, frozenset())
    }
    if unapproved := sorted(added & unavailable):
        first_ident, _target = unapproved[0]
        cause = f"adds {first_ident}, which is not available in this protected channel"
        raise ConflictError(
            f"state of channel {channel} of {origin}",
            cause,
            next=f"list the pending approvals: stead channel approvals {origin}",
        )


def _find_unavailable_releases(
    reader: SqliteReader, origin: str, channel: str
) -> set[tuple[str, str]]:
    """Return the `(ident, target)` of each release that is yanked or is not in the channel.

    The result is empty if the channel has no rules.
    """
    # The join with channel_rules yields no rows for a channel without rules.
    query = f"""
        SELECT p.ident, p.target FROM packages p
        JOIN channel_rules r ON r.origin = p.origin AND r.channel = ?
        WHERE p.origin = ? AND ({IS_YANKED} OR NOT EXISTS (
            SELECT 1 FROM channel_packages cp JOIN channels c ON c.id = cp.channel_id
            WHERE cp.package_id = p.id AND c.origin = p.origin AND c.name = r.channel
        ))
    """  # noqa: S608
    return {(row["ident"], row["target"]) for row in reader.fetch_all(query, channel, origin)}


def _read_state(
    data: bytes, origin: str, channel: str, keys: Trust
) -> tuple[ChannelState, ChannelState]:
    """Verify a signed state, and return the full state and its public part."""
    state = channel_state.read(data, origin, channel, keys)
    public_document = channel_state.public_part(data)
    public_state = (
        state
        if public_document is None
        else channel_state.read(public_document, origin, channel, keys)
    )
    expected_idents = state.idents - state.private if public_document else state.idents
    if (public_state.id, public_state.version, public_state.idents) != (
        state.id,
        state.version,
        expected_idents,
    ):
        raise FormatError(
            f"state of channel {channel} of {origin}",
            "has a public part that does not match the full state",
        )
    return state, public_state


def _check_public_part(reader: SqliteReader, public_state: ChannelState) -> None:
    """Raise TrustError if the public part lists both public and private releases.

    Non-members need that part to follow the public releases, but must not learn the names of
    private ones.
    """
    exposed = get_private_releases(reader, public_state.origin) & public_state.idents
    if exposed and public_state.idents - exposed:
        raise TrustError(
            f"state of channel {public_state.channel} of {public_state.origin}",
            "would expose the names of private releases to non-members",
            next="sign the channel with the same version of stead as the depot",
        )

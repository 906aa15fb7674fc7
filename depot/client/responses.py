"""Parse a depot's JSON responses about packages, channels, keys and origins.

The format is that of Habitat's Builder. The parsers take bytes and return immutable values. A
malformed response raises a FormatError that identifies the request. Unknown fields are ignored, so
that newer depots can add fields.

Each parser is named after what it parses: `package`, `ident`, `page` and so on. In all of them,
`raw` is the response body, and `thing` is the subject of any error message, such as "keys of acme".

Package signatures are verified in hart/artifact.py.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from depot import routes
from depot.channels import NAME_PATTERN as CHANNEL
from hart.ident import Ident
from steadlib.errors import FormatError, SteadError

CHECKSUM = re.compile(r"[0-9a-f]{64}")
NOTICE_SHOWN = 500  # The maximum number of characters to show from a yank or deprecation reason.
VERSION = re.compile(r"[0-9]{1,3}(?:\.[0-9]{1,3})+")  # For example, 2.36.
REVISION = re.compile(r"[0-9]{14}")  # A key's revision is a timestamp, YYYYMMDDHHMMSS.
# The advice for a response that cannot have come from a depot.
IS_DEPOT: Final = "check that --url or STEAD_DEPOT_URL points to a depot"


@dataclass(frozen=True, slots=True, kw_only=True)
class RemotePackage:
    """A depot's record of one release.

    `checksum` is the BLAKE2b-256 checksum of the whole artifact. `size` is its size in bytes, or
    None if unknown. `deps` lists the direct dependencies, and `tdeps` also the indirect ones.
    """

    ident: Ident
    target: str
    checksum: str
    deps: tuple[Ident, ...]
    tdeps: tuple[Ident, ...]
    channels: tuple[str, ...]
    size: int | None
    visibility: str
    package_type: str
    # Warnings for users that the release is yanked or the package is deprecated.
    notices: tuple[str, ...] = ()
    yanked: bool = False
    # The channel whose signed state, according to the depot, revokes this release's signing key.
    revoked_in: str | None = None
    c_library: str | None = None  # The version of the C library that hosts need.


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoteChannel:
    """A channel that contains a release. `promoted_at` is the depot's unparsed timestamp."""

    name: str
    promoted_at: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Notice:
    """The reason why a release was yanked or a package (`origin/name`) was deprecated.

    `successor` is the package to use instead, if there is one.
    """

    package: str
    reason: str
    successor: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class OriginNotices:
    """An origin's notices, keyed by package.

    `revoked_in` lists the channels whose signed states revoke keys.
    """

    notices: Mapping[str, Notice]
    revoked_in: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoteOrigin:
    name: str
    owner: str
    default_visibility: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ResponsePage:
    """One page of a listing. `next_start` is None on the last page."""

    rows: tuple[Any, ...]
    next_start: int | None


def decode(raw: bytes, thing: str) -> Any:
    """Decode a JSON response, or raise FormatError if it is invalid."""
    try:
        return json.loads(raw)
    except (ValueError, RecursionError) as error:
        # ValueError also covers invalid UTF-8 and numbers with too many digits.
        raise not_a_depot(thing, "the response is not JSON") from error


def package(raw: bytes, thing: str) -> RemotePackage:
    """Parse the record of a release."""
    data = _require_object(decode(raw, thing), thing)
    size = data.get("size")
    if size is not None and (not isinstance(size, int) or isinstance(size, bool) or size < 0):
        raise _build_field_error(thing, "size")
    checksum = text_of(data, "checksum", thing).lower()
    if not CHECKSUM.fullmatch(checksum):
        raise _build_field_error(thing, "checksum")
    return RemotePackage(
        ident=ident(data.get("ident"), thing, full=True),
        target=text_of(data, "target", thing),
        checksum=checksum,
        deps=_parse_idents(data, "deps", thing),
        tdeps=_parse_idents(data, "tdeps", thing),
        channels=tuple(
            name
            for name in _require_list(data.get("channels") or [], thing)
            if isinstance(name, str)
        ),
        size=size,
        visibility=str(data.get("visibility") or "public"),
        package_type=str(data.get("package_type") or "Standard"),
        notices=_format_notices(data, thing),
        yanked=isinstance(data.get("yanked"), str),
        revoked_in=_get_matching_text(data, "revoked_in", CHANNEL),
        c_library=_get_matching_text(data, "c_library", VERSION),
    )


def _get_matching_text(data: Mapping[str, Any], name: str, pattern: re.Pattern[str]) -> str | None:
    """Return an optional field if it is a string that matches the pattern, or else None."""
    value = data.get(name)
    if isinstance(value, str) and pattern.fullmatch(value):
        return value
    return None


def _format_notices(data: Mapping[str, Any], thing: str) -> tuple[str, ...]:
    """Format a record's yank and deprecation warnings, with the maintainers' reasons."""
    messages = []
    release = ident(data.get("ident"), thing)
    if isinstance(reason := data.get("yanked"), str):
        messages.append(f"{release} was yanked{_format_reason(reason)}")
    if isinstance(deprecation := data.get("deprecated"), dict):
        message = f"{release.family} is deprecated{_format_reason(deprecation.get('reason'))}"
        if successor := deprecation.get("successor"):
            message += f"; use {_sanitize_text(successor)} instead"
        messages.append(message)
    return tuple(messages)


def _format_reason(text: object) -> str:
    reason = _sanitize_text(text)
    return f": {reason}" if reason else ""


def _sanitize_text(text: object) -> str:
    """Truncate a text from the depot for display. Return "" unless it is a printable string."""
    if isinstance(text, str) and text.isprintable():
        return text[:NOTICE_SHOWN]
    return ""


def heads(raw: bytes, thing: str) -> list[Ident]:
    """Parse the list of the newest release of each package in a channel."""
    data = _require_object(decode(raw, thing), thing)
    return [ident(row, thing, full=True) for row in _require_list(data.get("data"), thing)]


def notices(raw: bytes, thing: str) -> OriginNotices:
    data = _require_object(decode(raw, thing), thing)
    entries = [notice(row, thing) for row in _require_list(data.get("data"), thing)]
    channels = [
        name
        for name in _require_list(data.get("revoked_in") or [], thing)
        if isinstance(name, str) and CHANNEL.fullmatch(name)
    ]
    return OriginNotices(
        notices={entry.package: entry for entry in entries}, revoked_in=tuple(channels)
    )


def notice(value: Any, thing: str) -> Notice:
    data = _require_object(value, thing)
    try:
        package = Ident.parse(text_of(data, "package", thing))
        successor_name = None
        if data.get("successor") is not None:
            successor_name = str(Ident.parse(text_of(data, "successor", thing)))
    except SteadError as error:
        raise _build_field_error(thing, "package") from error
    return Notice(
        package=str(package), reason=str(data.get("reason") or ""), successor=successor_name
    )


def page(raw: bytes, thing: str) -> ResponsePage:
    """Parse one page of a listing without validating its rows."""
    data = _require_object(decode(raw, thing), thing)
    rows = _require_list(data.get("data"), thing)
    for name in ("range_end", "total_count"):
        if not isinstance(data.get(name), int):
            raise _build_field_error(thing, name)
    return ResponsePage(rows=tuple(rows), next_start=routes.next_start(data))


def ident(value: Any, thing: str, *, full: bool = False) -> Ident:
    """Parse an ident object. Its version and release may be null unless `full` is true."""
    data = _require_object(value, thing)
    parts = [data.get(name) for name in ("origin", "name", "version", "release")]
    origin_name, package_name, version, release = parts
    has_wrong_type = any(part is not None and not isinstance(part, str) for part in parts)
    if has_wrong_type or origin_name is None or package_name is None:
        raise _build_field_error(thing, "ident")
    try:
        parsed = Ident(str(origin_name), str(package_name), version, release)
    except SteadError as error:
        raise _build_field_error(thing, "ident") from error
    if full and not parsed.is_full:
        raise _build_field_error(thing, "ident")
    return parsed


def platforms(row: Any, thing: str) -> list[str]:
    """Return the targets of the release in a listing row."""
    return [
        target
        for target in _require_list(_require_object(row, thing).get("platforms") or [], thing)
        if isinstance(target, str)
    ]


def is_marked(row: Any, word: str) -> bool:
    """Return whether a listing row has a flag such as `yanked` or `private` set."""
    return isinstance(row, dict) and bool(row.get(word))


def channels(raw: bytes, thing: str) -> list[RemoteChannel]:
    """Parse the channel list of a release or an origin."""
    rows = [_require_object(row, thing) for row in _require_list(decode(raw, thing), thing)]
    return [
        RemoteChannel(
            name=text_of(row, "name", thing), promoted_at=str(row.get("promoted_at") or "")
        )
        for row in rows
    ]


def origin(raw: bytes, thing: str) -> RemoteOrigin:
    data = _require_object(decode(raw, thing), thing)
    owner = data.get("owner_account") or data.get("owner_id") or ""
    return RemoteOrigin(
        name=text_of(data, "name", thing),
        owner=str(owner),
        default_visibility=str(data.get("default_package_visibility") or "public"),
    )


def revisions(raw: bytes, thing: str) -> list[str]:
    """Parse the revisions of an origin's public keys, which the depot lists newest first."""
    key_revisions = [
        text_of(_require_object(row, thing), "revision", thing)
        for row in _require_list(decode(raw, thing), thing)
    ]
    if not all(REVISION.fullmatch(revision) for revision in key_revisions):
        raise _build_field_error(thing, "revision")
    return key_revisions


def not_a_depot(thing: str, cause: str) -> FormatError:
    """Build the error for a response that cannot have come from a depot."""
    return FormatError(thing, cause, next=IS_DEPOT)


def _build_field_error(thing: str, field: str) -> FormatError:
    return not_a_depot(thing, f"the response has no valid {field!r}")


def _require_object(value: Any, thing: str) -> Mapping[str, Any]:
    if not isinstance(value, dict):
        raise _build_field_error(thing, "object")
    return value


def _require_list(value: Any, thing: str) -> list[Any]:
    if not isinstance(value, list):
        raise _build_field_error(thing, "list")
    return value


def text_of(data: Any, name: str, thing: str, *, empty: bool = False) -> str:
    """Return a string field of a JSON object, or raise FormatError if there is none.

    An empty string is accepted only if `empty` is true.
    """
    value = data.get(name) if isinstance(data, dict) else None
    if not isinstance(value, str) or not (value or empty):
        raise _build_field_error(thing, name)
    return value


def _parse_idents(data: Mapping[str, Any], name: str, thing: str) -> tuple[Ident, ...]:
    return tuple(ident(value, thing, full=True) for value in _require_list(data.get(name), thing))

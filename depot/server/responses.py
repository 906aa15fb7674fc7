"""Serialization of catalog records to the JSON of Habitat's Builder API.

IDs are strings, and times are in ISO 8601 format without a time zone. Every field of the API is
included, because Habitat's client requires them all.

An error response has a plain text body, which Habitat's client prints. Clients that accept
`application/problem+json` get a problem document instead.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from functools import lru_cache, partial
from typing import Any, Final

from aiohttp import web

from depot import routes
from depot.server.database.catalog import (
    CatalogPage,
    Channel,
    ChannelMembership,
    ListingEntry,
    OriginRecord,
    Package,
    PackageVersion,
)
from hart.ident import Ident
from hart.installed.c_library import parse_required_glibc
from steadlib.errors import SteadError
from steadlib.messages import to_plain

ROWS_PER_CHUNK: Final = 200  # The number of rows encoded per call to the JSON encoder.


def json_response(
    data: Any, *, status: int = 200, headers: Mapping[str, str] | None = None
) -> web.Response:
    """Build a JSON response."""
    return web.Response(
        status=status,
        body=encode_json(data).encode(),
        content_type="application/json",
        headers=headers,
    )


def encode_json(data: Any) -> str:
    """Encode data as JSON.

    The encoder holds the GIL, so long lists of rows are encoded in chunks to let other threads run.
    """
    encode = partial(json.dumps, separators=(",", ":"), default=to_plain)
    rows = data.get("data") if isinstance(data, dict) else None
    if not isinstance(rows, list) or len(rows) <= ROWS_PER_CHUNK:
        return encode(data)
    # Strip the brackets from each encoded chunk, and splice the rows into an empty `data` list.
    pieces = ",".join(
        encode(rows[start : start + ROWS_PER_CHUNK])[1:-1]
        for start in range(0, len(rows), ROWS_PER_CHUNK)
    )
    return encode(data | {"data": []}).replace('"data":[]', f'"data":[{pieces}]', 1)


def empty_response(status: int = 200, headers: Mapping[str, str] | None = None) -> web.Response:
    """Build a response with no body and no Content-Type header."""
    response = web.Response(status=status, headers=headers)
    response.headers.pop("Content-Type", None)
    return response


def error_response(error: SteadError, *, as_problem_document: bool) -> web.Response:
    """Build an error response, as a problem document if `as_problem_document` is true."""
    status = routes.status_of(error)
    # A cached 404 would be wrong for other targets, or after an upload.
    headers = {"Cache-Control": routes.NO_CACHE}
    if status == 401:
        headers["WWW-Authenticate"] = "Bearer"
    if isinstance(retry_after_s := error.data.get("retry_after_s"), int):
        headers["Retry-After"] = str(retry_after_s)
    if isinstance(checksum := error.data.get("checksum"), str):
        headers[routes.X_CHECKSUM] = checksum
    if isinstance(allowed := error.data.get("allow"), str):
        headers["Allow"] = allowed
    if as_problem_document:
        body = json.dumps(routes.problem(error)).encode()
        return web.Response(
            status=status, body=body, content_type=routes.PROBLEM_JSON, headers=headers
        )
    text = error.data.get("text")  # Use Builder's wording if it has one for this error.
    return web.Response(
        status=status,
        text=text if isinstance(text, str) and text else _format_error(error),
        headers=headers,
    )


def _format_error(error: SteadError) -> str:
    """Format an error as its subject and cause, followed by the suggested next step, if any."""
    message = f"{error.thing}: {error.cause}"
    return f"{message}\n{error.next}" if error.next else message


def serialize_package(record: Package, *, brief: bool) -> dict[str, object]:
    """Serialize a package.

    With `brief`, the manifest and configuration are left empty, as Builder does outside its channel
    routes.
    """
    artifact = record.artifact
    return {
        "id": str(record.id),
        "owner_id": str(record.owner_id),
        "name": artifact.ident.name,
        "ident": serialize_ident(artifact.ident),
        "ident_array": [
            artifact.ident.origin,
            artifact.ident.name,
            artifact.ident.version,
            artifact.ident.release,
        ],
        "checksum": artifact.checksum,
        "manifest": "" if brief else artifact.manifest,
        "config": "" if brief else artifact.config,
        "target": artifact.target,
        "deps": _serialize_idents(artifact.deps),
        "tdeps": _serialize_idents(artifact.tdeps),
        "build_deps": _serialize_idents(artifact.build_deps),
        "build_tdeps": _serialize_idents(artifact.build_tdeps),
        "exposes": list(artifact.exposes),
        "visibility": record.visibility,
        **_serialize_times(record),
        "origin": artifact.ident.origin,
        "package_type": artifact.package_type,
        "channels": list(record.channels),
        "is_a_service": artifact.is_a_service,
        "size": artifact.size,
        "c_library": parse_required_glibc(artifact.manifest),
    }


def key_file_response(name: str, text: str) -> web.Response:
    """Build a response that downloads a key as a file."""
    headers = {
        "Content-Disposition": f'attachment; filename="{name}"',
        routes.X_FILENAME: name,
        "Cache-Control": routes.NO_CACHE,
    }
    return web.Response(text=text, headers=headers)


def _serialize_times(record: Package | OriginRecord | Channel) -> dict[str, str]:
    return {
        "created_at": routes.timestamp(record.created_us),
        "updated_at": routes.timestamp(record.updated_us),
    }


def serialize_ident(value: Ident) -> dict[str, str | None]:
    return {
        "origin": value.origin,
        "name": value.name,
        "version": value.version,
        "release": value.release,
    }


def _serialize_idents(texts: Sequence[str]) -> list[dict[str, str | None]]:
    return [_serialize_ident_text(text) for text in texts]


@lru_cache(maxsize=4096)
def _serialize_ident_text(text: str) -> dict[str, str | None]:
    """Serialize an ident string. This is cached because many packages share dependencies."""
    return serialize_ident(Ident.parse(text))


# Reading the fields by name is ten times faster than `asdict`.
_LISTING_FIELDS: Final = tuple(ListingEntry.__dataclass_fields__)


def _build_extra_fields(row: ListingEntry, page: CatalogPage) -> dict[str, object]:
    """Return the fields that Stead adds to Builder's listing rows."""
    if newest := page.newest.get((row.origin, row.name)):
        return {"newest": newest}
    ident = f"{row.origin}/{row.name}/{row.version}/{row.release}"
    fields: dict[str, object] = {}
    if ident in page.yanked:
        fields["yanked"] = True
    if ident in page.private:
        fields["private"] = True
    return fields


def page_response(page: CatalogPage, *, start: int) -> web.Response:
    """Build the response for one page of a listing.

    Call this from the catalog's reader thread, as for every response that can have thousands of
    rows, so that encoding it does not block other requests.
    """
    rows = [
        {name: getattr(row, name) for name in _LISTING_FIELDS} | _build_extra_fields(row, page)
        for row in page.rows
    ]
    body = routes.page(rows, start=start, total=page.total)
    return json_response(body, status=routes.page_status(body))


def serialize_version(row: PackageVersion, origin: str, name: str) -> dict[str, object]:
    return {
        **asdict(row),
        "origin": origin,
        "name": name,
        "release_count": str(row.release_count),
    }


def serialize_membership(record: ChannelMembership) -> dict[str, str]:
    return {
        "name": record.channel,
        "created_at": routes.timestamp(record.created_us),
        "promoted_at": routes.timestamp(record.promoted_us),
    }


def serialize_created_origin(origin: OriginRecord) -> dict[str, str]:
    return {
        "owner_id": str(origin.owner_id),
        "name": origin.name,
        **_serialize_times(origin),
        "default_package_visibility": origin.visibility,
    }


def serialize_origin(origin: OriginRecord) -> dict[str, str | None]:
    return {
        "owner_id": str(origin.owner_id),
        "name": origin.name,
        "private_key_name": f"{origin.name}-{origin.secret_key}" if origin.secret_key else None,
        "default_package_visibility": origin.visibility,
        "owner_account": origin.owner,
    }


def serialize_channel(record: Channel) -> dict[str, str]:
    return {
        "id": str(record.id),
        "owner_id": str(record.owner_id),
        "name": record.name,
        **_serialize_times(record),
        "origin": record.origin,
    }

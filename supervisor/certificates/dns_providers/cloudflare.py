"""A DNS provider that uses Cloudflare's API v4 with an API token.

Cloudflare stores each value of a TXT record as a separate record.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import quote, urlencode

from steadlib.errors import DeniedError, InputError, NotFoundError, UnavailableError
from steadlib.fields import Fields
from steadlib.http.network_error import describe_network_error
from steadlib.http.session import HttpClient
from supervisor.certificates.dns_providers.provider import TTL_S, ProviderHost
from supervisor.certificates.dns_providers.visibility import (
    DnsServer,
    list_candidate_zones,
    public_servers,
)

API_URL: Final = "https://api.cloudflare.com/client/v4"
SERVICE_NAME: Final = "Cloudflare"
REQUEST_TIMEOUT_S: Final = 30.0
RESPONSE_MAX: Final = 1 << 20  # In bytes. A page of 100 records is about 50 KiB.
# The error codes for a record that already exists, left behind by a killed order.
ALREADY_EXISTS_CODES: Final = (81057, 81058)
MALFORMED_TOKEN: Final = 6003  # An error code that comes with HTTP status 400.
PERMISSIONS_HINT: Final = (
    "run `stead certificate dns` with an API token that has Zone:Zone:Read and Zone:DNS:Edit for "
    "this zone"
)


class Cloudflare:
    def __init__(self, token: str, environ: Mapping[str, str]) -> None:
        self._token = token
        self._environ = environ

    async def add(self, name: str, text: str) -> Sequence[DnsServer]:
        zone = await self._find_zone(name)
        await self._call(
            "POST",
            records_path(zone),
            {"type": "TXT", "name": name, "content": f'"{text}"', "ttl": TTL_S},
        )
        return public_servers(zone.texts("name_servers"))

    async def remove(self, name: str, text: str) -> None:
        path = records_path(await self._find_zone(name))
        for record in await self._list(path, {"type": "TXT", "name.exact": name}):
            if (record.text("name"), record.text("content").strip('"')) == (name, text):
                await self._call("DELETE", f"{path}/{quote(record.text('id'), safe='')}")

    async def _find_zone(self, name: str) -> Fields:
        # Skip the first candidate, which is the record's own name.
        for zone in list_candidate_zones(name)[1:]:
            for active_zone in await self._list("/zones", {"name": zone, "status": "active"}):
                return active_zone
        raise NotFoundError(
            SERVICE_NAME,
            f"has no active zone for {name} that this token can access",
            next=PERMISSIONS_HINT,
        )

    async def _list(self, path: str, query: Mapping[str, str]) -> list[Fields]:
        result = await self._call("GET", f"{path}?{urlencode(query)}")
        if not isinstance(result, list):
            return []
        return [Fields(item, f"response from {SERVICE_NAME}") for item in result]

    async def _call(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> Any:
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        data = json.dumps(body).encode() if body else None
        try:
            async with HttpClient(timeout_s=REQUEST_TIMEOUT_S, environ=self._environ) as client:
                response = await client.request(
                    method, f"{API_URL}{path}", limit=RESPONSE_MAX, headers=headers, data=data
                )
        except OSError as error:
            raise UnavailableError(
                SERVICE_NAME,
                f"is not responding: {describe_network_error(error)}",
                next="check that this host can reach the Cloudflare API",
            ) from None
        return parse_result(response.status, response.body)


def records_path(zone: Fields) -> str:
    return f"/zones/{quote(zone.text('id'), safe='')}/dns_records"


def parse_result(status: int, body: bytes) -> Any:
    """Return the `result` field of an API response, or raise SteadError."""
    try:
        document = json.loads(body)
    except ValueError:
        document = None
    match document:
        case {"success": True, "result": result}:
            return result
        case {"errors": [{"code": int(code), "message": str(message)}, *_]}:
            if code in ALREADY_EXISTS_CODES:
                return None
            if status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN) or code == MALFORMED_TOKEN:
                raise DeniedError(
                    SERVICE_NAME, f"rejected the token: {message} ({code})", next=PERMISSIONS_HINT
                )
            if status < HTTPStatus.INTERNAL_SERVER_ERROR and status != HTTPStatus.TOO_MANY_REQUESTS:
                raise InputError(SERVICE_NAME, f"rejected the request: {message} ({code})")
        case _:
            pass
    raise UnavailableError(
        SERVICE_NAME,
        f"returned no result (HTTP status {status})",
        next="try again when the Cloudflare API is available",
    )


def open_provider(settings: Fields, host: ProviderHost) -> Cloudflare:
    return Cloudflare(settings.text("token"), host.environ)

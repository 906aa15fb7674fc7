"""Obtain depot access tokens by proving this host's AWS role.

A token is fetched before the first request, renewed before it expires and kept only in memory. A
failed renewal is ignored as long as the current token is valid. No AWS library is loaded and no AWS
service is contacted until the first request that uses this sign-in method.

role_proof.py defines what the host signs, and `stead depot aws-role` configures which roles the
depot accepts.
"""

from __future__ import annotations

import asyncio
import json
import os
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from msgspec import Struct

from depot import role_proof, routes
from depot.client import responses
from depot.client.requests import DepotRequest, DepotResponse
from steadlib.clouds.cloud import open_cloud
from steadlib.clouds.registry import Feature
from steadlib.errors import DeniedError, NotFoundError, SteadError

RENEWAL_RETRY_S: Final = 60.0  # The delay between attempts to renew a token that is still valid.
SendRequest = Callable[[DepotRequest], Awaitable[DepotResponse]]
SIGN_IN_DESCRIPTION = f"sign-in with {role_proof.AWS_STS}"


class CachedToken(Struct, frozen=True, kw_only=True):
    """A cached token with its expiry time (`expires_at_s`) and renewal time (`renew_at_s`).

    Both times are in seconds since the host booted.
    """

    text: str
    expires_at_s: float
    renew_at_s: float

    @classmethod
    def from_lifetime(cls, text: str, lifetime_s: float, now_s: float) -> CachedToken:
        """Create a token that is due for renewal after three quarters of its lifetime."""
        return cls(text=text, expires_at_s=now_s + lifetime_s, renew_at_s=now_s + lifetime_s * 0.75)

    def postpone_renewal(self, now_s: float) -> CachedToken | None:
        """Return a copy with the renewal postponed, or None if the token has expired."""
        if now_s >= self.expires_at_s:
            return None
        return CachedToken(
            text=self.text, expires_at_s=self.expires_at_s, renew_at_s=now_s + RENEWAL_RETRY_S
        )


class RoleTokens:
    """A process's cache of role tokens, keyed by depot URL."""

    def __init__(self, environ: Mapping[str, str] = os.environ) -> None:
        self._environ = environ
        self._tokens: dict[str, CachedToken] = {}
        # The lock makes a supervisor's concurrent requests share one token fetch.
        self._lock = asyncio.Lock()

    async def get_token(self, url: str, send_request: SendRequest) -> str:
        """Return a valid token for the depot at `url`, fetching one if necessary.

        `send_request` sends an unauthenticated request to the depot. Raise DeniedError or
        UnavailableError if no token can be obtained.
        """
        async with self._lock:
            token = self._tokens.get(url)
            if token is None or _now_s() >= token.renew_at_s:
                try:
                    token = await self._fetch(url, send_request)
                except SteadError:
                    if token is not None:
                        token = token.postpone_renewal(_now_s())
                    if token is None:
                        raise
                self._tokens[url] = token
            return token.text

    def discard_token(self, url: str, text: str) -> None:
        """Discard a token that the depot rejected, for example because its rule changed."""
        if (token := self._tokens.get(url)) and token.text == text:
            del self._tokens[url]

    async def _fetch(self, url: str, send_request: SendRequest) -> CachedToken:
        address = role_proof.extract_address(url)
        # The signature is bound to the depot's address, so that no other depot can reuse it.
        cloud = open_cloud(Feature.IDENTITY, role_proof.AWS_STS, self._environ)
        try:
            signature_fields = await cloud.sign(role_proof.compute_binding(address))
        finally:
            await cloud.close()
        body = json.dumps({"depot": address, **signature_fields}).encode()
        requested_s = _now_s()
        try:
            response = await send_request(
                DepotRequest(routes.ROLE_SIGN_IN, {}, SIGN_IN_DESCRIPTION, body=body)
            )
        except DeniedError as error:
            error.next = "on the depot's host: stead depot aws-role list"
            raise
        except NotFoundError:
            cause = f"is not supported by the depot at {url}"
            raise NotFoundError(
                SIGN_IN_DESCRIPTION, cause, next="upgrade Stead on the depot's host, or use a token"
            ) from None
        payload = responses.decode(response.body, SIGN_IN_DESCRIPTION)
        if (
            not isinstance(payload, dict)
            or not isinstance(payload.get("token"), str)
            or not isinstance(payload.get("lasts_s"), int)
        ):
            raise responses.not_a_depot(SIGN_IN_DESCRIPTION, "the response has no valid token")
        return CachedToken.from_lifetime(
            payload["token"], lifetime_s=payload["lasts_s"], now_s=requested_s
        )


def _now_s() -> float:
    """Return a monotonic time in seconds that keeps advancing while the host is suspended."""
    # On macOS, CLOCK_MONOTONIC itself keeps counting while the machine sleeps.
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))

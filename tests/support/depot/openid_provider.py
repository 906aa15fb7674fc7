"""A minimal, configurable OpenID Connect provider that listens on loopback."""

from __future__ import annotations

import base64
import html
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import cache
from typing import Any
from urllib.parse import parse_qs, unquote, urlencode, urlsplit

from aiohttp import web

SUBJECT = "8f14e45f-ceea"
SECRET = "s3cr%t"  # "%" must be percent-encoded in the Authorization header.


@cache
def get_signing_key() -> Any:
    from joserfc.jwk import RSAKey

    return RSAKey.generate_key(2048, {"kid": "1"})


def sign_claims(claims: dict[str, Any]) -> str:
    from joserfc import jwt

    return jwt.encode({"alg": "RS256", "kid": "1"}, claims, get_signing_key())


class LoopbackProvider:
    """A fake OpenID Connect provider with a single user.

    It accepts one client authentication method, but can advertise others. The user's claims are
    configured separately for the ID token and the UserInfo endpoint.
    """

    def __init__(
        self,
        *,
        auth_method: str = "client_secret_basic",
        advertised_methods: list[str] | None = None,
        token_claims: dict[str, Any] | None = None,
        userinfo_claims: dict[str, Any] | None = None,
        signs_userinfo: bool = False,
        keys: tuple[dict[str, Any], ...] = (),
    ) -> None:
        self.auth_method, self.advertised_methods, self.keys, self.signs_userinfo = (
            auth_method,
            advertised_methods,
            keys,
            signs_userinfo,
        )
        self.token_claims, self.userinfo_claims = token_claims or {}, userinfo_claims
        self.issuer, self.nonce, self.requests = "", "", list[str]()

    async def configuration(self, _: web.Request) -> web.Response:
        names = [
            "authorization_endpoint",
            "token_endpoint",
            "jwks_uri",
            *(["userinfo_endpoint"] if self.userinfo_claims is not None else []),
        ]
        metadata: dict[str, Any] = {
            "issuer": self.issuer,
            **{name: f"{self.issuer}/{name}" for name in names},
        }
        return web.json_response(
            metadata
            | (
                {}
                if self.advertised_methods is None
                else {"token_endpoint_auth_methods_supported": self.advertised_methods}
            )
        )

    async def authorize(self, request: web.Request) -> web.Response:
        """Show a page with a link that signs the user in and returns to the client."""
        self.sign_in(str(request.url))
        result = urlencode({"code": "1", "state": request.query["state"]})
        target = html.escape(f"{request.query['redirect_uri']}?{result}")
        page = f'<link rel="icon" href="data:,"><a href="{target}">Continue</a>'
        return web.Response(text=page, content_type="text/html")

    async def token(self, request: web.Request) -> web.Response:
        form = await request.post()
        basic = base64.b64decode(
            request.headers.get("Authorization", "").removeprefix("Basic ")
        ).decode()
        sent = {
            "client_secret_basic": unquote(basic.partition(":")[2]),
            "client_secret_post": form.get("client_secret"),
        }
        self.requests.append(", ".join(name for name, value in sent.items() if value))
        if sent.get(self.auth_method) != SECRET:
            return web.json_response({"error": "invalid_client"}, status=401)
        claims = self.base_claims | {"nonce": self.nonce, "exp": 4_000_000_000} | self.token_claims
        return web.json_response(
            {"id_token": sign_claims(claims), "access_token": "a", "token_type": "Bearer"}
        )

    async def userinfo(self, request: web.Request) -> web.Response:
        self.requests.append("userinfo")
        if self.userinfo_claims is None or request.headers.get("Authorization") != "Bearer a":
            return web.json_response({}, status=401)
        if self.signs_userinfo:
            return web.Response(
                text=sign_claims(self.base_claims | self.userinfo_claims),
                content_type="application/jwt",
            )
        return web.json_response({"sub": SUBJECT} | self.userinfo_claims)

    async def key_set(self, _: web.Request) -> web.Response:
        return web.json_response({"keys": [*self.keys, get_signing_key().as_dict(private=False)]})

    @property
    def base_claims(self) -> dict[str, Any]:
        return {"iss": self.issuer, "aud": "stead", "sub": SUBJECT}

    def sign_in(self, page: str) -> None:
        """Simulate a sign-in at the authorization URL by recording its nonce."""
        self.nonce = parse_qs(urlsplit(page).query)["nonce"][0]


@asynccontextmanager
async def running_provider(provider: LoopbackProvider) -> AsyncIterator[LoopbackProvider]:
    app = web.Application()
    app.router.add_get("/.well-known/openid-configuration", provider.configuration)
    app.router.add_get("/authorization_endpoint", provider.authorize)
    app.router.add_post("/token_endpoint", provider.token)
    app.router.add_get("/userinfo_endpoint", provider.userinfo)
    app.router.add_get("/jwks_uri", provider.key_set)
    runner = web.AppRunner(app)
    await runner.setup()
    try:
        site = web.TCPSite(runner, "127.0.0.1", 0)
        await site.start()
        provider.issuer = f"http://127.0.0.1:{runner.addresses[0][1]}"
        yield provider
    finally:
        await runner.cleanup()

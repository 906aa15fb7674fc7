"""A small OpenID Connect provider on loopback, which answers in the form that a test chooses."""

from __future__ import annotations

import base64
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import cache
from typing import Any
from urllib.parse import parse_qs, unquote, urlsplit

from aiohttp import web

SUBJECT = "8f14e45f-ceea"
SECRET = "s3cr%t"  # the header quotes one of the characters


@cache
def key() -> Any:
    from joserfc.jwk import RSAKey

    return RSAKey.generate_key(2048, {"kid": "1"})


def signed(claims: dict[str, Any]) -> str:
    from joserfc import jwt

    return jwt.encode({"alg": "RS256", "kid": "1"}, claims, key())


class LoopbackProvider:
    """`takes`: how it wants the client's secret; `lists`: which ways it names. `in_token`,
    `at_userinfo`: claims about the person.
    """

    def __init__(
        self,
        *,
        takes: str = "client_secret_basic",
        lists: list[str] | None = None,
        in_token: dict[str, Any] | None = None,
        at_userinfo: dict[str, Any] | None = None,
        signs_userinfo: bool = False,
        keys: tuple[dict[str, Any], ...] = (),
    ) -> None:
        self.takes, self.lists, self.keys, self.signs_userinfo = takes, lists, keys, signs_userinfo
        self.in_token, self.at_userinfo = in_token or {}, at_userinfo
        self.issuer, self.nonce, self.asked = "", "", list[str]()

    async def configuration(self, _: web.Request) -> web.Response:
        names = [
            "authorization_endpoint",
            "token_endpoint",
            "jwks_uri",
            *(["userinfo_endpoint"] if self.at_userinfo is not None else []),
        ]
        said: dict[str, Any] = {
            "issuer": self.issuer,
            **{name: f"{self.issuer}/{name}" for name in names},
        }
        return web.json_response(
            said
            | ({} if self.lists is None else {"token_endpoint_auth_methods_supported": self.lists})
        )

    async def token(self, request: web.Request) -> web.Response:
        form = await request.post()
        basic = base64.b64decode(
            request.headers.get("Authorization", "").removeprefix("Basic ")
        ).decode()
        sent = {
            "client_secret_basic": unquote(basic.partition(":")[2]),
            "client_secret_post": form.get("client_secret"),
        }
        self.asked.append(", ".join(name for name, value in sent.items() if value))
        if sent.get(self.takes) != SECRET:
            return web.json_response({"error": "invalid_client"}, status=401)
        claims = self.own | {"nonce": self.nonce, "exp": 4_000_000_000} | self.in_token
        return web.json_response(
            {"id_token": signed(claims), "access_token": "a", "token_type": "Bearer"}
        )

    async def userinfo(self, request: web.Request) -> web.Response:
        self.asked.append("userinfo")
        if self.at_userinfo is None or request.headers.get("Authorization") != "Bearer a":
            return web.json_response({}, status=401)
        if self.signs_userinfo:
            return web.Response(
                text=signed(self.own | self.at_userinfo), content_type="application/jwt"
            )
        return web.json_response({"sub": SUBJECT} | self.at_userinfo)

    async def key_set(self, _: web.Request) -> web.Response:
        return web.json_response({"keys": [*self.keys, key().as_dict(private=False)]})

    @property
    def own(self) -> dict[str, Any]:
        return {"iss": self.issuer, "aud": "stead", "sub": SUBJECT}

    def sign_in(self, page: str) -> None:
        """A person signs in at the page to which the depot has led the browser."""
        self.nonce = parse_qs(urlsplit(page).query)["nonce"][0]


@asynccontextmanager
async def running(provider: LoopbackProvider) -> AsyncIterator[LoopbackProvider]:
    app = web.Application()
    app.router.add_get("/.well-known/openid-configuration", provider.configuration)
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

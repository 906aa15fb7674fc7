"""Test data and helpers for checking that no route leaks private packages."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from depot import routes
from depot.server.accounts_and_login import openid_routes, session_routes
from depot.server.web import account, actions, members, pages
from hart.ident import Ident
from hart.keys.cache import generate_signing_pair
from tests.support.depot.artifacts import RELEASE, Artifact, artifact, ident
from tests.support.depot.running_depot import DepotResponse, RunningDepot, ident_params

CORP: Final = generate_signing_pair("corp", RELEASE, seed=bytes([3]) * 32)
HTML: Final = {"Accept": "text/html"}
PRIVATE_VERSION: Final = "7.7-beta"  # This string cannot occur in a timestamp.
PROBLEM_JSON: Final = {"Accept": routes.PROBLEM_JSON}
PATH_PARAMS: Final = {
    "origin": "acme",
    "name": "lib",
    "version": "1.0",
    "release": RELEASE,
    "channel": "stable",
    "query": "a",
    "visibility": "private",
    "revision": RELEASE,
    "user": "carl",
    "account": "carl",
    "token": "x",
    "code": "x",
    "integration": "docker",
    "invitation": "1",
    "member": "0" * 32,
    "group": "ops",
}
QUERY: Final = {
    "target": "x86_64-linux",
    "from_date": "2020-1-1",
    "to_date": "2100-1-1",
    "channel": "stable",
    "keep": "1",
    "age": "0",
    "dry_run": "true",
    "since": f"1.0/{RELEASE}",
    "q": "a",
    "role": "member",
}
Endpoints = Iterator[tuple[str, str, dict[str, str]]]  # method, path, headers


def iter_endpoints(prefix: str) -> Endpoints:
    """Yield the method, path template and headers of every API route and web page."""
    for route in routes.ROUTES:
        yield route.method, prefix + route.pattern, PROBLEM_JSON
        yield route.method, prefix + route.pattern, HTML
    for pattern in pages.PAGES:
        yield "GET", pattern, HTML
    for method, pattern in (
        session_routes.PAGES
        | openid_routes.PAGES
        | actions.ACTIONS
        | members.ACTIONS
        | account.ACTIONS
    ):
        yield method, pattern, HTML


class PrivateOrigins:
    """A depot with two origins that contain private packages. alice owns acme, in which lib is
    public, while billing and one release of web are private. carl owns corp, whose only package
    is private and depends on acme/lib.
    """

    def __init__(self, depot: RunningDepot, folder: Path) -> None:
        self.depot, self.folder = depot, folder

    async def publish(self, of: Ident, token: str, **fields: object) -> Artifact:
        created = artifact(self.folder, of, **fields)  # type: ignore[arg-type]
        assert (await self.depot.upload(created, token)).status == 201
        assert (await self.depot.promote(created, "stable", token)).status == 200
        return created

    async def create(self) -> tuple[str, str]:
        """Create both origins and their packages, and return the tokens of alice and carl."""
        depot, alice, carl = (
            self.depot,
            await self.depot.create_acme_origin(),
            await self.depot.token("carl"),
        )
        await depot.request(
            routes.ORIGIN_CREATE,
            token=carl,
            json={"name": "corp", "default_package_visibility": "private"},
        )
        await depot.request(
            routes.KEY_UPLOAD, token=carl, data=CORP.public.text(), origin="corp", revision=RELEASE
        )
        lib = await self.publish(ident("lib"), alice)
        await self.publish(ident("web"), alice)
        for of in (ident("web", PRIVATE_VERSION), ident("billing")):
            created = await self.publish(of, alice, deps=(lib.ident,), tdeps=(lib.ident,))
            assert (
                await depot.request(
                    routes.VISIBILITY,
                    token=alice,
                    visibility="private",
                    **ident_params(created.ident),
                )
            ).status == 200
        secret = await self.publish(
            Ident("corp", "payroll", "1.0", RELEASE),
            carl,
            key=CORP,
            deps=(lib.ident,),
            tdeps=(lib.ident,),
        )
        for of, token in ((lib.ident, alice), (secret.ident, carl)):
            notice = {"reason": "old", "successor": "acme/billing" if token == alice else None}
            put = await depot.request(
                routes.PACKAGE_NOTICE, token=token, json=notice, origin=of.origin, name=of.name
            )
            assert put.status == 204
        return alice, carl

    async def add_former_member(self, alice: str) -> str:
        """Return the token of a former member who once promoted a private package."""
        depot, mia = self.depot, await self.depot.token("mia")
        created = await depot.request(
            routes.INVITE, token=alice, origin="acme", user="mia", query={"role": "maintainer"}
        )
        assert (
            await depot.request(
                routes.INVITATION_ACCEPT, token=mia, origin="acme", invitation=created.json["id"]
            )
        ).status == 204
        for route in (routes.DEMOTE, routes.PROMOTE):
            moved = await depot.request(
                route,
                token=mia,
                query={"target": "x86_64-linux"},
                channel="stable",
                **ident_params(ident("billing")),
            )
            assert moved.status == 200
        assert (
            await depot.request(routes.USER_REMOVE, token=alice, origin="acme", user="mia")
        ).status == 204
        return mia

    async def request(
        self,
        method: str,
        path: str,
        headers: dict[str, str],
        token: str | None,
        base_query: dict[str, str] = QUERY,
        **more: str,
    ) -> DepotResponse:
        """Send a request, filling the path template with example values."""
        auth_headers = {"Authorization": f"Bearer {token}"} if token else {}
        values = PATH_PARAMS | more
        query = base_query | {"ident": f"{values['origin']}/{values['name']}"}
        url = self.depot.url + path.format_map(values)
        body = {} if method != "GET" else None
        async with self.depot.session.request(
            method,
            url,
            headers=headers | auth_headers,
            params=query,
            json=body,
            allow_redirects=False,
        ) as response:
            return DepotResponse(response.status, response.headers, await response.read())


def dump_response(answer: DepotResponse) -> str:
    """Return the headers (except Date) and body of a response as one searchable string."""
    headers = {name: text for name, text in answer.headers.items() if name != "Date"}
    return json.dumps(headers) + answer.data.decode(errors="replace")

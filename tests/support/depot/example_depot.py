"""A depot with realistic content, for tests of the web pages and for manual inspection.

To serve it and print its address and accounts, run:

    python -m tests.support.depot.example_depot

It has an origin with all roles, a package with 60 releases, private, yanked and deprecated ones, a
release that waits for a second approval, a signed channel, tokens about to expire, and texts with
markup, right-to-left script and emoji.
"""

from __future__ import annotations

import asyncio
import tempfile
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from depot import routes
from depot.channel_state import ChannelState, sign
from depot.server.accounts_and_login import passwords
from depot.server.store import now_us
from hart.ident import Ident
from hart.keys.cache import SecretSigningKey, generate_signing_pair
from tests.support.depot.artifacts import KEY, RELEASE, artifact
from tests.support.depot.running_depot import RunningDepot, ident_params, running_depot

PASSWORD: Final = "only for looking"
HOUR_US: Final = 3_600_000_000
MARKUP: Final = "<img src=x onerror=alert(1)> <b>bold</b> & \"quotes\" 'too'"
LONG_NAME: Final = (
    "a-package-whose-name-is-as-long-as-somebody-could-make-it-without-thinking-of-phones"
)
ROLES: Final = {
    "bob": "maintainer",
    "carol": "administrator",
    "dave": "member",
    "eve": "readonly_member",
}
STABLE: Final = {"origin": "acme", "channel": "stable"}


@dataclass(frozen=True, slots=True)
class Example:
    """The token of each account, and the releases of acme/web, oldest first."""

    tokens: dict[str, str]
    releases: list[Ident]


def make_manifest(name: str, description: str) -> str:
    return (
        f"# {name}\n{description}\n\n* __Maintainer__: Ada <ada@example.org>\n* __Upstream URL__: https://example.org/{MARKUP}\n"
        "* __License__: MIT Apache-2.0\n"
    )


class Publisher:
    def __init__(
        self, depot: RunningDepot, folder: Path, key: SecretSigningKey, token: str
    ) -> None:
        self._depot, self._folder, self._key, self._token = depot, folder, key, token

    async def publish(
        self,
        name: str,
        version: str,
        description: str,
        *channels: str,
        release: str = RELEASE,
        **fields: Any,
    ) -> Ident:
        release_ident = Ident(self._key.key.name, name, version, release)
        package = artifact(
            self._folder,
            release_ident,
            key=self._key,
            manifest=make_manifest(f"{release_ident.origin} / {name}", description),
            **fields,
        )
        assert (await self._depot.upload(package, self._token)).status == 201
        for channel in channels:
            assert (await self._depot.promote(package, channel, self._token)).status == 200
        return release_ident


async def populate_depot(depot: RunningDepot, folder: Path, *, releases: int = 60) -> Example:
    """Populate a depot with the example accounts, origins and packages."""
    tokens = {"ada": await depot.create_acme_origin("ada")}
    for account, role in ROLES.items():
        tokens[account] = await depot.token(account)
        params = {
            "token": tokens["ada"],
            "origin": "acme",
            "user": account,
            "query": {"role": role},
        }
        invited = await depot.request(routes.INVITE, **params)
        accepted = await depot.request(
            routes.INVITATION_ACCEPT,
            token=tokens[account],
            origin="acme",
            invitation=invited.json["id"],
        )
        assert accepted.status == 204
    tokens["mallory"] = await depot.token("mallory")
    invitation = await depot.request(
        routes.INVITE, token=tokens["ada"], origin="acme", user="mallory", query={"role": "member"}
    )
    assert invitation.status == 201
    web_releases = await _populate_acme(
        depot, Publisher(depot, folder, KEY, tokens["ada"]), tokens["ada"], releases
    )
    await _create_other_origins(depot, folder, tokens)
    await depot.token("ada", "publish:acme", "promote:acme/stable")
    hashed = passwords.hash_password(PASSWORD)
    await depot.store.write(
        lambda writer: [passwords.store_hash(writer, name, hashed) for name in tokens],
        by="(console)",
    )
    await _adjust_timestamps(depot)
    return Example(tokens, web_releases)


async def _populate_acme(
    depot: RunningDepot, acme: Publisher, token: str, releases: int
) -> list[Ident]:
    lib = await acme.publish(
        "openssl", "3.0.1", "Cryptography and TLS", "stable", default_config='title = "<script>"\n'
    )
    service_fields = {
        "deps": (lib,),
        "tdeps": (lib,),
        "exposes": (8080, 8443),
        "svc_user": "web",
        "is_service": True,
    }
    text = f"The shop's web application 🚀 {MARKUP}"
    assert (
        await depot.request(routes.CHANNEL_CREATE, token=token, origin="acme", channel="acceptance")
    ).status == 201
    web = []
    for number in range(releases):
        channels = (
            ("acceptance", "stable")
            if number < releases - 2
            else ("acceptance",)
            if number < releases - 1
            else ()
        )
        web.append(
            await acme.publish(
                "web",
                f"1.{number}.0",
                text,
                *channels,
                release=str(int(RELEASE) + number),
                **service_fields,
            )
        )
    await acme.publish(
        LONG_NAME, "2026.12.21.1234567890", "A long name. " * 30, "stable", release="20260102030406"
    )
    await acme.publish(
        "shalom", "1.0", "שלום עולם: חבילה עם טקסט מימין לשמאל (עם סימני פיסוק)!", "stable"
    )
    await acme.publish("cache", "6.2.1", "Keeps what was asked for already", "stable")
    await acme.publish(
        "cache", "6.2.2", "Keeps what was asked for already", "stable", release="20260102030406"
    )
    secret = await acme.publish("billing", "0.9", "Invoices, for members only")
    old = await acme.publish("old-web", "0.1", "The shop's first web application", "stable")
    assert (
        await depot.request(
            routes.VISIBILITY, token=token, visibility="private", **ident_params(secret)
        )
    ).status == 200
    notice = {"reason": "It loses data when the disk is full.", "successor": None}
    yanked = Ident("acme", "cache", "6.2.2", "20260102030406")
    assert (
        await depot.request(routes.RELEASE_NOTICE, token=token, json=notice, **ident_params(yanked))
    ).status == 204
    notice = {"reason": "It has a successor.", "successor": "acme/web"}
    assert (
        await depot.request(
            routes.PACKAGE_NOTICE,
            token=token,
            json=notice,
            **ident_params(replace(old, version=None, release=None)),
        )
    ).status == 204
    assert (
        await depot.request(
            routes.CHANNEL_RULES_CHANGE, token=token, json={"approvals": 2}, **STABLE
        )
    ).status == 200
    target = {"target": "x86_64-linux"}
    assert (
        await depot.request(
            routes.PROMOTE, token=token, query=target, channel="stable", **ident_params(web[-2])
        )
    ).status == 409, "the promotion should need a second approval"
    return web


async def _create_other_origins(depot: RunningDepot, folder: Path, tokens: dict[str, str]) -> None:
    """Create one origin with a signed channel, one with a single package, and an empty one."""
    for origin, account in (("harbor", "bob"), ("tools", "carol"), ("empty", "ada")):
        key = generate_signing_pair(origin, RELEASE, seed=origin.encode().ljust(32))
        token = tokens[account]
        assert (
            await depot.request(routes.ORIGIN_CREATE, token=token, json={"name": origin})
        ).status == 201
        params = {"origin": origin, "revision": key.key.revision}
        assert (
            await depot.request(routes.KEY_UPLOAD, token=token, data=key.public.text(), **params)
        ).status == 201
        if origin == "empty":
            continue
        publisher = Publisher(depot, folder, key, token)
        package = await publisher.publish(
            "redis",
            "7.2.4",
            "An in-memory database",
            "stable",
            exposes=(6379,),
            svc_user="redis",
            is_service=True,
        )
        if origin == "harbor":
            await publisher.publish(
                "redis", "7.4.0", "An in-memory database", release="20260102030406"
            )
            releases = {"x86_64-linux": frozenset({package})}
            expiry = {"expires_us": now_us() + 9 * 24 * HOUR_US, "lasts_days": 9}
            state = ChannelState(
                origin=origin, channel="stable", version=1, releases=releases, **expiry
            )
            signed = await depot.request(
                "/depot/channels/harbor/stable/state",
                method="PUT",
                token=token,
                data=sign(state, key),
            )
            assert signed.status == 201


async def _adjust_timestamps(depot: RunningDepot) -> None:
    """Spread out the publication times, and make ada's newest token expire tomorrow."""
    tomorrow_us = now_us() + 20 * HOUR_US
    await depot.store.write(
        lambda writer: (
            writer.execute(
                "UPDATE packages SET created_us = created_us - ((SELECT max(id) FROM packages) - "
                f"id) * {7 * HOUR_US}"
            ),
            writer.execute(
                "UPDATE tokens SET expires_us = ? WHERE scopes LIKE '%publish:acme%'", tomorrow_us
            ),
        ),
        by="(console)",
    )


async def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        async with running_depot(Path(directory) / "depot") as depot:
            example = await populate_depot(depot, Path(directory) / "made")
            print(
                f"{depot.url}   accounts: {', '.join(example.tokens)}   "
                f"password of each: {PASSWORD}"
            )
            await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main())

"""Tests for the HTTP routes for origins (publisher namespaces), their keys and the profile."""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from hart.keys.cache import generate_signing_pair
from tests.support.depot.artifacts import KEY, OTHER_ORIGIN_KEY, SECOND_KEY
from tests.support.depot.running_depot import running_depot

pytestmark = pytest.mark.asyncio


async def test_creator_of_an_origin_becomes_its_owner(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.token()
        created = await depot.request(routes.ORIGIN_CREATE, token=token, json={"name": "acme"})
        assert created.status == 201
        assert set(created.json) == {
            "owner_id",
            "name",
            "created_at",
            "updated_at",
            "default_package_visibility",
        }
        response = await depot.request(routes.ORIGIN_SHOW, origin="acme")
        assert response.json == {
            "owner_id": created.json["owner_id"],
            "name": "acme",
            "private_key_name": None,
            "default_package_visibility": "public",
            "owner_account": "alice",
        }
        (origin,) = (await depot.request(routes.USER_ORIGINS, token=token)).json
        assert (origin["name"], origin["package_count"]) == ("acme", "0")
        assert (await depot.request(routes.USER_ORIGINS, token=await depot.token("bob"))).json == []


async def test_creating_an_origin_requires_an_admin_token_and_a_valid_name(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.token()
        for caller_token, body, status in (
            (None, {"name": "acme"}, 401),
            (await depot.token("bob", "publish:*", "promote:*"), {"name": "acme"}, 403),
            # The depot returns 417 for an invalid name or a reserved one, such as `search`.
            (token, {"name": "Acme"}, 417),
            (token, {"name": "a/b"}, 417),
            (token, {"name": "search"}, 417),
            (token, {}, 400),
            (token, {"name": "acme", "default_package_visibility": "secret"}, 400),
            (token, {"name": "acme", "default_package_visibility": "public"}, 201),
            (token, {"name": "other", "default_package_visibility": None}, 201),
            (token, {"name": "acme"}, 409),
        ):
            assert (
                await depot.request(routes.ORIGIN_CREATE, token=caller_token, json=body)
            ).status == status, body
        assert (await depot.request(routes.ORIGIN_SHOW, origin="a")).status == 404


async def test_profile_returns_the_account_of_any_valid_token(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        response = await depot.request(routes.PROFILE, token=await depot.token("alice", "read"))
        assert (response.json["name"], response.json["id"]) == ("alice", "1")
        assert (await depot.request(routes.PROFILE)).status == 401
        assert (await depot.request(routes.USER_ORIGINS)).status == 401


async def test_uploaded_key_is_listed_and_downloaded_unchanged(tmp_path: Path) -> None:
    """Keys are listed newest first. X-Filename is the name used in the client's key cache."""
    newer = generate_signing_pair("acme", "20270101000000", seed=bytes([7]) * 32)
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        params = {"origin": "acme", "revision": newer.key.revision}
        created = await depot.request(
            routes.KEY_UPLOAD, token=token, data=newer.public.text(), **params
        )
        assert (created.status, created.data) == (201, b"/origins/acme/keys/20270101000000")
        assert created.headers["Location"] == "/v1/depot/origins/acme/keys/20270101000000"
        listed = (await depot.request(routes.KEY_LIST, origin="acme")).json
        assert listed == [
            {
                "origin": "acme",
                "revision": key.key.revision,
                "location": f"/origins/acme/keys/{key.key.revision}",
            }
            for key in (newer, KEY)
        ]
        for route, extra in (
            (routes.KEY_LATEST, {}),
            (routes.KEY_DOWNLOAD, {"revision": newer.key.revision}),
        ):
            response = await depot.request(route, origin="acme", **extra)
            assert response.data.decode() == newer.public.text()
            assert response.headers[routes.X_FILENAME] == "acme-20270101000000.pub"
            assert response.headers["Cache-Control"] == routes.NO_CACHE
        assert (
            await depot.request(routes.KEY_DOWNLOAD, origin="acme", revision="20000101000000")
        ).status == 404
        assert (await depot.request(routes.KEY_LATEST, origin="nobody")).status == 404
        assert (await depot.request(routes.KEY_LIST, origin="nobody")).json == []


async def test_publish_token_gets_409_for_a_known_key_and_cannot_add_a_new_one(
    tmp_path: Path,
) -> None:
    """Habitat's client uploads the key before each package, but a stolen token must not add
    keys.
    """
    async with running_depot(tmp_path) as depot:
        await depot.create_acme_origin()
        ci_token = await depot.token("alice", "publish:acme")

        async def upload(token: str | None, text: str, revision: str) -> int:
            return (
                await depot.request(
                    routes.KEY_UPLOAD, token=token, data=text, origin="acme", revision=revision
                )
            ).status

        assert await upload(ci_token, KEY.public.text(), KEY.key.revision) == 409
        assert await upload(ci_token, SECOND_KEY.public.text(), SECOND_KEY.key.revision) == 403
        assert await upload(None, KEY.public.text(), KEY.key.revision) == 401
        assert (
            await upload(await depot.token("mallory"), KEY.public.text(), KEY.key.revision) == 403
        )
        assert (
            await upload(
                await depot.token("alice", "publish:other"), KEY.public.text(), KEY.key.revision
            )
            == 403
        )


async def test_invalid_or_mismatched_public_key_is_rejected(tmp_path: Path) -> None:
    """The cases include a secret key and keys of another origin or revision."""
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        for text in (
            SECOND_KEY.text(),
            OTHER_ORIGIN_KEY.public.text(),
            KEY.public.text(),
            "junk",
            "",
            "x" * 10_000,
        ):
            response = await depot.request(
                routes.KEY_UPLOAD,
                token=token,
                data=text,
                origin="acme",
                revision=SECOND_KEY.key.revision,
            )
            # 413 is for the oversized text.
            assert response.status in (413, 422), text[:20]
        assert len((await depot.request(routes.KEY_LIST, origin="acme")).json) == 1

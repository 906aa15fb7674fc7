"""Tests for the HTTP routes for secret keys, origin secrets and integration credentials.

The depot encrypts them in its database, with a key that is stored in a separate file.
"""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from depot import routes
from hart.keys.encrypted_message import seal
from hart.keys.format import PublicBoxKey, generate_box_pair, parse_key
from tests.support.depot.artifacts import KEY, SECOND_KEY
from tests.support.depot.running_depot import running_depot

pytestmark = pytest.mark.asyncio

HAB = {"User-Agent": "hab/2.1.78/20260101000000 (x86_64-linux; 6.1.0)"}


def assert_encrypted_at_rest(data: Path) -> None:
    secret = KEY.text().splitlines()[-1].encode()
    assert not any(secret in path.read_bytes() for path in data.glob("depot.sqlite*"))
    (key,) = (data / "secrets").iterdir()
    assert key.stat().st_mode & 0o777 == 0o600


async def test_secret_key_round_trips_and_is_not_stored_in_plaintext(tmp_path: Path) -> None:
    """Habitat's client accepts only 200, and sends the key's full name as the revision."""
    async with running_depot(tmp_path) as depot:
        owner = await depot.create_acme_origin()
        params = {"origin": "acme", "revision": str(KEY.key)}
        assert (
            await depot.request(
                routes.SECRET_KEY_UPLOAD, token=owner, data=KEY.text(), headers=HAB, **params
            )
        ).status == 200
        assert (
            await depot.request(routes.SECRET_KEY_UPLOAD, token=owner, data=KEY.text(), **params)
        ).status == 409
        # Other clients get 201 for a new key.
        assert (
            await depot.request(
                routes.SECRET_KEY_UPLOAD, token=owner, data=SECOND_KEY.text(), **params
            )
        ).status == 201
        response = await depot.request(routes.SECRET_KEY_LATEST, token=owner, origin="acme")
        assert (response.data.decode(), response.headers[routes.X_FILENAME]) == (
            SECOND_KEY.text(),
            f"{SECOND_KEY.key}.sig.key",
        )
        assert (await depot.request(routes.ORIGIN_SHOW, origin="acme")).json[
            "private_key_name"
        ] == str(SECOND_KEY.key)
        restricted = await depot.token("alice", "publish:acme")
        assert (
            await depot.request(routes.SECRET_KEY_LATEST, token=restricted, origin="acme")
        ).status == 403
    assert_encrypted_at_rest(tmp_path)


async def test_missing_encryption_key_is_reported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The depot must not generate a new key, or servers could not read each other's secrets."""
    async with running_depot(tmp_path) as depot:
        owner = await depot.create_acme_origin()
        assert (await depot.request(routes.KEY_GENERATE, token=owner, origin="acme")).status == 201
        shutil.rmtree(tmp_path / "secrets")
        for route in (routes.SECRET_KEY_LATEST, routes.ENCRYPTION_KEY):
            response = await depot.request(route, token=owner, origin="acme")
            assert (
                response.status,
                b"is missing the encryption key for its stored secrets" in response.data,
            ) == (500, True)
        assert f"{tmp_path}/secrets does not contain" in (stderr := capsys.readouterr().err)
        assert "copy this directory from a backup" in stderr


async def test_secret_must_be_encrypted_with_the_origins_key(tmp_path: Path) -> None:
    """The error messages match Habitat Builder's."""
    async with running_depot(tmp_path) as depot:
        owner = await depot.create_acme_origin()
        fetched = await depot.request(routes.ENCRYPTION_KEY, token=owner, origin="acme")
        key = parse_key(fetched.data)
        assert isinstance(key, PublicBoxKey)
        assert fetched.headers[routes.X_FILENAME] == f"{key.key}.pub"
        assert (
            await depot.request(routes.ENCRYPTION_KEY, token=owner, origin="acme")
        ).data == fetched.data
        value = seal(b"s3cret", key).text()
        # This value is encrypted with a different key that has the same name.
        other = seal(b"s3cret", generate_box_pair("acme", key.key.revision).public).text()
        for body, status, text in (
            ({"name": "TOKEN"}, 422, "Missing value for field `value`"),
            ({"value": value}, 422, "Missing value for field `name`"),
            ({"name": "TOKEN", "value": "x"}, 422, "Failed to parse"),
            ({"name": "TOKEN", "value": other}, 422, "Failed to decrypt"),
            ({"name": "TOKEN", "value": value}, 201, ""),
            ({"name": "TOKEN", "value": value}, 409, "secret TOKEN of acme: already exists"),
        ):
            response = await depot.request(routes.SECRET_ADD, token=owner, origin="acme", json=body)
            assert (response.status, response.data.decode().startswith(text)) == (status, True), (
                response
            )
        (row,) = (await depot.request(routes.SECRET_LIST, token=owner, origin="acme")).json
        assert (row["name"], row["value"], row["origin_id"]) == ("TOKEN", value, "0")
        assert (
            await depot.request(routes.SECRET_DELETE, token=owner, origin="acme", name="TOKEN")
        ).status == 200


async def test_an_integration_is_shown_without_its_password(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        owner = await depot.create_acme_origin()
        params = {"origin": "acme", "integration": "docker", "name": "hub"}
        body = {"username": "acme", "password": "s3cret"}
        assert (
            await depot.request(routes.INTEGRATION_ADD, token=owner, json=body, **params)
        ).status == 201
        assert (
            await depot.request(routes.INTEGRATION_ADD, token=owner, json=body, **params)
        ).status == 409
        response = await depot.request(routes.INTEGRATION_SHOW, token=owner, **params)
        assert response.json == {**params, "body": {"username": "acme"}}
        assert (await depot.request(routes.INTEGRATION_LIST, token=owner, origin="acme")).json == {
            "docker": ["hub"]
        }
        refused = await depot.request(routes.ORIGIN_DELETE, token=owner, origin="acme")
        assert refused.data == b"There are 1 integrations remaining in origin acme. Must be zero."

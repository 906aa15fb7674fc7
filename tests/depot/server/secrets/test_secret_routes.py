"""Secret keys, secrets and integrations: encrypted in the catalog, with a key outside it."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from depot import routes
from hart.keys.encrypted_message import seal
from hart.keys.format import PublicBoxKey, generate_box_pair, parse_key
from tests.support.depot.artifacts import KEY, STRANGER
from tests.support.depot.running_depot import running_depot

pytestmark = pytest.mark.asyncio

HAB = {"User-Agent": "hab/2.1.78/20260101000000 (x86_64-linux; 6.1.0)"}


def check_files(data: Path) -> None:
    secret = KEY.text().splitlines()[-1].encode()
    assert not any(secret in path.read_bytes() for path in data.glob("depot.sqlite*"))
    (key,) = (data / "secrets").iterdir()
    assert key.stat().st_mode & 0o777 == 0o600


async def test_a_secret_key_comes_back_and_is_not_in_the_catalog(tmp_path: Path) -> None:
    """Habitat's client accepts only 200, and names the key instead of its revision."""
    async with running_depot(tmp_path) as depot:
        owner = await depot.acme()
        place = {"origin": "acme", "revision": str(KEY.key)}
        assert (
            await depot.ask(
                routes.SECRET_KEY_UPLOAD, token=owner, data=KEY.text(), headers=HAB, **place
            )
        ).status == 200
        assert (
            await depot.ask(routes.SECRET_KEY_UPLOAD, token=owner, data=KEY.text(), **place)
        ).status == 409
        assert (
            await depot.ask(routes.SECRET_KEY_UPLOAD, token=owner, data=STRANGER.text(), **place)
        ).status == 201
        got = await depot.ask(routes.SECRET_KEY_LATEST, token=owner, origin="acme")
        assert (got.data.decode(), got.headers[routes.X_FILENAME]) == (
            STRANGER.text(),
            f"{STRANGER.key}.sig.key",
        )
        assert (await depot.ask(routes.ORIGIN_SHOW, origin="acme")).json["private_key_name"] == str(
            STRANGER.key
        )
        restricted = await depot.token("alice", "publish:acme")
        assert (
            await depot.ask(routes.SECRET_KEY_LATEST, token=restricted, origin="acme")
        ).status == 403
    check_files(tmp_path)


async def test_without_its_key_file_the_depot_says_what_is_missing(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """To its operator where it was. It makes no other key, with which a second server could not
    read the secrets of the first.
    """
    async with running_depot(tmp_path) as depot:
        owner = await depot.acme()
        assert (await depot.ask(routes.KEY_GENERATE, token=owner, origin="acme")).status == 201
        shutil.rmtree(tmp_path / "secrets")
        for route in (routes.SECRET_KEY_LATEST, routes.ENCRYPTION_KEY):
            answer = await depot.ask(route, token=owner, origin="acme")
            assert (
                answer.status,
                b"is missing the encryption key for its stored secrets" in answer.data,
            ) == (500, True)
        assert f"{tmp_path}/secrets: does not contain" in (said := capsys.readouterr().err)
        assert "copy this directory from a backup" in said


async def test_secrets_are_sealed_for_the_origin(tmp_path: Path) -> None:
    """What the origin's key does not open is refused, with Builder's texts."""
    async with running_depot(tmp_path) as depot:
        owner = await depot.acme()
        got = await depot.ask(routes.ENCRYPTION_KEY, token=owner, origin="acme")
        key = parse_key(got.data)
        assert isinstance(key, PublicBoxKey)
        assert got.headers[routes.X_FILENAME] == f"{key.key}.pub"
        assert (await depot.ask(routes.ENCRYPTION_KEY, token=owner, origin="acme")).data == got.data
        value = seal(b"s3cret", key).text()
        other = seal(b"s3cret", generate_box_pair("acme", key.key.revision).public).text()
        for body, status, text in (
            ({"name": "TOKEN"}, 422, "Missing value for field `value`"),
            ({"value": value}, 422, "Missing value for field `name`"),
            ({"name": "TOKEN", "value": "x"}, 422, "Failed to parse"),
            ({"name": "TOKEN", "value": other}, 422, "Failed to decrypt"),
            ({"name": "TOKEN", "value": value}, 201, ""),
            ({"name": "TOKEN", "value": value}, 409, "secret TOKEN of acme: already exists"),
        ):
            answer = await depot.ask(routes.SECRET_ADD, token=owner, origin="acme", json=body)
            assert (answer.status, answer.data.decode().startswith(text)) == (status, True), answer
        (row,) = (await depot.ask(routes.SECRET_LIST, token=owner, origin="acme")).json
        assert (row["name"], row["value"], row["origin_id"]) == ("TOKEN", value, "0")
        assert (
            await depot.ask(routes.SECRET_DELETE, token=owner, origin="acme", name="TOKEN")
        ).status == 200


async def test_an_integration_is_shown_without_its_password(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        owner = await depot.acme()
        place = {"origin": "acme", "integration": "docker", "name": "hub"}
        body = {"username": "acme", "password": "s3cret"}
        assert (
            await depot.ask(routes.INTEGRATION_ADD, token=owner, json=body, **place)
        ).status == 201
        assert (
            await depot.ask(routes.INTEGRATION_ADD, token=owner, json=body, **place)
        ).status == 409
        shown = await depot.ask(routes.INTEGRATION_SHOW, token=owner, **place)
        assert shown.json == {**place, "body": {"username": "acme"}}
        assert (await depot.ask(routes.INTEGRATION_LIST, token=owner, origin="acme")).json == {
            "docker": ["hub"]
        }
        refused = await depot.ask(routes.ORIGIN_DELETE, token=owner, origin="acme")
        assert refused.data == b"There are 1 integrations remaining in origin acme. Must be zero."

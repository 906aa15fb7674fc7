"""Tests for `stead depot backup`, `stead depot restore` and `stead depot migrate`."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from depot import routes
from tests.support import forked
from tests.support.depot.artifacts import artifact
from tests.support.depot.running_depot import running_depot

DEPOT_UID = 65534  # The UID and GID that the depot runs as.
EXIT_USAGE = 2
EXIT_NOT_FOUND = 5


def stead(*args: str) -> tuple[int, str, str]:
    """Run `stead` and return its exit code, stdout and stderr."""
    result = forked.stead(*args)
    return result.returncode, result.stdout, result.stderr


def list_token_accounts(data: Path) -> set[str]:
    return {
        row["account"]
        for row in json.loads(stead("depot", "token", "list", "--data", str(data), "--json")[1])
    }


@pytest.mark.slow
def test_data_survives_backup_restore_and_migration(tmp_path: Path) -> None:
    """A backup is itself a data directory, so `depot verify` can check it."""
    data, backup, new = (str(tmp_path / name) for name in ("data", "saved", "new"))
    assert stead("depot", "token", "create", "--data", data, "--account", "alice")[0] == 0
    code, out, err = stead("depot", "backup", backup, "--data", data, "--json")
    # The two audit entries record the creation of the account and of its token.
    assert (code, json.loads(out)["audit_entries"]) == (0, 2), err
    assert stead("depot", "verify", "--data", backup)[0] == 0
    assert stead("depot", "restore", backup, "--data", new)[0] == 0
    assert stead("depot", "migrate", new, str(tmp_path / "third"))[0] == 0
    assert list_token_accounts(tmp_path / "third") == {"alice"}


@pytest.mark.parametrize("verb", ["backup", "migrate", "restore"])
def test_missing_source_fails_without_creating_anything(tmp_path: Path, verb: str) -> None:
    missing, other = str(tmp_path / "missing"), str(tmp_path / "other")
    arguments = {
        "backup": [other, "--data", missing],
        "migrate": [missing, other],
        "restore": [missing, "--data", other],
    }[verb]
    code, _, err = stead("depot", verb, *arguments)
    assert code == EXIT_NOT_FOUND
    assert "does not exist" in err
    assert list(tmp_path.iterdir()) == []


def test_migration_to_the_same_directory_is_rejected(tmp_path: Path) -> None:
    data = str(tmp_path / "data")
    assert stead("depot", "token", "create", "--data", data, "--account", "alice")[0] == 0
    code, _, err = stead("depot", "migrate", data, f"{data}/../data")
    assert code == EXIT_USAGE
    assert "are the same" in err


def test_backup_inside_the_data_directory_is_rejected(tmp_path: Path) -> None:
    """Such a backup would be lost together with the depot's disk."""
    data = tmp_path / "data"
    assert stead("depot", "token", "create", "--data", str(data), "--account", "alice")[0] == 0
    before = sorted(data.rglob("*"))
    code, _, err = stead("depot", "backup", str(data / "backup" / "today"), "--data", str(data))
    assert code == EXIT_USAGE, err
    assert "is inside the depot's data directory" in err
    assert "next: specify a directory outside" in err
    assert not [path for path in data.rglob("*") if path not in before and "backup" in path.parts]


async def populate_depot(data: Path, workspace: Path) -> str:
    """Create a depot with a package and a secret key, and return the owner's token."""
    async with running_depot(data) as depot:
        owner = await depot.create_acme_origin()
        assert (await depot.upload(artifact(workspace), owner)).status == 201
        assert (await depot.request(routes.KEY_GENERATE, token=owner, origin="acme")).status == 201
    return owner


async def request_secret_key(data: Path, token: str) -> int:
    async with running_depot(data) as depot:
        return (await depot.request(routes.SECRET_KEY_LATEST, token=token, origin="acme")).status


@pytest.mark.slow
def test_every_copy_can_read_the_stored_secrets(tmp_path: Path) -> None:
    """The encryption key is a file outside the catalog, so it must be copied too."""
    data, backup, restored, new = (tmp_path / name for name in ("data", "saved", "back", "new"))
    owner = asyncio.run(populate_depot(data, tmp_path / "w"))
    for arguments in (
        ["backup", backup, "--data", data],
        ["restore", backup, "--data", restored],
        ["migrate", restored, new],
    ):
        code, _, err = stead("depot", *map(str, arguments))
        assert code == 0, err
    for directory in (backup, restored, new):
        assert asyncio.run(request_secret_key(directory, owner)) == 200
        assert {path.stat().st_mode & 0o777 for path in (directory / "secrets").iterdir()} == {
            0o600
        }


@pytest.mark.slow
def test_commands_fail_and_name_the_file_if_the_encryption_key_is_missing(tmp_path: Path) -> None:
    data, other = tmp_path / "data", tmp_path / "other"
    asyncio.run(populate_depot(data, tmp_path / "w"))
    (key,) = (data / "secrets").iterdir()
    key.unlink()
    for arguments in (
        ["verify", "--data", data],
        ["backup", other, "--data", data],
        ["restore", other, "--data", tmp_path / "b"],
        ["migrate", data, tmp_path / "c"],
    ):
        code, out, _ = stead("depot", *map(str, arguments))
        # Exit code 4 means that a verification failed.
        assert (
            code,
            f"secrets/{key.name}: is missing: 1 stored secrets cannot be read" in out,
        ) == (4, True), arguments


@pytest.mark.slow
def test_restore_reports_valid_credentials_and_the_original_catalog_location(
    tmp_path: Path,
) -> None:
    """A restore brings back any credentials that were revoked after the backup."""
    data, backup, new = tmp_path / "data", tmp_path / "saved", tmp_path / "new"
    asyncio.run(populate_depot(data, tmp_path / "w"))
    assert stead("depot", "backup", str(backup), "--data", str(data))[0] == 0
    # Pretend that the backup came from a depot that used PostgreSQL.
    record = json.loads((backup / "backup.json").read_text())
    (backup / "backup.json").write_text(
        json.dumps(record | {"catalog": "postgresql://stead@db/stead"})
    )
    code, out, err = stead("depot", "restore", str(backup), "--data", str(new), "--json")
    assert code == 0, err
    report = json.loads(out)
    assert (report["catalog"], report["packages"]) == (
        str(new / "depot.sqlite"),
        str(new / "blobs"),
    )
    (account,), (token,) = report["valid"]["accounts"], report["valid"]["tokens"]
    assert (account["account"], account["origins"], token["account"]) == (
        "alice",
        {"acme": "owner"},
        "alice",
    )
    assert "tokens, memberships and accounts that were revoked since then are valid again" in err
    assert f"alice: owner of acme; tokens and sessions {token['id']}" in err
    assert f"stead depot account disable NAME --data {new}" in err
    assert "restore with --catalog postgresql://stead@db/stead" in err
    (backup / "backup.json").unlink()  # Older versions of Stead did not write this file.
    assert stead("depot", "restore", str(backup), "--data", str(tmp_path / "again"))[0] == 0


@contextmanager
def depot_owned_directory(directory: Path) -> Iterator[Path]:
    """Yield a directory owned by the depot's user, then assert that this user owns its contents."""
    directory.mkdir(mode=0o700)
    os.chown(directory, DEPOT_UID, DEPOT_UID)
    yield directory
    assert {
        str(path)
        for path in directory.rglob("*")
        if (path.lstat().st_uid, path.lstat().st_gid) != (DEPOT_UID, DEPOT_UID)
    } == set()


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can write into the directories of others")
def test_files_created_by_root_are_owned_by_the_depot_user(tmp_path: Path) -> None:
    """Otherwise the server could not use the files and might fail to start."""
    with depot_owned_directory(tmp_path / "data") as data:
        owner = asyncio.run(populate_depot(data, tmp_path / "w"))
    with depot_owned_directory(tmp_path / "back") as restored:
        assert stead("depot", "backup", str(tmp_path / "saved"), "--data", str(data))[0] == 0
        # A newly created directory also gets this owner.
        assert (tmp_path / "saved").stat().st_uid == DEPOT_UID
        assert stead("depot", "restore", str(tmp_path / "saved"), "--data", str(restored))[0] == 0
        # Remove files, so that any that the next commands recreate are created by root.
        shutil.rmtree(restored / "secrets")
        (restored / "LOCK").unlink()
        assert (
            stead("depot", "token", "create", "--account", "ops", "--data", str(restored))[0] == 0
        )
        # Verification fails (exit code 4) because the encryption key is gone.
        assert stead("depot", "verify", "--data", str(restored))[0] == 4
        # The destination has changed since the restore, so a second restore is a conflict.
        assert stead("depot", "restore", str(tmp_path / "saved"), "--data", str(restored))[0] == 6
    assert asyncio.run(request_secret_key(data, owner)) == 200

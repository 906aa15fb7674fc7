"""`stead depot migrate | backup | restore`."""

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

SERVER = 65534  # the depot's user


def stead(*args: str) -> tuple[int, str, str]:
    done = forked.stead(*args)
    return done.returncode, done.stdout, done.stderr


def tokens(data: Path) -> set[str]:
    return {
        row["account"]
        for row in json.loads(stead("depot", "token", "list", "--data", str(data), "--json")[1])
    }


@pytest.mark.slow
def test_a_backup_is_restored_and_a_depot_migrated(tmp_path: Path) -> None:
    """A backup is a depot: it can be verified."""
    data, saved, new = (str(tmp_path / name) for name in ("data", "saved", "new"))
    assert stead("depot", "token", "create", "--data", data, "--account", "alice")[0] == 0
    code, out, err = stead("depot", "backup", saved, "--data", data, "--json")
    assert (code, json.loads(out)["audit_entries"]) == (0, 2), err
    assert stead("depot", "verify", "--data", saved)[0] == 0
    assert stead("depot", "restore", saved, "--data", new)[0] == 0
    assert stead("depot", "migrate", new, str(tmp_path / "third"))[0] == 0
    assert tokens(tmp_path / "third") == {"alice"}


@pytest.mark.parametrize("verb", ["backup", "migrate", "restore"])
def test_a_depot_that_does_not_exist_is_not_copied(tmp_path: Path, verb: str) -> None:
    """Nor made."""
    missing, other = str(tmp_path / "missing"), str(tmp_path / "other")
    words = {
        "backup": [other, "--data", missing],
        "migrate": [missing, other],
        "restore": [missing, "--data", other],
    }[verb]
    code, _, err = stead("depot", verb, *words)
    assert code == 5
    assert "does not exist" in err
    assert list(tmp_path.iterdir()) == []


def test_a_depot_is_not_copied_onto_itself(tmp_path: Path) -> None:
    """Whatever the path is called."""
    data = str(tmp_path / "data")
    assert stead("depot", "token", "create", "--data", data, "--account", "alice")[0] == 0
    code, _, err = stead("depot", "migrate", data, f"{data}/../data")
    assert code == 2
    assert "are the same" in err


def test_a_backup_is_not_put_into_the_depot_itself(tmp_path: Path) -> None:
    """It would be lost with the depot's disk."""
    data = tmp_path / "data"
    assert stead("depot", "token", "create", "--data", str(data), "--account", "alice")[0] == 0
    before = sorted(data.rglob("*"))
    code, _, err = stead("depot", "backup", str(data / "backup" / "today"), "--data", str(data))
    assert (
        code,
        "is inside the depot's data directory" in err,
        "next: specify a directory outside" in err,
    ) == (2, True, True), err
    assert not [path for path in data.rglob("*") if path not in before and "backup" in path.parts]


async def fill(data: Path, workspace: Path) -> str:
    """A depot with a package and a secret key; the owner's token."""
    async with running_depot(data) as depot:
        owner = await depot.acme()
        assert (await depot.upload(artifact(workspace), owner)).status == 201
        assert (await depot.ask(routes.KEY_GENERATE, token=owner, origin="acme")).status == 201
    return owner


async def secret_key(data: Path, token: str) -> int:
    async with running_depot(data) as depot:
        return (await depot.ask(routes.SECRET_KEY_LATEST, token=token, origin="acme")).status


@pytest.mark.slow
def test_every_copy_can_read_the_stored_secrets(tmp_path: Path) -> None:
    """Whose key is a file beside the catalog."""
    data, saved, back, new = (tmp_path / name for name in ("data", "saved", "back", "new"))
    owner = asyncio.run(fill(data, tmp_path / "w"))
    for words in (
        ["backup", saved, "--data", data],
        ["restore", saved, "--data", back],
        ["migrate", back, new],
    ):
        code, _, err = stead("depot", *map(str, words))
        assert code == 0, err
    for each in (saved, back, new):
        assert asyncio.run(secret_key(each, owner)) == 200
        assert {path.stat().st_mode & 0o777 for path in (each / "secrets").iterdir()} == {0o600}


@pytest.mark.slow
def test_no_command_succeeds_without_the_key_of_stored_secrets(tmp_path: Path) -> None:
    """Each names the file."""
    data, other = tmp_path / "data", tmp_path / "other"
    asyncio.run(fill(data, tmp_path / "w"))
    (key,) = (data / "secrets").iterdir()
    key.unlink()
    for words in (
        ["verify", "--data", data],
        ["backup", other, "--data", data],
        ["restore", other, "--data", tmp_path / "b"],
        ["migrate", data, tmp_path / "c"],
    ):
        code, out, _ = stead("depot", *map(str, words))
        assert (
            code,
            f"secrets/{key.name}: is missing: 1 stored secrets cannot be read" in out,
        ) == (4, True), words


@pytest.mark.slow
def test_a_restore_says_what_may_be_valid_again_and_where_the_data_was(tmp_path: Path) -> None:
    """It cannot know what was revoked after the backup."""
    data, saved, new = tmp_path / "data", tmp_path / "saved", tmp_path / "new"
    asyncio.run(fill(data, tmp_path / "w"))
    assert stead("depot", "backup", str(saved), "--data", str(data))[0] == 0
    record = json.loads((saved / "backup.json").read_text())
    (saved / "backup.json").write_text(
        json.dumps(record | {"catalog": "postgresql://stead@db/stead"})
    )
    code, out, err = stead("depot", "restore", str(saved), "--data", str(new), "--json")
    assert code == 0, err
    found = json.loads(out)
    assert (found["catalog"], found["packages"]) == (str(new / "depot.sqlite"), str(new / "blobs"))
    (account,), (token,) = found["valid"]["accounts"], found["valid"]["tokens"]
    assert (account["account"], account["origins"], token["account"]) == (
        "alice",
        {"acme": "owner"},
        "alice",
    )
    assert "tokens, memberships and accounts that were revoked since then are valid again" in err
    assert f"alice: owner of acme; tokens and sessions {token['id']}" in err
    assert f"stead depot account disable NAME --data {new}" in err
    assert "restore with --catalog postgresql://stead@db/stead" in err
    (saved / "backup.json").unlink()  # a backup of an earlier release
    assert stead("depot", "restore", str(saved), "--data", str(tmp_path / "again"))[0] == 0


@contextmanager
def of_the_server(directory: Path) -> Iterator[Path]:
    """A directory of the depot's user."""
    directory.mkdir(mode=0o700)
    os.chown(directory, SERVER, SERVER)
    yield directory
    assert {
        str(path)
        for path in directory.rglob("*")
        if (path.lstat().st_uid, path.lstat().st_gid) != (SERVER, SERVER)
    } == set()


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can write into the directories of others")
def test_whatever_root_does_belongs_to_the_user_of_the_depot(tmp_path: Path) -> None:
    """Else the server could not use it, or not even start."""
    with of_the_server(tmp_path / "data") as data:
        owner = asyncio.run(fill(data, tmp_path / "w"))
    with of_the_server(tmp_path / "back") as back:
        assert stead("depot", "backup", str(tmp_path / "saved"), "--data", str(data))[0] == 0
        assert (tmp_path / "saved").stat().st_uid == SERVER  # a new directory, too
        assert stead("depot", "restore", str(tmp_path / "saved"), "--data", str(back))[0] == 0
        shutil.rmtree(back / "secrets")
        (back / "LOCK").unlink()
        assert stead("depot", "token", "create", "--account", "ops", "--data", str(back))[0] == 0
        assert stead("depot", "verify", "--data", str(back))[0] == 4
        # it has changed
        assert stead("depot", "restore", str(tmp_path / "saved"), "--data", str(back))[0] == 6
    assert asyncio.run(secret_key(data, owner)) == 200

"""Each kind of failure of the storage: what clients are told, and what the depot's operator finds
in the log.
"""

from __future__ import annotations

import errno
import json
import os
import shutil
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from depot import routes
from depot.server.storage.failure import StorageUnavailableError, sanitize_error
from steadlib import limits
from steadlib.errors import ConflictError, NotFoundError, SteadError, StorageError, UnavailableError
from steadlib.files import translate_os_errors
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.fake_store import REFUSALS
from tests.support.depot.running_depot import RunningDepot, parts
from tests.support.depot.storage_failures import filled, in_object_store

KINDS = ("*/*", "application/problem+json", "text/html")
INTERNAL = (
    "sqlite",
    "SELECT",
    "no such table",
    "postgres",
    "s3:",
    "hidden-bucket",
    "://127.0.0.1:",
    "Error>",
    "/blobs",
    "statvfs",
)
Break = Callable[[Path, pytest.MonkeyPatch], None]


async def answers(depot: RunningDepot, owner: str, workspace: Path) -> dict[str, tuple[int, str]]:
    """One request of each kind, as programs and browsers make them: statuses, and all that the
    client sees.
    """
    made, new = artifact(workspace), artifact(workspace, ident("new"))
    asked = {
        "latest": (routes.LATEST, {"origin": "acme", "name": "web"}, None),
        "download": (routes.DOWNLOAD, parts(made.ident), None),
        "evidence": (routes.EVIDENCE, parts(made.ident), None),
        "secret key": (routes.SECRET_KEY_LATEST, {"origin": "acme"}, None),
        "channel": (routes.CHANNEL_CREATE, {"origin": "acme", "channel": "new"}, None),
        "upload": (routes.UPLOAD, parts(new.ident), new.data),
    }
    seen = {}
    for kind in KINDS:
        for name, (route, where, data) in asked.items():
            query = {"checksum": new.checksum} if data else None
            answer = await depot.ask(
                route, token=owner, data=data, query=query, headers={"Accept": kind}, **where
            )
            text = "" if answer.status < 400 else f"{answer.headers} {answer.data.decode()}"
            seen[f"{name} as {kind}"] = answer.status, text
        for path in ("/ready", "/metrics", "/search?q=web", f"/pkgs/{made.ident}/files"):
            async with depot.session.get(depot.url + path, headers={"Accept": kind}) as response:
                seen[f"{path} as {kind}"] = (
                    response.status,
                    f"{response.headers} {await response.text()}".replace(depot.url, ""),
                )
    return seen


def without_table(data: Path, _: pytest.MonkeyPatch) -> None:
    with closing(sqlite3.connect(data / "depot.sqlite")) as connection:
        connection.executescript(
            "PRAGMA foreign_keys = OFF; DROP TABLE words; DROP TABLE channel_packages; "
            "DROP TABLE sealed_keys;"
        )


def full(_: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "DISK_RESERVE", 1 << 62)


def failed(_: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_descriptor: int) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(os, "fsync", fail)


def without_packages(data: Path, _: pytest.MonkeyPatch) -> None:
    for blob in (data / "blobs").glob("*/*"):
        blob.unlink()
        blob.symlink_to("/dev/null")


def without_folders(data: Path, _: pytest.MonkeyPatch) -> None:
    for name in ("tmp", "blobs", "secrets"):
        shutil.rmtree(data / name)
        (data / name).write_text("")


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("break_it", "wanted"),
    [
        (without_table, {500}),
        (full, {507}),
        (failed, {503}),
        (without_packages, {503}),
        (without_folders, {500, 503}),
    ],
)
async def test_no_answer_describes_the_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, break_it: Break, wanted: set[int]
) -> None:
    """The log has it, with what helps."""
    async with filled(tmp_path) as (depot, owner):
        with monkeypatch.context() as patched:
            break_it(tmp_path / "data", patched)
            seen = await answers(depot, owner, tmp_path / "w")
            depot.store.catalog.has_disk_failed = False  # for its end
    check(seen, tmp_path)
    assert {status for status, _ in seen.values() if status >= 500} == wanted


def check(seen: dict[str, tuple[int, str]], tmp_path: Path) -> None:
    told = {
        name: text
        for name, (_, text) in seen.items()
        for word in (*INTERNAL, str(tmp_path))
        if word in text
    }
    assert told == {}


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("refusal", "says"),
    [
        ("other bucket", "create the bucket"),
        ("other region", "AWS_REGION"),
        ("wrong region", "AWS_REGION"),
        ("denied", "AWS_ACCESS_KEY_ID"),
        ("read only", "the bucket's policy"),
    ],
)
async def test_a_depot_does_not_start_with_a_store_that_will_never_take_packages(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, refusal: str, says: str
) -> None:
    """It says what to correct. Nothing is repeated: the store would refuse it again."""
    async with in_object_store(tmp_path, monkeypatch) as (objects, depot, _):
        objects.refusal, objects.writes = refusal, refusal == "read only"
        objects.asked.clear()
        with pytest.raises(StorageError) as caught:
            await depot.store.check_files()
        assert says in caught.value.next
        assert set(objects.asked.values()) == {1}


@pytest.mark.slow
@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("refusal", "status"),
    [
        ("away", 503),
        ("broken", 503),
        ("denied", 500),
        ("other bucket", 500),
        ("full", 507),
        ("quota", 507),
    ],
)
async def test_an_object_store_that_refuses(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    refusal: str,
    status: int,
) -> None:
    """Clients learn whether it helps to try again; the log has the store's own code and message,
    whole.
    """
    async with in_object_store(tmp_path, monkeypatch) as (objects, depot, owner):
        objects.refusal, objects.writes = refusal, status == 507
        new = artifact(tmp_path / "w", ident("new"))
        answer = await depot.upload(new, owner)
        assert (answer.status, "Retry-After" in answer.headers) == (status, status == 503)
        check(await answers(depot, owner, tmp_path / "w"), tmp_path)
    lines = [json.loads(line) for line in capsys.readouterr().err.splitlines() if '"cause"' in line]
    _, code, message = REFUSALS[refusal]
    assert f"s3://hidden-bucket/depot: {code}: {message}" in {line["cause"] for line in lines}
    assert all("next" in line for line in lines if code in line["cause"])


def raised(error: SteadError, cause: BaseException) -> SteadError:
    error.__cause__ = cause
    return error


def of_files(error: OSError) -> SteadError:
    with pytest.raises(SteadError) as caught, translate_os_errors(Path("/data")):
        raise error
    return caught.value


@pytest.mark.parametrize(
    ("error", "status", "says"),
    [
        (NotFoundError("origin acme", "does not exist"), 404, "origin acme: does not exist"),
        (
            UnavailableError("this depot", "has reached its limit of 8 concurrent uploads"),
            503,
            "8 concurrent uploads",
        ),
        (
            StorageUnavailableError("/data", "is locked", retry_after_s=5),
            503,
            "this depot: cannot access its storage at the moment",
        ),
        (
            StorageError("/data", "SELECT x", status=500),
            500,
            "this depot: encountered a storage error",
        ),
        (of_files(OSError(errno.ENOSPC, "")), 507, "this depot: has no space left"),
        (
            of_files(PermissionError(errno.EACCES, "")),
            500,
            "this depot: encountered a storage error",
        ),
        (
            of_files(FileNotFoundError(errno.ENOENT, "", "/data/x")),
            500,
            "this depot: encountered a storage error",
        ),
        (
            of_files(FileExistsError(errno.EEXIST, "", "/data/x")),
            500,
            "this depot: encountered a storage error",
        ),
        (
            raised(ConflictError("origin acme", "exists already"), ValueError()),
            409,
            "exists already",
        ),
    ],
)
def test_only_errors_of_the_storage_are_rewritten(
    error: SteadError, status: int, says: str
) -> None:
    """Also those that are named like an answer: `no such file` is none."""
    told = sanitize_error(error)
    assert routes.status_of(told) == status
    assert says in str(told)
    assert "/data" not in f"{told} {told.next}"

"""Tests for storage failures: clients get a sanitized error, and the log gets the details."""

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
from tests.support.depot.running_depot import RunningDepot, ident_params
from tests.support.depot.storage_failures import depot_with_object_store, populated_depot

ACCEPT_HEADERS = ("*/*", "application/problem+json", "text/html")
INTERNAL_DETAILS = (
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
FaultInjector = Callable[[Path, pytest.MonkeyPatch], None]


async def collect_responses(
    depot: RunningDepot, owner: str, workspace: Path
) -> dict[str, tuple[int, str]]:
    """Send each kind of request with each Accept header, and return the statuses and texts."""
    package, new = artifact(workspace), artifact(workspace, ident("new"))
    requests = {
        "latest": (routes.LATEST, {"origin": "acme", "name": "web"}, None),
        "download": (routes.DOWNLOAD, ident_params(package.ident), None),
        "evidence": (routes.EVIDENCE, ident_params(package.ident), None),
        "secret key": (routes.SECRET_KEY_LATEST, {"origin": "acme"}, None),
        "channel": (routes.CHANNEL_CREATE, {"origin": "acme", "channel": "new"}, None),
        "upload": (routes.UPLOAD, ident_params(new.ident), new.data),
    }
    responses = {}
    for kind in ACCEPT_HEADERS:
        for name, (route, params, data) in requests.items():
            query = {"checksum": new.checksum} if data else None
            result = await depot.request(
                route, token=owner, data=data, query=query, headers={"Accept": kind}, **params
            )
            text = "" if result.status < 400 else f"{result.headers} {result.data.decode()}"
            responses[f"{name} as {kind}"] = result.status, text
        for path in ("/ready", "/metrics", "/search?q=web", f"/pkgs/{package.ident}/files"):
            async with depot.session.get(depot.url + path, headers={"Accept": kind}) as response:
                responses[f"{path} as {kind}"] = (
                    response.status,
                    f"{response.headers} {await response.text()}".replace(depot.url, ""),
                )
    return responses


def drop_tables(data: Path, _: pytest.MonkeyPatch) -> None:
    with closing(sqlite3.connect(data / "depot.sqlite")) as connection:
        connection.executescript(
            "PRAGMA foreign_keys = OFF; DROP TABLE words; DROP TABLE channel_packages; "
            "DROP TABLE sealed_keys;"
        )


def fill_disk(_: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "DISK_RESERVE", 1 << 62)


def break_fsync(_: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_descriptor: int) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(os, "fsync", fail)


def break_blobs(data: Path, _: pytest.MonkeyPatch) -> None:
    for blob in (data / "blobs").glob("*/*"):
        blob.unlink()
        blob.symlink_to("/dev/null")


def break_directories(data: Path, _: pytest.MonkeyPatch) -> None:
    for name in ("tmp", "blobs", "secrets"):
        shutil.rmtree(data / name)
        (data / name).write_text("")


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("inject_fault", "expected"),
    [
        (drop_tables, {500}),
        (fill_disk, {507}),
        (break_fsync, {503}),
        (break_blobs, {503}),
        (break_directories, {500, 503}),
    ],
)
async def test_error_responses_do_not_leak_server_internals(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, inject_fault: FaultInjector, expected: set[int]
) -> None:
    async with populated_depot(tmp_path) as (depot, owner):
        with monkeypatch.context() as patched:
            inject_fault(tmp_path / "data", patched)
            responses = await collect_responses(depot, owner, tmp_path / "w")
            depot.store.catalog.has_disk_failed = False  # Allow a clean shutdown.
    assert_no_leaks(responses, tmp_path)
    assert {status for status, _ in responses.values() if status >= 500} == expected


def assert_no_leaks(responses: dict[str, tuple[int, str]], tmp_path: Path) -> None:
    leaks = {
        name: text
        for name, (_, text) in responses.items()
        for word in (*INTERNAL_DETAILS, str(tmp_path))
        if word in text
    }
    assert leaks == {}


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("refusal", "message"),
    [
        ("other bucket", "create the bucket"),
        ("other region", "AWS_REGION"),
        ("wrong region", "AWS_REGION"),
        ("denied", "AWS_ACCESS_KEY_ID"),
        ("read only", "the bucket's policy"),
    ],
)
async def test_startup_check_rejects_a_misconfigured_object_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, refusal: str, message: str
) -> None:
    """The error says what to correct. The failure is permanent, so requests are not retried."""
    async with depot_with_object_store(tmp_path, monkeypatch) as (objects, depot, _):
        # `refusal` selects the fake store's error, and `writes` restricts that error to writes.
        objects.refusal, objects.writes = refusal, refusal == "read only"
        objects.request_counts.clear()
        with pytest.raises(StorageError) as caught:
            await depot.store.check_files()
        # An error's `next` is the suggested next step.
        assert message in caught.value.next
        assert set(objects.request_counts.values()) == {1}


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
async def test_object_store_error_is_mapped_to_a_status_and_logged(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    refusal: str,
    status: int,
) -> None:
    """The status tells clients whether to retry. The log has the store's own code and message."""
    async with depot_with_object_store(tmp_path, monkeypatch) as (objects, depot, owner):
        # A store that is out of space (507) refuses only writes.
        objects.refusal, objects.writes = refusal, status == 507
        new = artifact(tmp_path / "w", ident("new"))
        response = await depot.upload(new, owner)
        # Only a 503 response has a Retry-After header.
        assert (response.status, "Retry-After" in response.headers) == (status, status == 503)
        assert_no_leaks(await collect_responses(depot, owner, tmp_path / "w"), tmp_path)
    lines = [json.loads(line) for line in capsys.readouterr().err.splitlines() if '"cause"' in line]
    _, code, message = REFUSALS[refusal]
    assert f"s3://hidden-bucket/depot: {code}: {message}" in {line["cause"] for line in lines}
    assert all("next" in line for line in lines if code in line["cause"])


def with_cause(error: SteadError, cause: BaseException) -> SteadError:
    error.__cause__ = cause
    return error


def translate_os_error(error: OSError) -> SteadError:
    with pytest.raises(SteadError) as caught, translate_os_errors(Path("/data")):
        raise error
    return caught.value


@pytest.mark.parametrize(
    ("error", "status", "message"),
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
        (translate_os_error(OSError(errno.ENOSPC, "")), 507, "this depot: has no space left"),
        (
            translate_os_error(PermissionError(errno.EACCES, "")),
            500,
            "this depot: encountered a storage error",
        ),
        (
            translate_os_error(FileNotFoundError(errno.ENOENT, "", "/data/x")),
            500,
            "this depot: encountered a storage error",
        ),
        (
            translate_os_error(FileExistsError(errno.EEXIST, "", "/data/x")),
            500,
            "this depot: encountered a storage error",
        ),
        (
            with_cause(ConflictError("origin acme", "exists already"), ValueError()),
            409,
            "exists already",
        ),
    ],
)
def test_only_storage_errors_are_sanitized(error: SteadError, status: int, message: str) -> None:
    """File system errors such as ENOENT must not become client errors such as 404."""
    sanitized = sanitize_error(error)
    assert routes.status_of(sanitized) == status
    assert message in f"{sanitized.thing}: {sanitized.cause}"
    assert "/data" not in f"{sanitized} {sanitized.next}"

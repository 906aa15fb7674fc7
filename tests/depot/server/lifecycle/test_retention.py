"""Tests for pruning old releases and for the later garbage collection of their files."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from depot import routes
from depot.channel_state import ChannelState, sign
from depot.server.lifecycle.collection import collect
from depot.server.lifecycle.retention import Candidate, select_prunable
from depot.server.store import now_us
from steadlib import limits
from steadlib.errors import UnavailableError
from tests.support.depot.artifacts import KEY, SECOND_KEY, Artifact, artifact, ident
from tests.support.depot.running_depot import (
    DepotResponse,
    RunningDepot,
    ident_params,
    running_depot,
)

DAY_US = 86_400_000_000


def make_release(
    version: int, name: str = "web", *, used: bool = False, created_us: int = 0, **fields: Any
) -> Candidate:
    text = f"acme/{name}/{version}/20260101000000"
    return Candidate(
        ident=text, target="x86_64-linux", size=1, created_us=created_us, is_used=used, **fields
    )


def list_prunable(*releases: Candidate, needed: tuple[str, ...] = (), keep: int = 1) -> list[str]:
    """Return the releases that pruning would delete, without their release timestamps.

    Pruning keeps the `keep` newest releases of each package, those created at time 100 or later,
    and those in `needed`, on which other origins depend.
    """
    return [
        package.ident.rsplit("/", 1)[0]
        for package in select_prunable(releases, needed, keep=keep, before_us=100)
    ]


def test_recent_used_and_depended_on_releases_are_kept() -> None:
    """A dependency is pruned if all releases that depend on it are pruned."""
    assert list_prunable(make_release(3), make_release(2), make_release(1)) == [
        "acme/web/2",
        "acme/web/1",
    ]
    assert list_prunable(make_release(3), make_release(2), make_release(1), keep=2) == [
        "acme/web/1"
    ]
    assert (
        list_prunable(make_release(3), make_release(2, used=True), make_release(1, created_us=100))
        == []
    )
    lib = [make_release(2, "lib"), make_release(1, "lib")]
    assert list_prunable(*lib) == ["acme/lib/1"]
    assert list_prunable(*lib, needed=(lib[1].ident,)) == []
    # lib 1 is a transitive dependency (`tdeps`), first of a kept release and then of a pruned one.
    assert list_prunable(*lib, make_release(2, tdeps=(lib[1].ident,))) == []
    assert list_prunable(*lib, make_release(2), make_release(1, tdeps=(lib[1].ident,))) == [
        "acme/lib/1",
        "acme/web/1",
    ]


def test_yanked_and_private_releases_do_not_displace_the_latest_public_one() -> None:
    # Version 3 is yanked (not installable), so version 2 is the one to keep.
    assert list_prunable(
        make_release(3, is_installable=False), make_release(2), make_release(1)
    ) == [
        "acme/web/3",
        "acme/web/1",
    ]
    # A recent yanked release is kept in addition to version 2.
    assert list_prunable(
        make_release(3, is_installable=False, created_us=100), make_release(2), make_release(1)
    ) == ["acme/web/1"]
    # Members get version 4 and everyone else gets version 2, so both are kept.
    assert list_prunable(
        make_release(4, is_public=False),
        make_release(3, is_public=False),
        make_release(2),
        make_release(1),
    ) == [
        "acme/web/3",
        "acme/web/1",
    ]
    # A private release is not kept if a newer public one exists.
    assert list_prunable(make_release(3), make_release(2, is_public=False), make_release(1)) == [
        "acme/web/2",
        "acme/web/1",
    ]


async def prune(depot: RunningDepot, token: str, **query: str) -> list[str]:
    """Prune with no minimum age, keeping the latest release. Return the pruned versions."""
    response = await depot.request(
        routes.PRUNE, token=token, origin="acme", query={"keep": "1", "age": "0"} | query
    )
    assert response.status == 200
    return [row["package"].split("/")[2] for row in response.json["releases"]]


@pytest.mark.asyncio
async def test_files_of_pruned_releases_are_collected_after_a_day(tmp_path: Path) -> None:
    """A dry run changes nothing. A file that is referenced again is kept."""
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.create_acme_origin()
        packages = [
            artifact(tmp_path / "w", ident(version=version)) for version in ("1", "2", "3", "4")
        ]
        for package in packages:
            assert (await depot.upload(package, token)).status == 201
        await depot.promote(packages[1], "stable", token)
        # Version 4 is the latest, and version 2 is in `stable`.
        assert await prune(depot, token, dry_run="true") == ["3", "1"]
        assert await prune(depot, token) == ["3", "1"]
        assert await prune(depot, token) == []
        assert [
            (await depot.request(routes.PACKAGE, **ident_params(package.ident))).status
            for package in packages
        ] == [
            404,
            200,
            404,
            200,
        ]
        # Version 1 is published again, so only the file of version 3 is collected.
        assert (await depot.upload(packages[0], token)).status == 201
        assert await collect(depot.store, now=now_us()) == 0
        assert await collect(depot.store, now=now_us() + 2 * DAY_US) == 1
        assert depot.blobs() == sorted(
            package.checksum for package in packages if package is not packages[2]
        )
        # A request without the `keep` and `age` parameters is invalid.
        assert (await depot.request(routes.PRUNE, token=token, origin="acme")).status == 400


async def publish_versions(
    depot: RunningDepot, token: str, tmp_path: Path, *versions: str
) -> list[Artifact]:
    packages = [artifact(tmp_path / "w", ident(version=version)) for version in versions]
    for package in packages:
        assert (await depot.upload(package, token)).status == 201
    return packages


@pytest.mark.asyncio
async def test_latest_public_and_private_releases_are_kept(tmp_path: Path) -> None:
    """Version 5 is yanked, and versions 3 and 4 are private."""
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.create_acme_origin()
        packages = await publish_versions(depot, token, tmp_path, "1", "2", "3", "4", "5")
        assert (
            await depot.request(
                routes.RELEASE_NOTICE,
                token=token,
                json={"reason": "broken"},
                **ident_params(packages[4].ident),
            )
        ).status == 204
        for package in packages[2:4]:
            assert (
                await depot.request(
                    routes.VISIBILITY,
                    token=token,
                    visibility="private",
                    **ident_params(package.ident),
                )
            ).status == 200
        assert await prune(depot, token) == ["5", "3", "1"]
        for reader, version in ((None, "2"), (token, "4")):
            newest = await depot.request(
                routes.CHANNEL_LATEST, token=reader, origin="acme", channel="unstable", name="web"
            )
            assert newest.json["ident"]["version"] == version


@pytest.mark.asyncio
async def test_release_awaiting_approval_is_kept(tmp_path: Path) -> None:
    """The protection lasts until the channel has a newer release or its rules are removed."""
    async with running_depot(tmp_path / "depot") as depot:
        token, params = await depot.create_acme_origin(), {"origin": "acme", "channel": "stable"}
        packages = await publish_versions(depot, token, tmp_path, "1", "2", "3")
        assert (
            await depot.request(
                routes.CHANNEL_RULES_CHANGE, token=token, json={"approvals": 2}, **params
            )
        ).status == 200
        # Version 2 gets one of its two approvals.
        await depot.promote(packages[1], "stable", token)
        assert await prune(depot, token, dry_run="true") == ["1"]
        # Without rules, it no longer awaits approval.
        assert (
            await depot.request(routes.CHANNEL_RULES_CHANGE, token=token, json={}, **params)
        ).status == 200
        assert await prune(depot, token, dry_run="true") == ["2", "1"]
        # Restoring the rules does not protect it, because `stable` now has version 3.
        await depot.promote(packages[2], "stable", token)
        assert (
            await depot.request(
                routes.CHANNEL_RULES_CHANGE, token=token, json={"approvals": 2}, **params
            )
        ).status == 200
        assert await prune(depot, token) == ["2", "1"]


@pytest.mark.asyncio
async def test_release_signed_with_a_revoked_key_does_not_count_as_latest(tmp_path: Path) -> None:
    """Hosts reject that release, so they need the previous one."""
    async with running_depot(tmp_path / "depot") as depot:
        token, params = await depot.create_acme_origin(), {"origin": "acme", "channel": "stable"}
        text, stolen = (
            SECOND_KEY.public.text(),
            artifact(tmp_path / "w", ident(version="3"), key=SECOND_KEY),
        )
        assert (
            await depot.request(
                routes.KEY_UPLOAD,
                token=token,
                data=text,
                origin="acme",
                revision=SECOND_KEY.key.revision,
            )
        ).status == 201
        await publish_versions(depot, token, tmp_path, "1", "2")
        assert (await depot.upload(stolen, token)).status == 201
        # A key is revoked by listing it in a signed channel state.
        state = ChannelState(
            origin="acme", channel="stable", version=1, expires_us=1, lasts_days=1, releases={}
        )
        revoked = sign(replace(state, revoked=frozenset({SECOND_KEY.key})), KEY)
        assert (
            await depot.request(routes.CHANNEL_SIGN, token=token, data=revoked, **params)
        ).status == 201
        assert await prune(depot, token) == ["3", "1"]


@pytest.mark.asyncio
async def test_upload_is_rejected_while_the_same_file_is_being_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a slow removal would delete the file of the newly published package."""
    async with running_depot(tmp_path / "depot") as depot:
        token, package = await depot.create_acme_origin(), artifact(tmp_path / "w")
        assert (await depot.upload(package, token)).status == 201
        assert (
            await depot.request(routes.PACKAGE_DELETE, token=token, **ident_params(package.ident))
        ).status == 204
        later, remove, loop = (
            now_us() + 2 * DAY_US,
            depot.store.blobs.remove,
            asyncio.get_running_loop(),
        )
        responses = list[DepotResponse]()

        def upload_then_remove(checksum: str) -> None:
            responses.append(
                asyncio.run_coroutine_threadsafe(depot.upload(package, token), loop).result(60)
            )
            responses.append(
                asyncio.run_coroutine_threadsafe(
                    depot.upload(artifact(tmp_path / "w", ident("db")), token), loop
                ).result(60)
            )
            remove(checksum)

        monkeypatch.setattr(depot.store.blobs, "remove", upload_then_remove)
        assert await collect(depot.store, now=later) == 1
        assert [response.status for response in responses] == [503, 201], (
            "other changes do not wait"
        )
        assert responses[0].headers["Retry-After"]
        assert (await depot.upload(package, token)).status == 201
        assert (
            await depot.request(routes.DOWNLOAD, **ident_params(package.ident))
        ).data == package.data


@pytest.mark.asyncio
async def test_interrupted_removal_is_retried_after_a_timeout(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Any server may retry once the first attempt can no longer be in flight."""
    async with running_depot(tmp_path / "depot") as depot:
        token, package, later = (
            await depot.create_acme_origin(),
            artifact(tmp_path / "w"),
            now_us() + 2 * DAY_US,
        )
        assert (await depot.upload(package, token)).status == 201
        assert (
            await depot.request(routes.PACKAGE_DELETE, token=token, **ident_params(package.ident))
        ).status == 204

        def fail_removal(checksum: str) -> None:
            raise UnavailableError(checksum, "cannot be removed")

        with monkeypatch.context() as patched:
            patched.setattr(depot.store.blobs, "remove", fail_removal)
            with pytest.raises(UnavailableError):
                await collect(depot.store, now=later)
        # `collect` returns the number of files that it removed.
        assert await collect(depot.store, now=later) == 0
        assert (
            await collect(depot.store, now=later + int(limits.OBJECT_DELETE_TIMEOUT_S * 1e6) + 1)
            == 1
        )
        assert depot.blobs() == []


@pytest.mark.asyncio
async def test_upload_detects_that_its_file_was_just_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The file existed when the upload checked, but was collected before the commit."""
    async with running_depot(tmp_path / "depot") as depot:
        token, package = await depot.create_acme_origin(), artifact(tmp_path / "w")
        assert (await depot.upload(package, token)).status == 201
        assert (
            await depot.request(routes.PACKAGE_DELETE, token=token, **ident_params(package.ident))
        ).status == 204
        assert await collect(depot.store, now=now_us() + 2 * DAY_US) == 1
        with monkeypatch.context() as patched:
            # Skip storing the file, as an upload does when the file already exists.
            patched.setattr(depot.store.blobs, "store_staged", lambda _staged, *, repair: None)
            assert (await depot.upload(package, token)).status == 503
        assert (await depot.upload(package, token)).status == 201
        assert (
            await depot.request(routes.DOWNLOAD, **ident_params(package.ident))
        ).data == package.data

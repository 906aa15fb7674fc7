"""What old releases go, and when their files follow."""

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
from tests.support.depot.artifacts import KEY, STRANGER, Artifact, artifact, ident
from tests.support.depot.running_depot import Answer, RunningDepot, parts, running_depot

DAY_US = 86_400_000_000


def release(
    version: int, name: str = "web", *, used: bool = False, created_us: int = 0, **fields: Any
) -> Candidate:
    text = f"acme/{name}/{version}/20260101000000"
    return Candidate(
        ident=text, target="x86_64-linux", size=1, created_us=created_us, is_used=used, **fields
    )


def left(*releases: Candidate, needed: tuple[str, ...] = (), keep: int = 1) -> list[str]:
    return [
        each.ident.rsplit("/", 1)[0]
        for each in select_prunable(releases, needed, keep=keep, before_us=100)
    ]


def test_new_used_and_needed_releases_stay() -> None:
    """Of each package and target the newest; what a release needs that itself goes, goes too."""
    assert left(release(3), release(2), release(1)) == ["acme/web/2", "acme/web/1"]
    assert left(release(3), release(2), release(1), keep=2) == ["acme/web/1"]
    assert left(release(3), release(2, used=True), release(1, created_us=100)) == []
    lib = [release(2, "lib"), release(1, "lib")]
    assert left(*lib) == ["acme/lib/1"]
    assert left(*lib, needed=(lib[1].ident,)) == []
    assert left(*lib, release(2, tdeps=(lib[1].ident,))) == []
    assert left(*lib, release(2), release(1, tdeps=(lib[1].ident,))) == ["acme/lib/1", "acme/web/1"]


def test_the_newest_are_those_that_hosts_can_get() -> None:
    """A yanked release, or a private one, does not take the place of the one that hosts get
    instead.
    """
    assert left(release(3, is_installable=False), release(2), release(1)) == [
        "acme/web/3",
        "acme/web/1",
    ]
    assert left(release(3, is_installable=False, created_us=100), release(2), release(1)) == [
        "acme/web/1"
    ]
    assert left(
        release(4, is_public=False), release(3, is_public=False), release(2), release(1)
    ) == [
        "acme/web/3",
        "acme/web/1",
    ]
    assert left(release(3), release(2, is_public=False), release(1)) == ["acme/web/2", "acme/web/1"]


async def prune(depot: RunningDepot, token: str, **query: str) -> list[str]:
    answer = await depot.ask(
        routes.PRUNE, token=token, origin="acme", query={"keep": "1", "age": "0"} | query
    )
    assert answer.status == 200
    return [row["package"].split("/")[2] for row in answer.json["releases"]]


@pytest.mark.asyncio
async def test_old_releases_go_and_their_files_a_day_later(tmp_path: Path) -> None:
    """A dry run changes nothing. A file that another release has stays."""
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.acme()
        made = [
            artifact(tmp_path / "w", ident(version=version)) for version in ("1", "2", "3", "4")
        ]
        for each in made:
            assert (await depot.upload(each, token)).status == 201
        await depot.promote(made[1], "stable", token)
        assert await prune(depot, token, dry_run="true") == ["3", "1"]
        assert await prune(depot, token) == ["3", "1"]
        assert await prune(depot, token) == []
        assert [(await depot.ask(routes.PACKAGE, **parts(each.ident))).status for each in made] == [
            404,
            200,
            404,
            200,
        ]
        assert (await depot.upload(made[0], token)).status == 201
        assert await collect(depot.store, now=now_us()) == 0
        assert await collect(depot.store, now=now_us() + 2 * DAY_US) == 1
        assert depot.blobs() == sorted(each.checksum for each in made if each is not made[2])
        assert (await depot.ask(routes.PRUNE, token=token, origin="acme")).status == 400


async def published(
    depot: RunningDepot, token: str, tmp_path: Path, *versions: str
) -> list[Artifact]:
    made = [artifact(tmp_path / "w", ident(version=version)) for version in versions]
    for each in made:
        assert (await depot.upload(each, token)).status == 201
    return made


@pytest.mark.asyncio
async def test_the_release_that_hosts_get_stays(tmp_path: Path) -> None:
    """With and without a token: the newest one is yanked, and the one before it is private."""
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.acme()
        made = await published(depot, token, tmp_path, "1", "2", "3", "4", "5")
        assert (
            await depot.ask(
                routes.RELEASE_NOTICE,
                token=token,
                json={"reason": "broken"},
                **parts(made[4].ident),
            )
        ).status == 204
        for each in made[2:4]:
            assert (
                await depot.ask(
                    routes.VISIBILITY, token=token, visibility="private", **parts(each.ident)
                )
            ).status == 200
        assert await prune(depot, token) == ["5", "3", "1"]
        for reader, version in ((None, "2"), (token, "4")):
            newest = await depot.ask(
                routes.CHANNEL_LATEST, token=reader, origin="acme", channel="unstable", name="web"
            )
            assert newest.json["ident"]["version"] == version


@pytest.mark.asyncio
async def test_a_release_that_waits_for_an_approval_stays(tmp_path: Path) -> None:
    """Until its channel has a newer one, or no rules any more."""
    async with running_depot(tmp_path / "depot") as depot:
        token, place = await depot.acme(), {"origin": "acme", "channel": "stable"}
        made = await published(depot, token, tmp_path, "1", "2", "3")
        assert (
            await depot.ask(
                routes.CHANNEL_RULES_CHANGE, token=token, json={"approvals": 2}, **place
            )
        ).status == 200
        await depot.promote(made[1], "stable", token)
        assert await prune(depot, token, dry_run="true") == ["1"]
        assert (
            await depot.ask(routes.CHANNEL_RULES_CHANGE, token=token, json={}, **place)
        ).status == 200
        assert await prune(depot, token, dry_run="true") == ["2", "1"]
        await depot.promote(made[2], "stable", token)
        assert (
            await depot.ask(
                routes.CHANNEL_RULES_CHANGE, token=token, json={"approvals": 2}, **place
            )
        ).status == 200
        assert await prune(depot, token) == ["2", "1"]


@pytest.mark.asyncio
async def test_a_release_of_a_revoked_key_does_not_count(tmp_path: Path) -> None:
    """Hosts refuse it, so the one before it is what they can install."""
    async with running_depot(tmp_path / "depot") as depot:
        token, place = await depot.acme(), {"origin": "acme", "channel": "stable"}
        text, stolen = (
            STRANGER.public.text(),
            artifact(tmp_path / "w", ident(version="3"), key=STRANGER),
        )
        assert (
            await depot.ask(
                routes.KEY_UPLOAD,
                token=token,
                data=text,
                origin="acme",
                revision=STRANGER.key.revision,
            )
        ).status == 201
        await published(depot, token, tmp_path, "1", "2")
        assert (await depot.upload(stolen, token)).status == 201
        state = ChannelState(
            origin="acme", channel="stable", version=1, expires_us=1, lasts_days=1, releases={}
        )
        revoked = sign(replace(state, revoked=frozenset({STRANGER.key})), KEY)
        assert (
            await depot.ask(routes.CHANNEL_SIGN, token=token, data=revoked, **place)
        ).status == 201
        assert await prune(depot, token) == ["3", "1"]


@pytest.mark.asyncio
async def test_a_file_is_not_published_while_it_is_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The removal, or the server that does it, may take its time: then the package would lose its
    file.
    """
    async with running_depot(tmp_path / "depot") as depot:
        token, made = await depot.acme(), artifact(tmp_path / "w")
        assert (await depot.upload(made, token)).status == 201
        assert (
            await depot.ask(routes.PACKAGE_DELETE, token=token, **parts(made.ident))
        ).status == 204
        later, remove, loop = (
            now_us() + 2 * DAY_US,
            depot.store.blobs.remove,
            asyncio.get_running_loop(),
        )
        answers = list[Answer]()

        def slowly(checksum: str) -> None:
            answers.append(
                asyncio.run_coroutine_threadsafe(depot.upload(made, token), loop).result(60)
            )
            answers.append(
                asyncio.run_coroutine_threadsafe(
                    depot.upload(artifact(tmp_path / "w", ident("db")), token), loop
                ).result(60)
            )
            remove(checksum)

        monkeypatch.setattr(depot.store.blobs, "remove", slowly)
        assert await collect(depot.store, now=later) == 1
        assert [answer.status for answer in answers] == [503, 201], "other changes do not wait"
        assert answers[0].headers["Retry-After"]
        assert (await depot.upload(made, token)).status == 201
        assert (await depot.ask(routes.DOWNLOAD, **parts(made.ident))).data == made.data


@pytest.mark.asyncio
async def test_a_removal_that_was_interrupted_is_repeated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """By any server, as soon as nothing of the first attempt can be on its way."""
    async with running_depot(tmp_path / "depot") as depot:
        token, made, later = await depot.acme(), artifact(tmp_path / "w"), now_us() + 2 * DAY_US
        assert (await depot.upload(made, token)).status == 201
        assert (
            await depot.ask(routes.PACKAGE_DELETE, token=token, **parts(made.ident))
        ).status == 204

        def away(checksum: str) -> None:
            raise UnavailableError(checksum, "cannot be removed")

        with monkeypatch.context() as patched:
            patched.setattr(depot.store.blobs, "remove", away)
            with pytest.raises(UnavailableError):
                await collect(depot.store, now=later)
        assert await collect(depot.store, now=later) == 0
        assert (
            await collect(depot.store, now=later + int(limits.OBJECT_DELETE_TIMEOUT_S * 1e6) + 1)
            == 1
        )
        assert depot.blobs() == []


@pytest.mark.asyncio
async def test_an_upload_notices_that_its_file_was_just_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The file was there when the upload looked, and went with the deleted release before the
    commit.
    """
    async with running_depot(tmp_path / "depot") as depot:
        token, made = await depot.acme(), artifact(tmp_path / "w")
        assert (await depot.upload(made, token)).status == 201
        assert (
            await depot.ask(routes.PACKAGE_DELETE, token=token, **parts(made.ident))
        ).status == 204
        assert await collect(depot.store, now=now_us() + 2 * DAY_US) == 1
        with monkeypatch.context() as patched:
            patched.setattr(depot.store.blobs, "store_staged", lambda _staged, *, repair: None)
            assert (await depot.upload(made, token)).status == 503
        assert (await depot.upload(made, token)).status == 201
        assert (await depot.ask(routes.DOWNLOAD, **parts(made.ident))).data == made.data

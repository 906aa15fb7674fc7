"""What a depot answers to a host that has another release."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest
from aiohttp import web

from builder.execution.deps import resolve
from depot import routes
from depot.client import artifacts, install
from depot.client.api import Depot
from hart.archive.pack import pack_blocks
from hart.artifact import sign_blocks
from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache
from hart.root import Root
from hart.target import host_target
from tests.support.builder.workshop import Workshop
from tests.support.depot.artifacts import KEY, RELEASE, Artifact, artifact, ident
from tests.support.depot.running_depot import Answer, RunningDepot, parts, running_depot
from tests.support.packages.building import metadata, write_tree

OLD, NEW = ident(), ident(version="1.1", release="20260102030406")
TEXT = "\n".join(map(str, range(50_000))).encode()


def package(directory: Path, of: Ident, content: bytes) -> Artifact:
    tree, blocks, out = directory / of.version, directory / "blocks", directory / "out.hart"  # type: ignore[operator]
    tree.mkdir()
    write_tree(tree, {"data": content}, metadata(of))
    with blocks.open("wb") as sink:
        index, _ = pack_blocks(tree, of, sink, mtime=0)
    sign_blocks(index, blocks, out, KEY)
    return Artifact(of, host_target(), out.read_bytes())


@asynccontextmanager
async def published(
    directory: Path, new: bytes = TEXT.replace(b"7777", b"8888", 1)
) -> AsyncIterator[RunningDepot]:
    async with running_depot(directory / "data") as depot:
        token = await depot.acme()
        for made in (
            package(directory, OLD, TEXT),
            package(directory, NEW, new),
            artifact(directory, ident("habitat")),
        ):
            assert (await depot.upload(made, token)).status == 201
            assert (await depot.promote(made, "stable", token)).status in (200, 404)
        yield depot


async def ask(
    depot: RunningDepot, of: Ident = NEW, since: str = f"1.0/{RELEASE}", **headers: str
) -> Answer:
    query = {"since": since, "target": str(host_target())}
    return await depot.ask(
        routes.UPDATE, query=query, headers={"Accept": routes.PROBLEM_JSON, **headers}, **parts(of)
    )


@pytest.mark.asyncio
async def test_an_update_is_made_once_and_can_be_resumed(tmp_path: Path, monkeypatch) -> None:
    async with published(tmp_path) as depot:
        first = await ask(depot)
        assert first.status == 200
        assert len(first.data) < 5000 < len(TEXT) / 10
        monkeypatch.setattr("depot.server.delivery.patches.generate_patch", None)
        assert (await ask(depot)).data == first.data
        rest = await ask(depot, Range="bytes=100-")
        assert (rest.status, rest.data) == (206, first.data[100:])
        assert list((depot.store.directory / "tmp").iterdir()) == []


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("of", "since", "status", "why"),
    [
        (NEW, f"1.0/{RELEASE[:-1]}9", 404, "is not published"),
        (ident(release="20270102030405"), f"1.0/{RELEASE}", 404, "is not published"),
        (NEW, "1.0", 400, "is not VERSION/RELEASE"),
        (NEW, "", 400, "is not VERSION/RELEASE"),
        (NEW, "../../1.0", 400, "is not VERSION/RELEASE"),
        (ident("habitat"), f"1.0/{RELEASE}", 404, "is not smaller"),
    ],
)
async def test_other_requests_are_refused(
    tmp_path: Path, of: Ident, since: str, status: int, why: str
) -> None:
    async with published(tmp_path) as depot:
        found = await ask(depot, of, since)
        assert (found.status, why in found.json["detail"]) == (status, True), found.data


@pytest.mark.asyncio
async def test_an_update_that_saves_little_is_not_offered(tmp_path: Path, monkeypatch) -> None:
    """That is remembered too."""
    async with published(tmp_path, bytes(reversed(TEXT))) as depot:
        assert (await ask(depot)).status == 404
        monkeypatch.setattr("depot.server.delivery.patches.generate_patch", None)
        assert (await ask(depot)).status == 404


@pytest.mark.asyncio
async def test_the_oldest_updates_make_room(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("depot.server.delivery.patches.MAX_CACHE_BYTES", 0)
    async with published(tmp_path) as depot:
        assert (await ask(depot)).status == 200
        assert (await ask(depot, OLD, f"1.1/{NEW.release}")).status == 200
        assert len(list((depot.store.directory / "patches").iterdir())) == 1


@pytest.mark.asyncio
@pytest.mark.parametrize("changed", [False, True])
async def test_a_host_installs_an_update(tmp_path: Path, changed: bool) -> None:
    """Of a host whose old files were changed, the whole package is downloaded."""
    keys, events = KeyCache(tmp_path / "keys"), list[install.Event]()
    keys.store(KEY.public)
    tree = InstalledTree(Root(tmp_path / "root"))
    async with published(tmp_path) as running, Depot(running.url) as depot:

        async def installed(wanted: Ident) -> Path:
            report = await install.install(
                depot,
                tree,
                keys,
                wanted,
                channel="unstable",
                target=str(host_target()),
                progress=events.append,
            )
            return report.package.path

        old = await installed(OLD)
        if changed:
            (old / "data").write_bytes(TEXT.replace(b"1", b"2"))
        events.clear()
        assert (await installed(NEW) / "data").read_bytes() == TEXT.replace(b"7777", b"8888", 1)
        found = {type(event) for event in events}
        assert (artifacts.DeltaDownloaded in found, artifacts.Downloaded in found) == (
            not changed,
            changed,
        )
        assert {path.name for path in tree.root.artifacts.iterdir()} == {
            each.archive_name(host_target()) for each in ([OLD, NEW] if changed else [OLD])
        }


@pytest.mark.asyncio
async def test_a_build_downloads_the_archive_of_an_updated_dependency(tmp_path: Path) -> None:
    workshop = Workshop(tmp_path / "builder")
    workshop.keys.store(KEY.public)
    async with published(tmp_path) as depot:
        options = replace(workshop.options, depot_url=depot.url)
        for release in (OLD, NEW):
            await asyncio.to_thread(resolve, [], [release], options, host_target(), print)
    assert (workshop.root.artifacts / NEW.archive_name(host_target())).is_file()


@pytest.mark.asyncio
async def test_an_update_is_sent_once_per_request(tmp_path: Path) -> None:
    prepare = web.FileResponse.prepare
    with patch.object(web.FileResponse, "prepare", autospec=True, side_effect=prepare) as send:
        async with published(tmp_path) as depot:
            assert (await ask(depot)).status == 200
    assert send.call_count == 1

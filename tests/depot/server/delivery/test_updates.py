"""Tests for delta updates: patches from a release that a host already has to another release."""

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
from tests.support.depot.running_depot import (
    DepotResponse,
    RunningDepot,
    ident_params,
    running_depot,
)
from tests.support.packages.building import metadata, write_tree

OLD, NEW = ident(), ident(version="1.1", release="20260102030406")
TEXT = "\n".join(map(str, range(50_000))).encode()


def build_package(directory: Path, release_ident: Ident, content: bytes) -> Artifact:
    tree, blocks, out = (
        directory / release_ident.version,
        directory / "blocks",
        directory / "out.hart",
    )  # type: ignore[operator]
    tree.mkdir()
    write_tree(tree, {"data": content}, metadata(release_ident))
    with blocks.open("wb") as sink:
        index, _ = pack_blocks(tree, release_ident, sink, mtime=0)
    sign_blocks(index, blocks, out, KEY)
    return Artifact(release_ident, host_target(), out.read_bytes())


@asynccontextmanager
async def depot_with_releases(
    directory: Path, new: bytes = TEXT.replace(b"7777", b"8888", 1)
) -> AsyncIterator[RunningDepot]:
    async with running_depot(directory / "data") as depot:
        token = await depot.create_acme_origin()
        for package in (
            build_package(directory, OLD, TEXT),
            build_package(directory, NEW, new),
            artifact(directory, ident("habitat")),
        ):
            assert (await depot.upload(package, token)).status == 201
            assert (await depot.promote(package, "stable", token)).status in (200, 404)
        yield depot


async def request_delta(
    depot: RunningDepot, release_ident: Ident = NEW, since: str = f"1.0/{RELEASE}", **headers: str
) -> DepotResponse:
    query = {"since": since, "target": str(host_target())}
    return await depot.request(
        routes.UPDATE,
        query=query,
        headers={"Accept": routes.PROBLEM_JSON, **headers},
        **ident_params(release_ident),
    )


@pytest.mark.asyncio
async def test_delta_is_cached_and_supports_ranges(tmp_path: Path, monkeypatch) -> None:
    async with depot_with_releases(tmp_path) as depot:
        first = await request_delta(depot)
        assert first.status == 200
        # The delta is a small fraction of the file's size.
        assert len(first.data) < 5000 < len(TEXT) / 10
        # Generating the delta a second time would now fail.
        monkeypatch.setattr("depot.server.delivery.patches.generate_patch", None)
        assert (await request_delta(depot)).data == first.data
        rest = await request_delta(depot, Range="bytes=100-")
        assert (rest.status, rest.data) == (206, first.data[100:])
        assert list((depot.store.directory / "tmp").iterdir()) == []


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("release_ident", "since", "status", "message"),
    [
        (NEW, f"1.0/{RELEASE[:-1]}9", 404, "is not published"),
        (ident(release="20270102030405"), f"1.0/{RELEASE}", 404, "is not published"),
        (NEW, "1.0", 400, "is not VERSION/RELEASE"),
        (NEW, "", 400, "is not VERSION/RELEASE"),
        (NEW, "../../1.0", 400, "is not VERSION/RELEASE"),
        # This package is in Habitat's tar format, and the depot offers no delta for it.
        (ident("habitat"), f"1.0/{RELEASE}", 404, "is not smaller"),
    ],
)
async def test_invalid_delta_request_is_rejected(
    tmp_path: Path, release_ident: Ident, since: str, status: int, message: str
) -> None:
    async with depot_with_releases(tmp_path) as depot:
        response = await request_delta(depot, release_ident, since)
        assert (response.status, message in response.json["detail"]) == (status, True), (
            response.data
        )


@pytest.mark.asyncio
async def test_delta_that_saves_little_is_not_offered(tmp_path: Path, monkeypatch) -> None:
    """The negative result is cached too."""
    async with depot_with_releases(tmp_path, bytes(reversed(TEXT))) as depot:
        assert (await request_delta(depot)).status == 404
        # Generating the delta a second time would now fail.
        monkeypatch.setattr("depot.server.delivery.patches.generate_patch", None)
        assert (await request_delta(depot)).status == 404


@pytest.mark.asyncio
async def test_oldest_deltas_are_evicted(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("depot.server.delivery.patches.MAX_CACHE_BYTES", 0)
    async with depot_with_releases(tmp_path) as depot:
        assert (await request_delta(depot)).status == 200
        assert (await request_delta(depot, OLD, f"1.1/{NEW.release}")).status == 200
        # The newest delta is kept even though it exceeds the cache size.
        assert len(list((depot.store.directory / "patches").iterdir())) == 1


@pytest.mark.asyncio
@pytest.mark.parametrize("changed", [False, True])
async def test_host_installs_from_a_delta(tmp_path: Path, changed: bool) -> None:
    """If the installed files were modified, the host downloads the full package instead."""
    keys, events = KeyCache(tmp_path / "keys"), list[install.Event]()
    keys.store(KEY.public)
    tree = InstalledTree(Root(tmp_path / "root"))
    async with depot_with_releases(tmp_path) as running, Depot(running.url) as depot:

        async def install_release(release_ident: Ident) -> Path:
            report = await install.install(
                depot,
                tree,
                keys,
                release_ident,
                channel="unstable",
                target=str(host_target()),
                progress=events.append,
            )
            return report.package.path

        old = await install_release(OLD)
        if changed:
            (old / "data").write_bytes(TEXT.replace(b"1", b"2"))
        events.clear()
        assert (await install_release(NEW) / "data").read_bytes() == TEXT.replace(
            b"7777", b"8888", 1
        )
        event_types = {type(event) for event in events}
        if changed:
            assert artifacts.Downloaded in event_types
            assert artifacts.DeltaDownloaded not in event_types
        else:
            assert artifacts.DeltaDownloaded in event_types
            assert artifacts.Downloaded not in event_types
        # Installing from a delta leaves no archive of the new release in the host's cache.
        assert {path.name for path in tree.root.artifacts.iterdir()} == {
            release.archive_name(host_target()) for release in ([OLD, NEW] if changed else [OLD])
        }


@pytest.mark.asyncio
async def test_a_build_downloads_the_archive_of_an_updated_dependency(tmp_path: Path) -> None:
    workshop = Workshop(tmp_path / "builder")
    workshop.keys.store(KEY.public)
    async with depot_with_releases(tmp_path) as depot:
        options = replace(workshop.options, depot_url=depot.url)
        for release in (OLD, NEW):
            # Resolve the release as a dependency of a build. NEW could be installed from a delta,
            # but the builder needs its complete archive.
            await asyncio.to_thread(resolve, [], [release], options, host_target(), print)
    assert (workshop.root.artifacts / NEW.archive_name(host_target())).is_file()


@pytest.mark.asyncio
async def test_an_update_is_sent_once_per_request(tmp_path: Path) -> None:
    prepare = web.FileResponse.prepare
    with patch.object(web.FileResponse, "prepare", autospec=True, side_effect=prepare) as send:
        async with depot_with_releases(tmp_path) as depot:
            assert (await request_delta(depot)).status == 200
    assert send.call_count == 1

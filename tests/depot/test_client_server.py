"""Integration tests of the depot client against a real depot process.

A package can be in Habitat's tar format, in Stead's block format (`blocks=True`), or in both.
"""

import asyncio
import json
import os
import subprocess
import sys
import urllib.error
import urllib.request
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from click.testing import CliRunner

from depot.cli.download import download
from depot.cli.local_depot import run_admin_request
from depot.client import install
from depot.client.api import Depot
from depot.client.requests import ClientSettings
from depot.client.retry import Backoff
from depot.client.upload import Event, Published, Publisher
from depot.server.admin_messages import CreateToken
from hart.archive.package_format import PackageFormat
from hart.artifact import checksum
from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.root import Root
from steadlib.errors import (
    ConflictError,
    DeniedError,
    NotFoundError,
    SteadError,
    TrustError,
    UnavailableError,
)
from tests.support.depot.simulator import (
    RELEASE,
    TARGET,
    create_trusted_keys,
    ident,
    key_of,
    make_package,
)
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.slow

APP, LIB, BASE = ident("acme/app"), ident("acme/lib"), ident("base/libc")


@dataclass
class RealDepot:
    url: str
    token: str
    data: Path


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealDepot]:
    home = tmp_path_factory.mktemp("depot")
    clean_env = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    env = clean_env | {"STEAD_ROOT": str(home / "root")}
    stead = [sys.executable, "-m", "stead", "depot"]
    log = home / "log"
    with log.open("wb") as out:
        serve = [*stead, "serve", "--data", str(home / "data"), "--port", "0"]
        child = subprocess.Popen(
            serve, env=env, stdin=subprocess.DEVNULL, stdout=out, stderr=subprocess.STDOUT
        )
    try:
        url = wait_for_url(child, log)
        create = [
            *stead,
            "token",
            "create",
            "--data",
            str(home / "data"),
            "--account",
            "ada",
            "--scope",
            "admin",
            "--json",
        ]
        result = subprocess.run(
            create, env=env, capture_output=True, text=True, check=True, timeout=DEADLINE_S
        )
        yield RealDepot(url, json.loads(result.stdout)["token"], home / "data")
    finally:
        child.terminate()
        child.wait(timeout=30)


def wait_for_url(child: subprocess.Popen[bytes], log: Path) -> str:
    """Wait until the depot responds at the URL in its log, and return that URL."""

    def find_url() -> str | None:
        assert child.poll() is None, log.read_text()
        urls = [word for word in log.read_text().split() if word.startswith("http://")]
        if urls and urllib.request.urlopen(f"{urls[0]}/v1/status", timeout=5).status == 200:
            return urls[0]
        return None

    return until(
        "the depot responds", find_url, retry_on=(urllib.error.URLError,), details=log.read_text
    )


class Workspace:
    """An origin, key cache and root for one test, so that tests can share a depot."""

    def __init__(self, server: RealDepot, home: Path, origin: str) -> None:
        self.server, self.home, self.origin = server, home, origin
        self.keys = create_trusted_keys(home / "keys", origin)
        self.tree = InstalledTree(Root(home / "root"))
        self.app, self.lib = ident(f"{origin}/app"), ident(f"{origin}/lib")

    def client(self, *, token: str | None = None) -> Depot:
        return Depot(self.server.url, token=self.server.token if token is None else token)

    def build(self, release: Ident, **options: object) -> Path:
        return make_package(self.home / "made", str(release.family), **options)  # type: ignore[arg-type]

    async def publish(self, *paths: Path, channel: str | None = "stable") -> list[Published]:
        events: list[Event] = []
        async with self.client() as depot:
            publisher = Publisher(
                depot, self.keys, [], channel=channel, force=False, watch=events.append
            )
            return [item for path in paths for item in await publisher.publish(path)]

    async def publish_all(self) -> list[Published]:
        """Create the origin and publish `app` with its dependency `lib`."""
        async with self.client() as depot:
            await depot.create_origin(self.origin)
        self.build(self.lib)
        return await self.publish(self.build(self.app, needs=(self.lib,)))


@pytest.fixture
def workspace(server: RealDepot, tmp_path: Path, request: pytest.FixtureRequest) -> Workspace:
    return Workspace(server, tmp_path, f"o{zlib.crc32(request.node.nodeid.encode())}")


@pytest.mark.asyncio
async def test_published_package_installs_with_its_dependency(workspace: Workspace) -> None:
    published = await workspace.publish_all()
    assert [(item.uploaded.ident, item.uploaded.new) for item in published] == [
        (workspace.lib, True),
        (workspace.app, True),
    ]
    async with workspace.client(token="") as depot:
        report = await install.install(
            depot,
            workspace.tree,
            workspace.keys,
            workspace.app.family,
            channel="stable",
            target=TARGET,
        )
        assert report.new == [workspace.lib, workspace.app]
        record = await depot.package(workspace.app, target=TARGET)
        assert record is not None
        assert (record.tdeps, set(record.channels)) == ((workspace.lib,), {"stable", "unstable"})
        names = {item.name for item in await depot.channels(workspace.app, TARGET)}
        assert names == {"stable", "unstable"}
        assert workspace.app.family in await depot.search("app")
        channels = await depot.channels_with(workspace.app.family, target=TARGET)
        assert {name for name, _ in channels} == {"stable", "unstable"}


@pytest.mark.asyncio
async def test_one_upload_publishes_both_formats(workspace: Workspace) -> None:
    """Stead installs its own format, and other clients get Habitat's.

    Repeating the upload sends nothing.
    """
    async with workspace.client() as depot:
        await depot.create_origin(workspace.origin)
    tar = workspace.build(workspace.app)
    blocks = make_package(tar.parent / "stead", str(workspace.app.family), blocks=True)
    for new, first in ((True, tar), (False, tar), (False, blocks)):
        (published,) = await workspace.publish(first)
        # Given the tar file, the publisher also finds the file in `stead/` and reports both
        # formats. Given the block file, it reports only Stead's, so the slice drops Habitat's.
        assert (published.uploaded.new, published.formats) == (
            new,
            tuple(PackageFormat)[first is blocks :],
        )
    async with workspace.client(token="") as depot:
        record = await depot.package(workspace.app, target=TARGET)
        assert record is not None
        assert record.checksum == checksum(blocks)
        habitat_url = (
            f"{workspace.server.url}/v1/depot/channels/{workspace.origin}/stable/pkgs/app/"
            f"latest?target={TARGET}"
        )
        response = await asyncio.to_thread(urllib.request.urlopen, habitat_url, timeout=DEADLINE_S)
        with response:
            assert json.load(response)["checksum"] == checksum(tar)
        await install.install(
            depot,
            workspace.tree,
            workspace.keys,
            workspace.app.family,
            channel="stable",
            target=TARGET,
        )
    assert checksum(workspace.tree.root.artifacts / tar.name) == checksum(blocks)


@pytest.mark.asyncio
async def test_download_uses_the_requested_format_if_available(workspace: Workspace) -> None:
    async with workspace.client() as depot:
        await depot.create_origin(workspace.origin)
    tar, blocks_only = workspace.build(workspace.app), workspace.build(workspace.lib, blocks=True)
    blocks = make_package(tar.parent / "stead", str(workspace.app.family), blocks=True)
    await workspace.publish(tar, blocks_only)
    for format_, expected in (("habitat", tar), ("stead", blocks)):
        download_dir = workspace.home / format_
        names = [str(item.family) for item in (workspace.app, workspace.lib)]
        options = [
            "--url",
            workspace.server.url,
            "--download-directory",
            str(download_dir),
            "--format",
            format_,
        ]
        result = await asyncio.to_thread(
            CliRunner().invoke, download, [*names, *options], catch_exceptions=False
        )
        assert result.exit_code == 0
        assert [
            checksum(download_dir / "artifacts" / file.name) for file in (tar, blocks_only)
        ] == [
            checksum(expected),
            checksum(blocks_only),
        ]


@pytest.mark.asyncio
async def test_both_package_formats_are_published_and_installed(workspace: Workspace) -> None:
    """A package can depend on one in the other format. A corrupt package is rejected."""
    async with workspace.client() as depot:
        await depot.create_origin(workspace.origin)
    workspace.build(workspace.lib, blocks=True, files={"lib/data": bytes(9_000_000)})
    await workspace.publish(workspace.build(workspace.app, needs=(workspace.lib,)))
    async with workspace.client(token="") as depot:
        report = await install.install(
            depot,
            workspace.tree,
            workspace.keys,
            workspace.app.family,
            channel="stable",
            target=TARGET,
        )
    assert report.new == [workspace.lib, workspace.app]
    assert (workspace.tree.get(workspace.lib).path / "lib/data").stat().st_size == 9_000_000
    damaged = workspace.build(ident(f"{workspace.origin}/bad"), blocks=True)
    damaged.write_bytes(damaged.read_bytes()[:-1] + b"x")
    async with workspace.client() as depot:
        with pytest.raises(SteadError):
            await depot.upload(damaged)


@pytest.mark.asyncio
async def test_partial_download_is_resumed(workspace: Workspace) -> None:
    await workspace.publish_all()
    cache_dir = workspace.home / "cache"
    cache_dir.mkdir()
    content = (workspace.home / "made" / workspace.app.archive_name(TARGET)).read_bytes()
    (cache_dir / f".{workspace.app.archive_name(TARGET)}.part").write_bytes(content[:200])
    offsets: list[int] = []
    async with workspace.client(token="") as depot:
        path = await depot.download(
            workspace.app,
            target=TARGET,
            into=cache_dir,
            progress=lambda result, _total, /: offsets.append(result),
        )
    assert path.read_bytes() == content
    # A download that started over would report an offset of 0.
    assert min(offsets) == 200


@pytest.mark.asyncio
async def test_repeated_upload_succeeds_only_with_identical_content(workspace: Workspace) -> None:
    await workspace.publish_all()
    path = workspace.home / "made" / workspace.app.archive_name(TARGET)
    async with workspace.client() as depot:
        assert not (await depot.upload(path)).new
        other = make_package(
            workspace.home / "other", str(workspace.app.family), files={"other": b"x"}
        )
        with pytest.raises(ConflictError, match="releases are immutable"):
            await depot.upload(other)


@pytest.mark.asyncio
async def test_large_upload_with_a_missing_or_invalid_token_is_denied(workspace: Workspace) -> None:
    await workspace.publish_all()
    big = make_package(
        workspace.home / "big", f"{workspace.origin}/big", files={"data": os.urandom(8_000_000)}
    )
    for token in ("", "stead_invalid"):
        async with workspace.client(token=token) as depot:
            with pytest.raises(DeniedError):
                await depot.upload(big)


@pytest.mark.asyncio
async def test_corrupt_artifact_is_rejected(workspace: Workspace) -> None:
    """The checksum matches the uploaded bytes, but the signature does not."""
    await workspace.publish_all()
    path = workspace.build(ident(f"{workspace.origin}/bad"))
    data = bytearray(path.read_bytes())
    data[-1] ^= 1
    path.write_bytes(data)
    async with workspace.client() as depot:
        with pytest.raises(SteadError):
            await depot.upload(path)
        assert await depot.package(ident(f"{workspace.origin}/bad"), target=TARGET) is None


@pytest.mark.asyncio
async def test_promote_and_demote_work_once_the_channel_exists(workspace: Workspace) -> None:
    await workspace.publish_all()
    async with workspace.client() as depot:
        with pytest.raises(NotFoundError):
            await depot.promote(workspace.app, "next", TARGET)
        # The result says whether the channel was newly created.
        assert await depot.create_channel(workspace.origin, "next")
        assert not await depot.create_channel(workspace.origin, "next")
        await depot.promote(workspace.app, "next", TARGET)
        assert await depot.latest(workspace.app.family, channel="next", target=TARGET) is not None
        await depot.demote(workspace.app, "next", TARGET)
        assert await depot.latest(workspace.app.family, channel="next", target=TARGET) is None


@pytest.mark.asyncio
async def test_public_keys_are_stored_and_cannot_be_replaced(workspace: Workspace) -> None:
    await workspace.publish_all()
    key = key_of(workspace.origin)
    async with workspace.client() as depot:
        assert [item.revision for item in await depot.public_keys(workspace.origin)] == [RELEASE]
        assert await depot.public_key(key.key) == key.public.text()
        assert not await depot.upload_public_key(key.public.text())
        with pytest.raises(ConflictError):
            # Another seed gives a different key with the same name.
            await depot.upload_public_key(key_of(workspace.origin, seed=1).public.text())


@pytest.mark.asyncio
async def test_publishing_to_a_missing_origin_suggests_creating_it(
    workspace: Workspace,
) -> None:
    """A plain "access denied" would hide the real cause."""
    with pytest.raises(NotFoundError) as caught:
        await workspace.publish(workspace.build(workspace.app))
    # An error's `next` is the suggested next step.
    assert f"stead origin create {workspace.origin}" in caught.value.next


@pytest.mark.asyncio
async def test_a_publisher_is_told_how_its_key_gets_into_the_depot(workspace: Workspace) -> None:
    async with workspace.client() as depot:
        await depot.create_origin(workspace.origin)
    request = CreateToken("ci", [f"publish:{workspace.origin}"], 600)
    created = await asyncio.to_thread(run_admin_request, workspace.server.data, request)
    async with workspace.client(token=created.token) as depot:
        publisher = Publisher(depot, workspace.keys, [], channel=None, force=False, watch=print)
        with pytest.raises(DeniedError) as caught:
            await publisher.publish(workspace.build(workspace.app))
    assert "stead origin key upload" in caught.value.next


@pytest.mark.asyncio
async def test_blob_corrupted_in_the_depot_is_not_installed(workspace: Workspace) -> None:
    await workspace.publish_all()
    data = (workspace.home / "made" / workspace.app.archive_name(TARGET)).read_bytes()
    (blob,) = [
        path
        for path in workspace.server.data.rglob("*")
        if path.is_file() and path.read_bytes() == data
    ]
    blob.chmod(0o644)
    blob.write_bytes(data[:-1] + bytes([data[-1] ^ 1]))
    async with Depot(
        workspace.server.url, pace=ClientSettings(backoff=Backoff(tries=2, first_s=0.01))
    ) as depot:
        with pytest.raises((TrustError, UnavailableError)):
            await install.install(
                depot,
                workspace.tree,
                workspace.keys,
                workspace.app,
                channel="stable",
                target=TARGET,
            )
    assert workspace.tree.find(workspace.app) is None

"""Tests for offloading package downloads to a real object store or nginx."""

from __future__ import annotations

import os
import shutil
import stat
from collections.abc import Iterator
from pathlib import Path
from tempfile import mkdtemp
from urllib.parse import parse_qs, urlsplit

import pytest

from depot import routes
from depot.client.api import Depot
from depot.server.delivery.direct_downloads import grant_group_access
from depot.server.storage import locations
from depot.server.storage.locations import StorageLocations
from steadlib import limits
from tests.support.depot.artifacts import Artifact, artifact
from tests.support.depot.nginx import nginx
from tests.support.depot.running_depot import (
    DepotResponse,
    RunningDepot,
    ident_params,
    running_depot,
)

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]
REDIRECT = {"target": "x86_64-linux", **routes.REDIRECT}


async def publish(depot: RunningDepot, directory: Path, size: int) -> Artifact:
    package = artifact(directory, content=os.urandom(size))
    assert (await depot.upload(package, await depot.create_acme_origin())).status == 201
    return package


async def test_download_redirects_to_the_object_store(
    tmp_path: Path, bucket_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only authorized clients that opt in are redirected. The depot serves other clients itself."""
    monkeypatch.setattr(
        locations, "load_locations", lambda _directory: StorageLocations(blobs=bucket_url)
    )
    async with running_depot(tmp_path / "depot", direct_downloads=True) as depot:
        token, package = (
            await depot.create_acme_origin(),
            artifact(tmp_path, content=os.urandom(3_000_000)),
        )
        assert (await depot.upload(package, token)).status == 201

        async def request_download(
            query: dict[str, str], method: str = "GET", token: str | None = None
        ) -> DepotResponse:
            url = f"{depot.url}{depot.prefix}{routes.DOWNLOAD.path(**ident_params(package.ident))}"
            headers = {"Authorization": f"Bearer {token}"} if token else {}
            async with depot.session.request(
                method, url, params=query, headers=headers, allow_redirects=False
            ) as response:
                return DepotResponse(response.status, response.headers, await response.read())

        fetched = await request_download(REDIRECT)
        assert (fetched.status, fetched.data, fetched.headers["Cache-Control"]) == (
            307,
            b"",
            routes.NO_CACHE,
        )
        location = fetched.headers["Location"]
        assert parse_qs(urlsplit(location).query)["X-Amz-Expires"] == [
            str(int(limits.DOWNLOAD_URL_S))
        ]
        # Habitat's client needs the name of the file in the last response
        assert (await request_download({})).data == package.data
        assert (
            (await request_download(REDIRECT, "HEAD")).status,
            (await request_download(REDIRECT, "HEAD")).headers["Content-Length"],
        ) == (200, str(len(package.data)))

        async with Depot(depot.url, token=token) as client:
            path = await client.download(
                package.ident, target="x86_64-linux", into=tmp_path / "cache"
            )
            assert path.read_bytes() == package.data
            assert client._transport.store_from == 0  # The object store responded.

        # Once the package is private, only a member is redirected.
        private = {"target": "x86_64-linux"}
        hidden = await depot.request(
            routes.VISIBILITY,
            token=token,
            query=private,
            **ident_params(package.ident),
            visibility="private",
        )
        assert hidden.status == 200, hidden
        assert (await request_download(REDIRECT)).status == 404
        assert (await request_download(REDIRECT, token=token)).status == 307


@pytest.fixture
def shared_directory() -> Iterator[Path]:
    """Provide a directory that other users can traverse, like /var/lib."""
    directory = Path(mkdtemp(prefix="stead-depot-"))
    directory.chmod(0o711)
    yield directory
    shutil.rmtree(directory)


async def test_nginx_serves_package_files(shared_directory: Path, tmp_path: Path) -> None:
    """nginx preserves the depot's headers, supports ranges, and can read no other data."""
    data = shared_directory / "depot"
    async with running_depot(data, direct_downloads=True) as depot:
        package = await publish(depot, tmp_path, 600_000)
        grant_group_access(data)
        blob_path = data / "blobs" / package.checksum[:2] / package.checksum
        with nginx(depot.port, data) as url:

            async def download(method: str = "GET", **headers: str) -> DepotResponse:
                path = (
                    f"{depot.prefix}{routes.DOWNLOAD.path(**ident_params(package.ident))}"
                    "?target=x86_64-linux"
                )
                async with depot.session.request(method, url + path, headers=headers) as response:
                    return DepotResponse(response.status, response.headers, await response.read())

            # The depot serves the first download itself. The file is still unreadable for nginx.
            from_depot = await download()
            assert (from_depot.status, from_depot.data, stat.S_IMODE(blob_path.stat().st_mode)) == (
                200,
                package.data,
                0o600,
            )
            # For the second download, the depot makes the file group-readable and hands it to
            # nginx.
            from_nginx = await download()
            assert (from_nginx.status, from_nginx.data, stat.S_IMODE(blob_path.stat().st_mode)) == (
                200,
                package.data,
                0o640,
            )
            assert "Last-Modified" in from_nginx.headers  # added by nginx
            for name in (
                routes.X_FILENAME,
                routes.X_CHECKSUM,
                "ETag",
                "Content-Length",
                "Content-Type",
                "Cache-Control",
                "Content-Disposition",
            ):
                assert from_nginx.headers.getall(name) == from_depot.headers.getall(name), name
            tag, size = routes.etag(package.checksum), len(package.data)
            part = await download(Range="bytes=1000-", **{"If-Range": tag})
            assert (part.status, part.data, part.headers["Content-Range"]) == (
                206,
                package.data[1000:],
                f"bytes 1000-{size - 1}/{size}",
            )
            assert (
                await download(Range="bytes=1000-", **{"If-Range": '"other"'})
            ).data == package.data
            assert (await download(Range=f"bytes={size}-")).status == 416
            assert (await download(**{"If-None-Match": tag})).status == 304
            head = await download("HEAD")
            assert (head.status, head.headers["Content-Length"]) == (200, str(size))
            internal_path = f"/stead-packages/{package.checksum[:2]}/{package.checksum}"
            async with depot.session.get(url + internal_path) as response:
                assert response.status == 404  # The location is internal.
        assert (
            await depot.request(routes.DOWNLOAD, **ident_params(package.ident))
        ).data == package.data
        readable = [path.name for path in data.iterdir() if path.stat().st_mode & 0o077]
        assert readable == ["blobs"]

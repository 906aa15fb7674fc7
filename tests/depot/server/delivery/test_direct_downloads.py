"""Downloads that a real object store or a real nginx sends."""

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
from tests.support.depot.running_depot import Answer, RunningDepot, parts, running_depot

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]
REDIRECT = {"target": "x86_64-linux", **routes.REDIRECT}


async def publish(depot: RunningDepot, directory: Path, size: int) -> Artifact:
    made = artifact(directory, content=os.urandom(size))
    assert (await depot.upload(made, await depot.acme())).status == 201
    return made


async def test_an_object_store_sends_packages(
    tmp_path: Path, bucket_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """To clients that follow a redirect, and only what they may see. Others get the bytes from the
    depot.
    """
    monkeypatch.setattr(
        locations, "load_locations", lambda _directory: StorageLocations(blobs=bucket_url)
    )
    async with running_depot(tmp_path / "depot", direct_downloads=True) as depot:
        token, made = await depot.acme(), artifact(tmp_path, content=os.urandom(3_000_000))
        assert (await depot.upload(made, token)).status == 201

        async def ask(
            query: dict[str, str], method: str = "GET", token: str | None = None
        ) -> Answer:
            url = f"{depot.url}{depot.prefix}{routes.DOWNLOAD.path(**parts(made.ident))}"
            headers = {"Authorization": f"Bearer {token}"} if token else {}
            async with depot.session.request(
                method, url, params=query, headers=headers, allow_redirects=False
            ) as response:
                return Answer(response.status, response.headers, await response.read())

        found = await ask(REDIRECT)
        assert (found.status, found.data, found.headers["Cache-Control"]) == (
            307,
            b"",
            routes.NO_CACHE,
        )
        location = found.headers["Location"]
        assert parse_qs(urlsplit(location).query)["X-Amz-Expires"] == [
            str(int(limits.DOWNLOAD_URL_S))
        ]
        # Habitat's client needs the name of the file in the last response
        assert (await ask({})).data == made.data
        assert (
            (await ask(REDIRECT, "HEAD")).status,
            (await ask(REDIRECT, "HEAD")).headers["Content-Length"],
        ) == (200, str(len(made.data)))

        async with Depot(depot.url, token=token) as client:
            path = await client.download(made.ident, target="x86_64-linux", into=tmp_path / "cache")
            assert path.read_bytes() == made.data
            assert client._transport.store_from == 0  # the store has answered

        private = {"target": "x86_64-linux"}
        hidden = await depot.ask(
            routes.VISIBILITY, token=token, query=private, **parts(made.ident), visibility="private"
        )
        assert hidden.status == 200, hidden
        assert (await ask(REDIRECT)).status == 404
        assert (await ask(REDIRECT, token=token)).status == 307


@pytest.fixture
def reachable() -> Iterator[Path]:
    """A folder that another user can reach, as /var/lib."""
    folder = Path(mkdtemp(prefix="stead-depot-"))
    folder.chmod(0o711)
    yield folder
    shutil.rmtree(folder)


async def test_nginx_sends_packages(reachable: Path, tmp_path: Path) -> None:
    """With all headers of the depot, in ranges, too; and it can read nothing else."""
    data = reachable / "depot"
    async with running_depot(data, direct_downloads=True) as depot:
        made = await publish(depot, tmp_path, 600_000)
        grant_group_access(data)
        place = data / "blobs" / made.checksum[:2] / made.checksum
        with nginx(depot.port, data) as url:

            async def download(method: str = "GET", **headers: str) -> Answer:
                path = (
                    f"{depot.prefix}{routes.DOWNLOAD.path(**parts(made.ident))}?target=x86_64-linux"
                )
                async with depot.session.request(method, url + path, headers=headers) as response:
                    return Answer(response.status, response.headers, await response.read())

            hashed = await download()
            assert (hashed.status, hashed.data, stat.S_IMODE(place.stat().st_mode)) == (
                200,
                made.data,
                0o600,
            )
            sent = await download()
            assert (sent.status, sent.data, stat.S_IMODE(place.stat().st_mode)) == (
                200,
                made.data,
                0o640,
            )
            assert "Last-Modified" in sent.headers  # nginx's own
            for name in (
                routes.X_FILENAME,
                routes.X_CHECKSUM,
                "ETag",
                "Content-Length",
                "Content-Type",
                "Cache-Control",
                "Content-Disposition",
            ):
                assert sent.headers.getall(name) == hashed.headers.getall(name), name
            tag, size = routes.etag(made.checksum), len(made.data)
            part = await download(Range="bytes=1000-", **{"If-Range": tag})
            assert (part.status, part.data, part.headers["Content-Range"]) == (
                206,
                made.data[1000:],
                f"bytes 1000-{size - 1}/{size}",
            )
            assert (
                await download(Range="bytes=1000-", **{"If-Range": '"other"'})
            ).data == made.data
            assert (await download(Range=f"bytes={size}-")).status == 416
            assert (await download(**{"If-None-Match": tag})).status == 304
            head = await download("HEAD")
            assert (head.status, head.headers["Content-Length"]) == (200, str(size))
            inside = f"/stead-packages/{made.checksum[:2]}/{made.checksum}"
            async with depot.session.get(url + inside) as response:
                assert response.status == 404  # only the depot leads there
        assert (await depot.ask(routes.DOWNLOAD, **parts(made.ident))).data == made.data
        readable = [path.name for path in data.iterdir() if path.stat().st_mode & 0o077]
        assert readable == ["blobs"]

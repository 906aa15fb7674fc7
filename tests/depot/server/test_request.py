"""Tests for package format negotiation.

A client gets Stead's block format if it requests it, and Habitat's tar format otherwise.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import pytest

from depot import routes
from hart.artifact import BLOCK_FORMAT
from tests.support.depot.artifacts import Artifact, artifact
from tests.support.depot.running_depot import RunningDepot, ident_params, running_depot

LINUX = {"target": "x86_64-linux"}
READS_STEAD = LINUX | routes.READS_STEAD
METADATA_ROUTES = (
    routes.LATEST,
    routes.LATEST_OF_VERSION,
    routes.PACKAGE,
    routes.CHANNEL_LATEST,
    routes.CHANNEL_PACKAGE,
)


async def download(depot: RunningDepot, package: Artifact, query: Mapping[str, str]) -> bytes:
    """Download a package with `query`, asserting that all metadata routes describe that file."""
    checksums = set()
    for route in METADATA_ROUTES:
        record = await depot.request(
            route, query=dict(query), channel="unstable", **ident_params(package.ident)
        )
        assert record.status == 200
        checksums.add((record.json["checksum"], record.json["size"]))
    # The unpacking fails unless all routes agree.
    ((checksum, size),) = checksums
    for download_query in (dict(query), LINUX | {"checksum": checksum}):
        file = await depot.request(
            routes.DOWNLOAD, query=download_query, **ident_params(package.ident)
        )
        assert (file.status, file.headers[routes.X_CHECKSUM], file.headers["ETag"]) == (
            200,
            checksum,
            f'"{checksum}"',
        )
        assert (len(file.data), file.headers["Cache-Control"]) == (size, routes.CACHE_YEAR)
    return file.data


def test_format_parameter_matches_the_file_format_identifier() -> None:
    assert routes.READS_STEAD == {"format": BLOCK_FORMAT}


@pytest.mark.asyncio
async def test_each_client_gets_the_format_that_it_supports(tmp_path: Path) -> None:
    """The format is part of the URL, so HTTP caches cannot confuse the two files."""
    tar, blocks = artifact(tmp_path), artifact(tmp_path, blocks=True)
    async with running_depot(tmp_path / "data") as depot:
        token = await depot.create_acme_origin()
        assert (await depot.upload(tar, token)).status == 201
        # The second download finds the file verified.
        for _ in range(2):
            assert await download(depot, tar, LINUX) == tar.data
        fallback = await depot.request(
            routes.DOWNLOAD, query=READS_STEAD, **ident_params(tar.ident)
        )
        # The fallback is not cacheable, because Stead's format may be uploaded later.
        assert (fallback.data, fallback.headers["Cache-Control"]) == (tar.data, routes.NO_CACHE)
        assert (await depot.upload(blocks, token)).status == 201
        for _ in range(2):
            assert await download(depot, tar, LINUX) == tar.data
            assert await download(depot, tar, READS_STEAD) == blocks.data
        part = await depot.request(
            routes.DOWNLOAD,
            query=READS_STEAD,
            headers={"Range": "bytes=5-9"},
            **ident_params(tar.ident),
        )
        assert (part.status, part.data) == (206, blocks.data[5:10])
        missing = await depot.request(
            routes.DOWNLOAD, query=READS_STEAD | {"checksum": "0" * 64}, **ident_params(tar.ident)
        )
        assert missing.status == 404


@pytest.mark.asyncio
async def test_unsupported_format_returns_406_with_a_conversion_hint(tmp_path: Path) -> None:
    """The error is not cacheable, because the other format may be uploaded later."""
    tar, blocks = artifact(tmp_path), artifact(tmp_path, blocks=True)
    async with running_depot(tmp_path / "data") as depot:
        token = await depot.create_acme_origin()
        assert (await depot.upload(blocks, token)).status == 201
        assert await download(depot, blocks, READS_STEAD) == blocks.data
        for route in (*METADATA_ROUTES, routes.DOWNLOAD):
            for accept in ("*/*", routes.PROBLEM_JSON):
                refused = await depot.request(
                    route,
                    query=LINUX,
                    headers={"Accept": accept},
                    channel="unstable",
                    **ident_params(tar.ident),
                )
                assert (refused.status, refused.headers["Cache-Control"]) == (406, routes.NO_CACHE)
                text = (
                    refused.json["detail"]
                    if accept == routes.PROBLEM_JSON
                    else refused.data.decode()
                )
                assert text.startswith(str(tar.ident))
                assert "stead pkg convert FILE DIR --format habitat" in text
                assert len(text) < 500  # older clients cut the rest
        assert (await depot.upload(tar, token)).status == 201
        assert await download(depot, tar, LINUX) == tar.data
        assert await download(depot, tar, READS_STEAD) == blocks.data

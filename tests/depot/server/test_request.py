"""Which file of a release a client gets: Stead's format if it reads that, Habitat's otherwise."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import pytest

from depot import routes
from hart.artifact import BLOCK_FORMAT
from tests.support.depot.artifacts import Artifact, artifact
from tests.support.depot.running_depot import RunningDepot, parts, running_depot

LINUX = {"target": "x86_64-linux"}
READS_STEAD = LINUX | routes.READS_STEAD
RECORDS = (
    routes.LATEST,
    routes.LATEST_OF_VERSION,
    routes.PACKAGE,
    routes.CHANNEL_LATEST,
    routes.CHANNEL_PACKAGE,
)


async def gets(it: RunningDepot, made: Artifact, query: Mapping[str, str]) -> bytes:
    """The file for a client that asks with this query, after the same record from every route."""
    checksums = set()
    for route in RECORDS:
        record = await it.ask(route, query=dict(query), channel="unstable", **parts(made.ident))
        assert record.status == 200
        checksums.add((record.json["checksum"], record.json["size"]))
    ((checksum, size),) = checksums
    for asked in (dict(query), LINUX | {"checksum": checksum}):
        file = await it.ask(routes.DOWNLOAD, query=asked, **parts(made.ident))
        assert (file.status, file.headers[routes.X_CHECKSUM], file.headers["ETag"]) == (
            200,
            checksum,
            f'"{checksum}"',
        )
        assert (len(file.data), file.headers["Cache-Control"]) == (size, routes.CACHE_YEAR)
    return file.data


def test_the_query_names_the_format_by_its_first_line() -> None:
    assert routes.READS_STEAD == {"format": BLOCK_FORMAT}


@pytest.mark.asyncio
async def test_each_client_gets_the_format_that_it_reads(tmp_path: Path) -> None:
    """The answer comes from the query, so no cache in between mixes them up. The depot's own
    responses change with a publish.
    """
    tar, blocks = artifact(tmp_path), artifact(tmp_path, blocks=True)
    async with running_depot(tmp_path / "data") as it:
        token = await it.acme()
        assert (await it.upload(tar, token)).status == 201
        for _ in range(2):
            assert await gets(it, tar, LINUX) == tar.data
        early = await it.ask(routes.DOWNLOAD, query=READS_STEAD, **parts(tar.ident))
        # the other may follow
        assert (early.data, early.headers["Cache-Control"]) == (tar.data, routes.NO_CACHE)
        assert (await it.upload(blocks, token)).status == 201
        for _ in range(2):
            assert await gets(it, tar, LINUX) == tar.data
            assert await gets(it, tar, READS_STEAD) == blocks.data
        part = await it.ask(
            routes.DOWNLOAD, query=READS_STEAD, headers={"Range": "bytes=5-9"}, **parts(tar.ident)
        )
        assert (part.status, part.data) == (206, blocks.data[5:10])
        missing = await it.ask(
            routes.DOWNLOAD, query=READS_STEAD | {"checksum": "0" * 64}, **parts(tar.ident)
        )
        assert missing.status == 404


@pytest.mark.asyncio
async def test_a_client_that_cannot_read_a_package_says_what_to_do(tmp_path: Path) -> None:
    """Habitat's client shows the text, an older stead the detail of the problem. No cache keeps it,
    since the other format may follow.
    """
    tar, blocks = artifact(tmp_path), artifact(tmp_path, blocks=True)
    async with running_depot(tmp_path / "data") as it:
        token = await it.acme()
        assert (await it.upload(blocks, token)).status == 201
        assert await gets(it, blocks, READS_STEAD) == blocks.data
        for route in (*RECORDS, routes.DOWNLOAD):
            for accept in ("*/*", routes.PROBLEM_JSON):
                refused = await it.ask(
                    route,
                    query=LINUX,
                    headers={"Accept": accept},
                    channel="unstable",
                    **parts(tar.ident),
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
        assert (await it.upload(tar, token)).status == 201
        assert await gets(it, tar, LINUX) == tar.data
        assert await gets(it, tar, READS_STEAD) == blocks.data

"""Packages in an object store, in a real one where there is one. What publishing does with it:
test_publish.py.
"""

from __future__ import annotations

import asyncio
import json
import os
from pathlib import Path

import pytest

from depot import routes
from depot.server.storage.locations import StorageLocations
from depot.server.verify import check_store
from steadlib.errors import NotFoundError, TrustError, UnavailableError, UsageError
from tests.support.aws.fake_aws import MetadataService, serving
from tests.support.depot.artifacts import artifact
from tests.support.depot.running_depot import parts, running_depot

objects_module = pytest.importorskip(
    "depot.server.storage.objects", reason="obstore is not installed", exc_type=ImportError
)
ObjectBlobs, build_store_options = objects_module.ObjectBlobs, objects_module.build_store_options
KEYS = {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret"}


def test_a_url_names_bucket_prefix_endpoint_and_region() -> None:
    """The query of the URL is preferred to AWS's variables."""
    found = build_store_options(
        "s3://packages/team/depot?endpoint=http://127.0.0.1:8333&region=eu-west-1",
        KEYS | {"AWS_REGION": "us-west-2"},
    )
    assert (found["bucket"], found["prefix"], found["endpoint"]) == (
        "packages",
        "team/depot",
        "http://127.0.0.1:8333",
    )
    assert (found["region"], found["access_key_id"], found["secret_access_key"]) == (
        "eu-west-1",
        "key",
        "secret",
    )
    assert (
        build_store_options("s3://packages", KEYS | {"AWS_REGION": "us-west-2"})["region"]
        == "us-west-2"
    )


def test_the_metadata_service_is_used_only_if_the_url_says_so() -> None:
    """Without credentials the library would ask it."""
    with pytest.raises(UsageError, match="needs credentials"):
        build_store_options("s3://packages", {})
    assert "access_key_id" not in build_store_options("s3://packages?credentials=instance", {})


@pytest.mark.parametrize("asked", [False, True])
def test_the_metadata_service_gets_no_request_unless_the_url_says_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, asked: bool
) -> None:
    """With all that the library reads in the environment leading to one on loopback."""
    service = MetadataService()
    role = {
        "AccessKeyId": "of-the-role",
        "SecretAccessKey": "x",
        "Token": "x",
        "Expiration": "2099-01-01T00:00:00Z",
    }
    kind = {"Code": "Success", "Type": "AWS-HMAC", "LastUpdated": "2026-01-01T00:00:00Z"}
    service.values = {
        "meta-data/iam/security-credentials/": "depot",
        "meta-data/iam/security-credentials/depot": json.dumps(role | kind),
    }
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name in ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "AWS_METADATA_ENDPOINT"):
        monkeypatch.setenv(name, service.url)
    url = "s3://packages?endpoint=http://127.0.0.1:9" + ("&credentials=instance" if asked else "")
    with serving(service.server):
        blobs = ObjectBlobs(tmp_path, url, os.environ if asked else os.environ | KEYS)
        signed = asyncio.run(blobs.signed_url("0" * 64))
        with pytest.raises(UnavailableError):
            blobs.remove("0" * 64)
    assert ("Credential=of-the-role%2F" in signed, bool(service.asked), bool(service.tokens)) == (
        asked,
    ) * 3


@pytest.mark.parametrize(
    "url",
    [
        "s3://",
        "s3:///prefix",
        "s3://key:secret@packages",
        "http://packages",
        "s3://packages?secret=x",
    ],
)
def test_other_urls_are_refused_without_being_shown(url: str) -> None:
    """They may contain a secret."""
    with pytest.raises(UsageError) as caught:
        build_store_options(url, KEYS)
    assert "secret" not in f"{caught.value} {caught.value.next}"


@pytest.mark.slow
@pytest.mark.parametrize("size", [0, 5, 20 << 20])
def test_a_blob_comes_back_and_damage_is_noticed(
    tmp_path: Path, bucket_url: str, size: int
) -> None:
    """Of any size; larger ones are stored in parts."""
    blobs = ObjectBlobs(tmp_path, bucket_url, os.environ)
    staged, data = blobs.stage(), os.urandom(size)
    staged.write(data)
    name = staged.checksum()
    blobs.store_staged(staged)
    with blobs.open(name) as blob:
        assert blob.read() == data
    assert [
        (found.checksum, found.size, found.age_s < 3600) for found in blobs.list_blobs(0.0)
    ] == [(name, size, True)]
    assert list((tmp_path / "tmp").iterdir()) == []
    blobs.write_document(f"blobs/{name[:2]}/{name}", b"other")
    with pytest.raises(TrustError, match="does not match its checksum"):
        blobs.open(name)
    blobs.remove(name)
    with pytest.raises(NotFoundError, match="is missing"):
        blobs.open(name)


@pytest.mark.slow
@pytest.mark.asyncio
async def test_downloads_come_from_the_object_store(
    tmp_path: Path, bucket_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whole, in ranges, and by HEAD; a damaged file never ends as a good one."""
    from depot.server.storage import locations

    monkeypatch.setattr(
        locations, "load_locations", lambda _directory: StorageLocations(blobs=bucket_url)
    )
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.acme()
        made = artifact(tmp_path, content=os.urandom(3_000_000))
        assert (await depot.upload(made, token)).status == 201
        assert depot.blobs() == []

        async def download(method: str = "GET", **headers: str) -> tuple[int, bytes, str | None]:
            found = await depot.ask(
                routes.DOWNLOAD, method=method, headers=headers, **parts(made.ident)
            )
            return found.status, found.data, found.headers.get("Content-Range")

        size = len(made.data)
        assert await download() == (200, made.data, None)
        assert await download("HEAD") == (200, b"", None)
        assert await download(Range="bytes=5-99999") == (
            206,
            made.data[5:100_000],
            f"bytes 5-99999/{size}",
        )
        assert await download(Range="bytes=-7") == (
            206,
            made.data[-7:],
            f"bytes {size - 7}-{size - 1}/{size}",
        )
        assert await download(Range=f"bytes={size}-") == (416, b"", f"bytes */{size}")
        report = await check_store(depot.store)
        assert (report.packages, report.findings) == (1, [])
        name = f"blobs/{made.checksum[:2]}/{made.checksum}"
        depot.store.blobs.write_document(name, made.data[:-1] + bytes([made.data[-1] ^ 1]))
        with pytest.raises(Exception, match=r"payload|disconnected|reset"):
            await download()
        depot.store.blobs.remove(made.checksum)
        assert (await download())[0] == 404


@pytest.mark.slow
@pytest.mark.asyncio
async def test_an_object_store_that_is_away_is_503(tmp_path: Path) -> None:
    """With a time to try again."""
    blobs = ObjectBlobs(tmp_path, "s3://packages?endpoint=http://127.0.0.1:9", KEYS)
    staged = blobs.stage()
    staged.write(b"x")
    with pytest.raises(UnavailableError) as caught:
        blobs.store_staged(staged)
    staged.discard()
    assert caught.value.data["retry_after_s"]

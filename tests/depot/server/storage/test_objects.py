"""Tests for storing packages in an S3-compatible object store.

The `bucket_url` fixture provides a real store. See test_publish.py for publishing.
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
from tests.support.depot.running_depot import ident_params, running_depot
from tests.support.errors import raises_error

objects_module = pytest.importorskip(
    "depot.server.storage.objects", reason="obstore is not installed", exc_type=ImportError
)
ObjectBlobs, build_store_options = objects_module.ObjectBlobs, objects_module.build_store_options
KEYS = {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret"}


def test_url_specifies_bucket_prefix_endpoint_and_region() -> None:
    """Query parameters take precedence over AWS environment variables."""
    options = build_store_options(
        "s3://packages/team/depot?endpoint=http://127.0.0.1:8333&region=eu-west-1",
        KEYS | {"AWS_REGION": "us-west-2"},
    )
    assert (options["bucket"], options["prefix"], options["endpoint"]) == (
        "packages",
        "team/depot",
        "http://127.0.0.1:8333",
    )
    assert (options["region"], options["access_key_id"], options["secret_access_key"]) == (
        "eu-west-1",
        "key",
        "secret",
    )
    assert (
        build_store_options("s3://packages", KEYS | {"AWS_REGION": "us-west-2"})["region"]
        == "us-west-2"
    )


def test_instance_credentials_require_an_explicit_opt_in() -> None:
    """By default, obstore would fall back to the instance metadata service."""
    with raises_error("usage", thing="object store s3://packages"):
        build_store_options("s3://packages", {})
    assert "access_key_id" not in build_store_options("s3://packages?credentials=instance", {})


@pytest.mark.parametrize("opted_in", [False, True])
def test_metadata_service_is_contacted_only_after_opt_in(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, opted_in: bool
) -> None:
    """The environment points obstore at a fake metadata service on loopback."""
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
    # Nothing listens on port 9, so requests to the store itself fail.
    url = "s3://packages?endpoint=http://127.0.0.1:9" + (
        "&credentials=instance" if opted_in else ""
    )
    with serving(service.server):
        blobs = ObjectBlobs(tmp_path, url, os.environ if opted_in else os.environ | KEYS)
        signed = asyncio.run(blobs.signed_url("0" * 64))
        with pytest.raises(UnavailableError):
            blobs.remove("0" * 64)
    if opted_in:
        assert "Credential=of-the-role%2F" in signed
        assert service.request_counts
        assert service.tokens
    else:
        assert "Credential=of-the-role%2F" not in signed
        assert not service.request_counts
        assert not service.tokens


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
def test_invalid_url_is_rejected_without_being_shown(url: str) -> None:
    """The URL may contain a secret."""
    with pytest.raises(UsageError) as caught:
        build_store_options(url, KEYS)
    # An error's `next` is the suggested next step.
    assert "secret" not in f"{caught.value} {caught.value.next}"


@pytest.mark.slow
@pytest.mark.parametrize("size", [0, 5, 20 << 20])
def test_blob_round_trips_and_corruption_is_detected(
    tmp_path: Path, bucket_url: str, size: int
) -> None:
    """The largest size uses a multipart upload."""
    blobs = ObjectBlobs(tmp_path, bucket_url, os.environ)
    staged, data = blobs.stage(), os.urandom(size)
    staged.write(data)
    name = staged.checksum()
    blobs.store_staged(staged)
    with blobs.open(name) as blob:
        assert blob.read() == data
    assert [
        (entry.checksum, entry.size, entry.age_s < 3600) for entry in blobs.list_blobs(0.0)
    ] == [(name, size, True)]
    assert list((tmp_path / "tmp").iterdir()) == []
    # Overwrite the object with other content.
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
    """Ranges and HEAD are supported. The download of a corrupt file is aborted."""
    from depot.server.storage import locations

    monkeypatch.setattr(
        locations, "load_locations", lambda _directory: StorageLocations(blobs=bucket_url)
    )
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.create_acme_origin()
        package = artifact(tmp_path, content=os.urandom(3_000_000))
        assert (await depot.upload(package, token)).status == 201
        # Nothing is stored on the local disk.
        assert depot.blobs() == []

        async def download(method: str = "GET", **headers: str) -> tuple[int, bytes, str | None]:
            response = await depot.request(
                routes.DOWNLOAD, method=method, headers=headers, **ident_params(package.ident)
            )
            return response.status, response.data, response.headers.get("Content-Range")

        size = len(package.data)
        assert await download() == (200, package.data, None)
        assert await download("HEAD") == (200, b"", None)
        assert await download(Range="bytes=5-99999") == (
            206,
            package.data[5:100_000],
            f"bytes 5-99999/{size}",
        )
        assert await download(Range="bytes=-7") == (
            206,
            package.data[-7:],
            f"bytes {size - 7}-{size - 1}/{size}",
        )
        assert await download(Range=f"bytes={size}-") == (416, b"", f"bytes */{size}")
        report = await check_store(depot.store)
        assert (report.packages, report.findings) == (1, [])
        # Flip one bit of the stored object.
        name = f"blobs/{package.checksum[:2]}/{package.checksum}"
        depot.store.blobs.write_document(name, package.data[:-1] + bytes([package.data[-1] ^ 1]))
        with pytest.raises(Exception, match=r"payload|disconnected|reset"):
            await download()
        depot.store.blobs.remove(package.checksum)
        assert (await download())[0] == 404


@pytest.mark.slow
@pytest.mark.asyncio
async def test_unreachable_object_store_raises_a_retryable_error(tmp_path: Path) -> None:
    blobs = ObjectBlobs(tmp_path, "s3://packages?endpoint=http://127.0.0.1:9", KEYS)
    staged = blobs.stage()
    staged.write(b"x")
    with pytest.raises(UnavailableError) as caught:
        blobs.store_staged(staged)
    staged.discard()
    assert caught.value.data["retry_after_s"]

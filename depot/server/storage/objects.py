"""Blob storage in an S3-compatible object store.

An upload is staged and verified in the local data directory, then stored under its checksum before
it is added to the catalog. Credentials come from environment variables. The cloud's instance
metadata service is used only if the URL has `credentials=instance`.

All methods block, except for the async ones.
"""

from __future__ import annotations

import hashlib
import re
import secrets
from collections.abc import AsyncGenerator, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any, BinaryIO, Final
from urllib.parse import parse_qsl, urlsplit

import obstore
from obstore.exceptions import BaseError
from obstore.store import S3Store

from depot.server.storage import disk_space
from depot.server.storage.blobs import (
    BlobInfo,
    DirectoryBlobs,
    StagedFile,
    build_missing_blobs_error,
    translate_disk_errors,
)
from depot.server.storage.health import StorageHealth
from depot.server.storage.object_errors import parse_store_error, translate_error
from steadlib import limits
from steadlib.clouds.cloud import open_cloud
from steadlib.clouds.registry import Feature
from steadlib.errors import NotFoundError, TrustError, UsageError

# The part size for multipart uploads. S3 allows 10,000 parts, or about 160 GB in total.
PART_BYTES: Final = 16 * limits.MIB
CONCURRENT_PARTS: Final = 2  # The number of parts uploaded concurrently. Each is held in memory.
SHORT_TIMEOUT: Final = "5s"  # The timeout for requests without a body.
URL_PARAMETERS: Final = frozenset({"endpoint", "region", "credentials"})
PROBE_OBJECT: Final = "probe"  # The name of the temporary object used to test writing.
NO_BLOB: Final = "0" * 64  # A checksum that no blob has, used to test reading from an empty store.
_CHECKSUM_PATTERN: Final = re.compile(r"[0-9a-f]{64}")


def build_store_options(url: str, environ: Mapping[str, str]) -> dict[str, Any]:
    """Build the S3Store arguments for a URL, or raise UsageError.

    The URL has the form `s3://BUCKET/PREFIX?endpoint=URL&region=NAME&credentials=instance`. This
    function performs no I/O.
    """
    parts = urlsplit(url)
    params = dict(parse_qsl(parts.query))
    has_valid_bucket = bool(parts.netloc) and "@" not in parts.netloc
    unknown_parameters = params.keys() - URL_PARAMETERS
    if parts.scheme != "s3" or not has_valid_bucket or unknown_parameters:
        raise UsageError(
            "the object store's URL",
            "is not valid",
            next="s3://BUCKET/PREFIX?endpoint=https://HOST&region=NAME",
        )
    endpoint = (
        params.get("endpoint")
        or environ.get("AWS_ENDPOINT_URL_S3")
        or environ.get("AWS_ENDPOINT_URL")
    )
    region = params.get("region") or environ.get("AWS_REGION") or environ.get("AWS_DEFAULT_REGION")
    options: dict[str, Any] = {
        "bucket": parts.netloc,
        "prefix": parts.path.strip("/") or None,
        "region": region or "us-east-1",
        "client_options": {
            "allow_http": (endpoint or "").startswith("http://"),
            "connect_timeout": "5s",
            "timeout": "10m",
        },
        "retry_config": {"max_retries": 3, "retry_timeout": timedelta(seconds=15)},
    }
    if endpoint:
        options["endpoint"] = endpoint
    if params.get("credentials") == "instance":
        return options | {
            "metadata_endpoint": open_cloud(Feature.PACKAGES, "s3", environ).instance_credentials()
        }
    key, secret = environ.get("AWS_ACCESS_KEY_ID"), environ.get("AWS_SECRET_ACCESS_KEY")
    if not key or not secret:
        advice = (
            "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or add credentials=instance to the "
            "URL to use the instance's IAM role"
        )
        raise UsageError(f"object store {strip_query(url)}", "needs credentials", next=advice)
    options |= {"access_key_id": key, "secret_access_key": secret}
    if token := environ.get("AWS_SESSION_TOKEN"):
        options["session_token"] = token
    return options


def strip_query(url: str) -> str:
    """Strip the query string from a URL, leaving the bucket and prefix."""
    return url.partition("?")[0]


class ObjectBlobs:
    """A blob store like DirectoryBlobs that uses `PREFIX/blobs/XX/CHECKSUM` in a bucket."""

    def __init__(self, directory: Path, url: str, environ: Mapping[str, str]) -> None:
        self.location = strip_query(url)
        options = build_store_options(url, environ)
        self._store = S3Store(**options)
        options["client_options"] = options["client_options"] | {"timeout": SHORT_TIMEOUT}
        options["retry_config"] = {"max_retries": 1, "retry_timeout": timedelta(seconds=5)}
        # A client with a short timeout, for requests that other work is waiting on.
        self._short_timeout_store = S3Store(**options)
        self._local = DirectoryBlobs(directory)  # Used only for staging uploads.
        self.directory = directory
        self._tmp = directory / "tmp"
        self.read_health, self.write_health = StorageHealth(), StorageHealth()

    def stage(self) -> StagedFile:
        return self._local.stage()

    def store_staged(self, staged: StagedFile, *, repair: bool = False) -> None:
        """Upload a staged file under its checksum, and wait until it is stored.

        With `repair`, replace an existing object.
        """
        checksum = staged.checksum()
        with self._translate_errors(checksum, self.write_health):
            if repair or self._size(checksum) != staged.size:
                with staged.open() as content:
                    obstore.put(
                        self._store,
                        _object_key(checksum),
                        content,
                        chunk_size=PART_BYTES,
                        max_concurrency=CONCURRENT_PARTS,
                    )
        staged.discard()

    def size(self, checksum: str) -> int | None:
        with self._translate_errors(checksum):
            return self._size(checksum)

    def open(self, checksum: str) -> BinaryIO:
        """Download a blob to an anonymous temporary file and verify its checksum."""
        with translate_disk_errors(self._tmp):
            # The caller closes the file.
            local_file = TemporaryFile(dir=self._tmp, prefix=secrets.token_hex(8), buffering=0)  # noqa: SIM115
            try:
                self._download(checksum, local_file)
            except BaseException:
                local_file.close()
                raise
            return local_file

    def _download(self, checksum: str, local_file: BinaryIO) -> None:
        digest = hashlib.blake2b(digest_size=32)
        with self._translate_errors(checksum, self.read_health):
            response = obstore.get(self._store, _object_key(checksum))
            for block in response.stream(min_chunk_size=limits.MIB):
                digest.update(block)
                local_file.write(block)
        if digest.hexdigest() != checksum:
            raise TrustError(
                f"blob {checksum}",
                "does not match its checksum",
                next="upload the package again with --force",
            )
        local_file.seek(0)

    async def stream(self, checksum: str, byte_range: range) -> AsyncGenerator[bytes]:
        """Yield a byte range of a blob in blocks."""
        with self._translate_errors(checksum, self.read_health):
            response = await obstore.get_async(
                self._store,
                _object_key(checksum),
                options={"range": (byte_range.start, byte_range.stop)},
            )
            async for block in response.stream(min_chunk_size=limits.COPY_CHUNK_SIZE):
                yield bytes(block)

    async def signed_url(self, checksum: str) -> str:
        """Return a short-lived presigned URL that lets anyone download the blob."""
        with self._translate_errors(checksum):
            lifetime = timedelta(seconds=limits.DOWNLOAD_URL_S)
            return str(
                await obstore.sign_async(self._store, "GET", _object_key(checksum), lifetime)
            )

    def list_blobs(self, now_s: float) -> Iterator[BlobInfo]:
        with self._translate_errors("packages"):
            for batch in obstore.list(self._store, "blobs"):
                for entry in batch:
                    name = entry["path"].rpartition("/")[2]
                    if _CHECKSUM_PATTERN.fullmatch(name):
                        yield BlobInfo(
                            name, entry["size"], now_s - entry["last_modified"].timestamp()
                        )

    def remove(self, checksum: str) -> None:
        with self._translate_errors(checksum):
            obstore.delete(self._short_timeout_store, _object_key(checksum))

    def remove_staged_files(self) -> int:
        return self._local.remove_staged_files()

    def read_document(self, name: str) -> bytes | None:
        """Read a small file stored alongside the blobs, or return None if it is missing."""
        try:
            with self._translate_errors(name, self.read_health):
                return bytes(obstore.get(self._store, name).bytes())
        except NotFoundError:
            return None

    def write_document(self, name: str, data: bytes) -> None:
        with self._translate_errors(name, self.write_health):
            obstore.put(self._store, name, data)

    def _size(self, checksum: str) -> int | None:
        try:
            return int(obstore.head(self._short_timeout_store, _object_key(checksum))["size"])
        except FileNotFoundError:
            return None

    def check_reading(self, newest: Sequence[str]) -> None:
        """Raise an error if the store is unreachable or lacks all of the newest blobs.

        Missing blobs can mean that the wrong bucket is configured.
        """
        for checksum in newest or (NO_BLOB,):
            with suppress(NotFoundError), self._translate_errors(checksum, self.read_health):
                obstore.get(
                    self._short_timeout_store, _object_key(checksum), options={"range": (0, 1)}
                ).bytes()
                return
        if newest:
            raise build_missing_blobs_error(self.location)

    def check_writing(self) -> None:
        """Raise an error if a test write fails."""
        with self._translate_errors(PROBE_OBJECT, self.write_health):
            obstore.put(self._short_timeout_store, PROBE_OBJECT, bytes(disk_space.PROBE_BYTES))
            obstore.delete(self._short_timeout_store, PROBE_OBJECT)

    @contextmanager
    def _translate_errors(
        self, object_name: str, health: StorageHealth | None = None
    ) -> Iterator[None]:
        """Translate object store errors, and record the outcome in `health` for health checks."""
        record_outcome = health.record if health else lambda _error: None
        try:
            yield
        except (FileNotFoundError, BaseError) as error:
            if _is_missing_object(error):
                record_outcome(None)
                raise NotFoundError(
                    f"blob {object_name}", "is missing", next="stead depot verify"
                ) from None
            translated = translate_error(self.location, str(error))
            record_outcome(translated)
            raise translated from error
        record_outcome(None)


def _is_missing_object(error: Exception) -> bool:
    """Return whether an error means that an object is missing, rather than the whole bucket."""
    if not isinstance(error, FileNotFoundError):
        return False
    return not parse_store_error(str(error)).reason.startswith("NoSuchBucket")


def _object_key(checksum: str) -> str:
    assert _CHECKSUM_PATTERN.fullmatch(checksum), checksum
    return f"blobs/{checksum[:2]}/{checksum}"
